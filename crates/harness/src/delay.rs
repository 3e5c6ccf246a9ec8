//! A TCP proxy beside a server that makes it seem far away. Unlike netem it needs no root and no kernel module.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

const READ_BYTES: usize = 64 * 1024;
/// Reads that may be on their way in one direction. Beyond that the sender waits, as for a full TCP window.
const READS_IN_FLIGHT_MAX: usize = 1_024;
/// How often a stalled connection looks whether it may go on.
const STALL_PERIOD: Duration = Duration::from_millis(5);

/// A running proxy. It takes no more connections once it is dropped.
pub struct DelayProxy {
    /// Where clients connect.
    pub address: SocketAddr,
    is_dropped: Arc<AtomicBool>,
    /// The bytes that it may still carry.
    budget: Arc<AtomicU64>,
}

impl DelayProxy {
    /// Adds half of `round_trip` to each direction of every connection to `server`.
    pub fn start(server: SocketAddr, round_trip: Duration) -> io::Result<DelayProxy> {
        let listener = TcpListener::bind((server.ip(), 0))?;
        let proxy = DelayProxy {
            address: listener.local_addr()?,
            is_dropped: Arc::default(),
            budget: Arc::new(u64::MAX.into()),
        };
        let (is_dropped, budget) = (Arc::clone(&proxy.is_dropped), Arc::clone(&proxy.budget));
        thread::spawn(move || {
            for client in listener.incoming().take_while(|_| !is_dropped.load(Ordering::Acquire)) {
                // While the server is down, its clients see their connections closed.
                if let Err(error) = client.and_then(|client| connect(client, server, round_trip / 2, &budget))
                    && error.kind() != io::ErrorKind::ConnectionRefused
                {
                    eprintln!("the proxy of {server}: {error}");
                }
            }
        });
        Ok(proxy)
    }

    /// Stalls all connections after about so many more bytes, until the next call. Nothing is lost.
    pub fn pass_only(&self, bytes: u64) {
        self.budget.store(bytes, Ordering::Release);
    }
}

impl Drop for DelayProxy {
    fn drop(&mut self) {
        self.is_dropped.store(true, Ordering::Release);
        self.pass_only(u64::MAX);
        // Wakes the thread that accepts.
        if let Err(error) = TcpStream::connect(self.address) {
            eprintln!("the proxy at {}: {error}", self.address);
        }
    }
}

fn connect(
    client: TcpStream,
    server: SocketAddr,
    delay: Duration,
    budget: &Arc<AtomicU64>,
) -> io::Result<()> {
    let server = TcpStream::connect(server)?;
    carry(client.try_clone()?, server.try_clone()?, delay, Arc::clone(budget))?;
    carry(server, client, delay, Arc::clone(budget))
}

/// Carries one direction until either end closes. Reading goes on meanwhile, so delays do not add up.
fn carry(mut from: TcpStream, mut to: TcpStream, delay: Duration, budget: Arc<AtomicU64>) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, in_flight) = mpsc::sync_channel(READS_IN_FLIGHT_MAX);
    thread::spawn(move || {
        let mut buffer = vec![0; READ_BYTES];
        while let Ok(len @ 1..) = from.read(&mut buffer)
            && sender.send((Instant::now() + delay, buffer[..len].to_vec())).is_ok()
        {}
    });
    thread::spawn(move || {
        for (due, bytes) in in_flight {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            let spend = |left: u64| (left > 0).then(|| left.saturating_sub(bytes.len() as u64));
            while budget.try_update(Ordering::AcqRel, Ordering::Acquire, spend).is_err() {
                thread::sleep(STALL_PERIOD);
            }
            to.write_all(&bytes)?;
        }
        to.shutdown(Shutdown::Write)
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    #[test]
    fn all_bytes_come_back_in_order_and_no_sooner_than_the_round_trip() {
        let echo = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let round_trip = Duration::from_millis(100);
        let proxy = DelayProxy::start(echo.local_addr().unwrap(), round_trip).unwrap();
        thread::spawn(move || {
            let (stream, _) = echo.accept().unwrap();
            io::copy(&mut &stream, &mut &stream).unwrap();
        });
        let sent: Vec<u8> = (0..100_000u32).flat_map(u32::to_le_bytes).collect();
        let mut client = TcpStream::connect(proxy.address).unwrap();
        let began = Instant::now();
        client.write_all(&sent).unwrap();
        client.shutdown(Shutdown::Write).unwrap();
        let mut received = Vec::new();
        client.read_to_end(&mut received).unwrap();
        assert!(received == sent && began.elapsed() >= round_trip);
    }
}
