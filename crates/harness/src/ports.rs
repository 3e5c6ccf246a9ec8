//! Free ports for servers, chosen below the range that the kernel hands to outgoing connections.
//!
//! A killed server must find its own port free when it is restarted: a port from the ephemeral range could be
//! taken meanwhile by any client's connection.

use crate::Result;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use stdx::Random;

const PORT_LOW: u64 = 12_000;
const PORT_HIGH: u64 = 30_000;
const ATTEMPTS_MAX: usize = 1_000;

/// Picks `count` loopback ports that are free for TCP and UDP. Each is given out only once, because the port
/// of a killed server looks free until it is restarted.
pub fn free_ports(count: usize) -> Result<Vec<u16>> {
    static NEXT: LazyLock<AtomicU64> =
        LazyLock::new(|| AtomicU64::new(Random::system().below(PORT_HIGH - PORT_LOW)));
    let mut held = Vec::new();
    for _ in 0..ATTEMPTS_MAX {
        if held.len() == count {
            break;
        }
        let port = (PORT_LOW + NEXT.fetch_add(1, Ordering::Relaxed) % (PORT_HIGH - PORT_LOW)) as u16;
        let address = (Ipv4Addr::LOCALHOST, port);
        if let (Ok(tcp), Ok(udp)) = (TcpListener::bind(address), UdpSocket::bind(address)) {
            held.push((port, tcp, udp));
        }
    }
    if held.len() < count {
        return Err(format!("found only {} of {count} free ports", held.len()).into());
    }
    Ok(held.iter().map(|(port, _, _)| *port).collect())
}
