//! Connections that are served in one turn, and so share system calls.

use crate::server::{Server, bulk, encode};
use crate::{on_each, still_serves};
use node::Limits;
use std::io::Write;
use std::net::Shutdown;
use std::time::Duration;

#[test]
fn concurrent_clients_get_their_own_replies() {
    on_each(1, Limits::default(), many_at_once);
}

/// A hundred clients served in one turn of one thread: some with long replies, some that close or break.
pub(crate) fn many_at_once(server: &mut Server) {
    let mut first = server.client();
    let large = vec![b'l'; 8 << 20];
    first.check(&[b"SET", b"large", &large], b"+OK\r\n");
    let mut clients: Vec<_> = (0..100).map(|_| server.client()).collect();
    clients.iter_mut().for_each(|client| client.check(&[b"PING"], b"+PONG\r\n"));
    // Every length from below the share of a buffer that each of a batch has, to above it.
    let text = |index: usize| vec![index as u8; 2_120 + index];
    // What comes meanwhile waits for the same turn.
    first.send(&[b"BITCOUNT", b"large"]);
    for (index, client) in clients.iter_mut().enumerate() {
        let mut commands = Vec::new();
        encode(&mut commands, &[b"ECHO", &text(index)]);
        if index % 25 == 3 {
            encode(&mut commands, &[b"GET", b"large"]);
        }
        client.stream.write_all(&commands).expect("open");
        if index % 10 == 5 {
            client.stream.shutdown(Shutdown::Write).expect("open");
        }
    }
    let (broken, clients): (Vec<_>, Vec<_>) =
        clients.into_iter().enumerate().partition(|(index, _)| index % 10 == 7);
    for (_, client) in broken {
        socket2::SockRef::from(&client.stream).set_linger(Some(Duration::ZERO)).expect("a plain socket");
    }
    first.expect(format!(":{}\r\n", 4 * large.len()).as_bytes());
    for (index, mut client) in clients.into_iter().rev() {
        client.expect(&bulk(&text(index)));
        match index {
            _ if index % 25 == 3 => client.expect(&bulk(&large)),
            _ if index % 10 == 5 => assert_eq!(client.rest(), b""),
            _ => client.check(&[b"PING"], b"+PONG\r\n"),
        }
    }
    still_serves(server);
}

/// Such a value is sent from the store, and a socket takes only a part of it at once.
#[test]
fn many_slow_readers_get_a_large_value_that_is_overwritten_meanwhile() {
    on_each(2, Limits::default(), |server| {
        let value_of = |round: u32| (0..400_000).map(|at| ((at + round) % 251) as u8).collect::<Vec<u8>>();
        let mut writer = server.client();
        let mut readers: Vec<_> = (0..100).map(|_| server.client()).collect();
        writer.check(&[b"SET", b"large", &value_of(0)], b"+OK\r\n");
        for round in 0..3 {
            let reply = bulk(&value_of(round));
            readers.iter_mut().for_each(|reader| reader.send(&[b"GET", b"large"]));
            readers.iter_mut().for_each(|reader| reader.expect(&reply[..100]));
            writer.check(&[b"SETRANGE", b"large", b"0", &value_of(round + 1)], b":400000\r\n");
            readers.iter_mut().for_each(|reader| reader.expect(&reply[100..]));
        }
    });
}
