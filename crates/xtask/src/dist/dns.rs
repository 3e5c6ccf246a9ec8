//! A name server on loopback that knows one name, to show that the image can resolve names.

use crate::Result;
use std::net::{Ipv4Addr, UdpSocket};

/// `HOST.DOMAIN` is 127.0.0.1.
pub(super) const HOST: &str = "cache";
pub(super) const DOMAIN: &str = "test";
/// The question for that name's IPv4 address (RFC 1035, section 4.1.2).
const QUESTION: &[u8] = b"\x05cache\x04test\0\0\x01\0\x01";
/// The record that answers it: a pointer to the name, type, class, time to live and address.
const RECORD: &[u8] = b"\xc0\x0c\0\x01\0\x01\0\0\0\0\0\x04\x7f\0\0\x01";
const HEADER_BYTES: usize = 12;

/// Serves until this process ends. `resolv.conf` cannot name a port, so it takes an address of its own.
pub(super) fn start() -> Result<Ipv4Addr> {
    let [.., high, low] = std::process::id().to_be_bytes();
    let address = Ipv4Addr::new(127, 53, high, low);
    let socket = UdpSocket::bind((address, 53)).map_err(|error| format!("{address}:53: {error}"))?;
    std::thread::spawn(move || {
        let Err(error) = serve(&socket);
        eprintln!("the name server has stopped: {error}");
    });
    Ok(address)
}

fn serve(socket: &UdpSocket) -> std::io::Result<std::convert::Infallible> {
    let mut query = [0; 512];
    loop {
        let (len, client) = socket.recv_from(&mut query)?;
        let Some(question) = query.get(HEADER_BYTES..len) else { continue };
        let (answers, record) = if question == QUESTION { (1, RECORD) } else { (0, &[][..]) };
        let flags_and_counts = [0x85, 0x80, 0, 1, 0, answers, 0, 0, 0, 0];
        socket.send_to(&[&query[..2], &flags_and_counts, question, record].concat(), client)?;
    }
}
