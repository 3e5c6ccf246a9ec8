//! A standby of a stand-in for Redis, which sends what a real one sends only on a bad day.

use super::{TIMEOUT, entrance, expect, run, text};
use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::container::eventually;
use harness::context::Context;
use harness::resp_client::{Reply, decode, encode};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

const REPLID: &str = "0123456789abcdef0123456789abcdef01234567";
/// A file without keys, and without a checksum.
const EMPTY_RDB: &[u8] = b"REDIS0010\xff\0\0\0\0\0\0\0\0";
const PASSWORD: &str = "correct-horse-battery";

/// One connection of the standby.
struct Session {
    stream: TcpStream,
    input: Vec<u8>,
}

impl Session {
    fn accept(listener: &TcpListener) -> Result<Session> {
        let (stream, _) = eventually(TIMEOUT, || Ok(listener.accept()?))?;
        stream.set_nonblocking(false)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        Ok(Session { stream, input: Vec::new() })
    }

    /// The next command, with spaces between its words.
    fn command(&mut self) -> Result<String> {
        loop {
            if let Some((Reply::Array(words), length)) = decode(&self.input)? {
                self.input.drain(..length);
                return Ok(words.iter().map(text).collect::<Vec<_>>().join(" "));
            }
            let mut buffer = [0; 1024];
            match self.stream.read(&mut buffer)? {
                0 => return Err("the standby has closed the connection".into()),
                count => self.input.extend(&buffer[..count]),
            }
        }
    }

    /// Answers the handshake, and returns its commands.
    fn shake_hands(&mut self) -> Result<String> {
        let info = format!(
            "redis_version:7.2.0\r\nrole:master\r\nmaster_replid:{REPLID}\r\nmaster_repl_offset:9000\r\n"
        );
        let mut all = String::new();
        loop {
            let command = self.command()?;
            all += &format!("{command};");
            match command.split(' ').collect::<Vec<_>>()[..] {
                ["INFO"] => write!(self.stream, "${}\r\n{info}\r\n", info.len())?,
                ["PSYNC", REPLID, _] => return Ok(self.stream.write_all(b"+CONTINUE\r\n").map(|()| all)?),
                ["PSYNC", ..] => {
                    write!(self.stream, "+FULLRESYNC {REPLID} 0\r\n${}\r\n", EMPTY_RDB.len())?;
                    return Ok(self.stream.write_all(EMPTY_RDB).map(|()| all)?);
                }
                _ => self.stream.write_all(b"+OK\r\n")?,
            }
        }
    }

    /// Returns the number of bytes.
    fn send(&mut self, lines: &str) -> Result<usize> {
        let mut bytes = Vec::new();
        lines.split(';').for_each(|line| encode(&line.split(' ').collect::<Vec<_>>(), &mut bytes));
        Ok(self.stream.write_all(&bytes).map(|()| bytes.len())?)
    }
}

pub(super) fn check(context: &Context) -> Result<()> {
    let standby = Cluster::formed(&context.binary, &Options::nodes(1))?;
    let (address, listener) = (entrance(&standby), TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?);
    listener.set_nonblocking(true)?;
    run(
        address,
        &format!("CONFIG SET masterauth {PASSWORD};REPLICAOF 127.0.0.1 {}", listener.local_addr()?.port()),
    )?;

    let mut session = Session::accept(&listener)?;
    let echo = session.command()?;
    write!(session.stream, "-ERR unknown command, with args beginning with: {echo}\r\n")?;
    expect(address, "INFO replication", "unknown command")?;
    if run(address, "INFO replication")?.contains(PASSWORD) || standby.nodes[0].logged(PASSWORD)? > 0 {
        return Err("the password is in INFO or in the log".into());
    }

    let mut session = Session::accept(&listener)?;
    if !session.shake_hands()?.contains(&format!("listening-port {}", address.port())) {
        return Err("the standby does not name its port".into());
    }
    expect(address, "INFO replication", "master_link_status:up")?;
    // Periodic acknowledgements alone would need two seconds for these.
    let (began, mut offset) = (Instant::now(), 0);
    for _ in 0..20 {
        offset += session.send("REPLCONF GETACK *")?;
        while session.command()? != format!("REPLCONF ACK {offset}") {}
    }
    if began.elapsed() > Duration::from_millis(1_500) {
        return Err("GETACK is not answered at once".into());
    }

    run(address, "CONFIG SET repl-timeout 1")?;
    let mut session = Session::accept(&listener).map_err(|it| format!("repl-timeout has no effect: {it}"))?;
    run(address, "CONFIG SET repl-timeout 60")?;
    session.shake_hands()?;
    session.send("SET k v;MULTI;LPUSH k x;SET other v;EXEC")?;
    expect(address, "INFO replication", "master_link_stopped:diverged")?;
    expect(address, "INFO replication", "WRONGTYPE")?;
    expect(address, "GET k", "v")
}
