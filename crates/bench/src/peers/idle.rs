//! Resident memory per connection that has been used once and does nothing.

use super::memory::settled_resident;
use super::results::{Bound, Grid, Results};
use super::{OURS, Settings, names};
use harness::Result;
use harness::servers::{Running, SERVER_PROCESSOR, Target};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

const CONNECTIONS: usize = 10_000;
const LIMIT: Bound = Bound::AtMost(6.0 * 1024.0);
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn run(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    let targets = [targets, &[targets[OURS].clone().on_loop("HyperCache on epoll", Some("epoll"))]].concat();
    let count = if settings.short { CONNECTIONS / 10 } else { CONNECTIONS };
    let mut grid = Grid::new("Resident bytes per idle connection", "connections", names(&targets));
    let mut row = Vec::new();
    for target in &targets {
        let server = Running::start(target, SERVER_PROCESSOR, 1)?;
        let before = settled_resident(settings, &server)?;
        let connections = open(&server, count)?;
        let bytes =
            settled_resident(settings, &server)?.saturating_sub(before) as f64 / connections.len() as f64;
        if target.is_hypercache() {
            results.limit(&format!("memory per connection of {}", target.name), bytes, LIMIT);
        }
        row.push(format!("{bytes:.0}"));
    }
    grid.push(count.to_string(), row);
    results.grids.push(grid);
    Ok(())
}

/// Opens connections and has each answer once.
fn open(server: &Running, count: usize) -> Result<Vec<TcpStream>> {
    let (question, answer): (&[u8], &[u8]) = match server.protocol {
        "memcached" => (b"get idle\r\n", b"END\r\n"),
        _ => (b"*1\r\n$4\r\nPING\r\n", b"+PONG\r\n"),
    };
    let mut connections = Vec::with_capacity(count);
    let mut reply = vec![0; answer.len()];
    for _ in 0..count {
        let mut stream = TcpStream::connect(server.address)?;
        stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
        stream.write_all(question)?;
        stream.read_exact(&mut reply)?;
        if reply != answer {
            return Err(format!(
                "after {} connections: {}",
                connections.len(),
                String::from_utf8_lossy(&reply)
            )
            .into());
        }
        connections.push(stream);
    }
    Ok(connections)
}
