//! A minimal Redis client for the demo: one command and one reply per connection.

use anyhow::{Context, Result, anyhow};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(3);
/// Longest string that the demo expects back, in bytes.
const BULK_LEN_MAX: usize = 1 << 20;

/// A RESP2 reply that is not an array.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Reply {
    /// A simple or bulk string.
    Text(String),
    /// An integer.
    Integer(i64),
    /// A null reply.
    Null,
}

/// Sends `command` to the node at `address`; an error reply or a broken connection is an `Err`.
pub(super) fn ask(address: &str, command: &[&str]) -> Result<Reply> {
    ask_in(address, stdx::stores::DEFAULT_STORE, command)
}

/// The same in a store.
pub(super) fn ask_in(address: &str, store: &str, command: &[&str]) -> Result<Reply> {
    let exchange = || -> Result<Reply> {
        let target: SocketAddr = address.parse().ok().context("not an address")?;
        let mut stream = TcpStream::connect_timeout(&target, TIMEOUT)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let mut request = Vec::new();
        protocol::encode_command(&mut request, &["SELECT", store]);
        protocol::encode_command(&mut request, command);
        stream.write_all(&request)?;
        let mut replies = BufReader::new(stream);
        read_reply(&mut replies).and_then(|_| read_reply(&mut replies))
    };
    exchange().with_context(|| format!("{} at {address}", command[..command.len().min(2)].join(" ")))
}

fn read_reply(reader: &mut impl BufRead) -> Result<Reply> {
    let mut line = String::new();
    reader.take(BULK_LEN_MAX as u64).read_line(&mut line)?;
    let line = line.strip_suffix("\r\n").context("the reply is cut short")?;
    let (kind, rest) = line.split_at_checked(1).context("an empty reply")?;
    match kind {
        "+" => Ok(Reply::Text(rest.to_string())),
        "-" => Err(anyhow!("{rest}")),
        ":" => rest.parse().map(Reply::Integer).ok().context("not an integer"),
        "$" if rest == "-1" => Ok(Reply::Null),
        "$" => {
            let length =
                rest.parse().ok().filter(|length| *length <= BULK_LEN_MAX).context("a wrong length")?;
            let mut bytes = vec![0; length + 2];
            reader.read_exact(&mut bytes)?;
            bytes.truncate(length);
            String::from_utf8(bytes).map(Reply::Text).ok().context("not text")
        }
        _ => Err(anyhow!("an unexpected reply {line:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies() {
        let check = |bytes: &str, expected: Result<Reply, &str>| {
            let reply = read_reply(&mut bytes.as_bytes()).map_err(|error| format!("{error:#}"));
            assert_eq!(reply, expected.map_err(str::to_string), "{bytes:?}");
        };
        check("+OK\r\n", Ok(Reply::Text("OK".into())));
        check("$5\r\nhello\r\n", Ok(Reply::Text("hello".into())));
        check("$-1\r\n", Ok(Reply::Null));
        check(":-2\r\n", Ok(Reply::Integer(-2)));
        check("-ERR no\r\n", Err("ERR no"));
        check("*1\r\n", Err("an unexpected reply \"*1\""));
        check("+OK", Err("the reply is cut short"));
        check("$99999999\r\n", Err("a wrong length"));
    }
}
