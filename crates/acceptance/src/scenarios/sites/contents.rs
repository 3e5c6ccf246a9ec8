//! All that a server holds, in a form that does not depend on the server or on the time.

use super::{TIMEOUT, connect, text};
use harness::Result;
use harness::container::eventually;
use harness::resp_client::{Reply, RespClient};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

/// Connections that compare at once, since each key takes several round trips.
const READERS: usize = 32;
/// A key may expire between its two reads.
const EXPIRY_SKEW_MAX: Duration = Duration::from_secs(1);

fn elements(reply: Reply) -> Vec<Reply> {
    if let Reply::Array(all) = reply { all } else { vec![reply] }
}

fn bytes(reply: &Reply) -> &[u8] {
    if let Reply::Bulk(bytes) = reply { bytes } else { &[] }
}

fn value_of(client: &mut RespClient, key: &[u8]) -> Result<Vec<String>> {
    let mut ask = |name: &str, rest: &[&[u8]]| {
        client.command(
            &name.split(' ').map(str::as_bytes).chain([key]).chain(rest.iter().copied()).collect::<Vec<_>>(),
        )
    };
    let kind = text(&ask("TYPE", &[])?);
    let mut parts = vec![format!("{kind} until {}", text(&ask("PEXPIRETIME", &[])?))];
    match kind.as_str() {
        // Each server caches the count of a HyperLogLog by itself.
        "string" => parts.push(match ask("GET", &[])? {
            value if bytes(&value).starts_with(b"HYLL") => text(&ask("PFCOUNT", &[])?),
            value => text(&value),
        }),
        "list" => parts.push(text(&ask("LRANGE", &[b"0", b"-1"])?)),
        "set" => parts.extend(elements(ask("SMEMBERS", &[])?).iter().map(text)),
        "zset" => {
            for [member, score] in elements(ask("ZRANGE", &[b"0", b"-1", b"WITHSCORES"])?).as_chunks().0 {
                parts.push(format!("{} {}", text(member), text(score).parse::<f64>()? + 0.0));
            }
        }
        "hash" => {
            for [field, value] in elements(ask("HGETALL", &[])?).as_chunks().0 {
                parts.push(
                    [field, value, &ask("HPEXPIRETIME", &[b"FIELDS", b"1", bytes(field)])?]
                        .map(text)
                        .join(" "),
                );
            }
        }
        "stream" => {
            parts.push(text(&ask("XRANGE", &[b"-", b"+"])?));
            let info = elements(ask("XINFO STREAM", &[])?);
            parts.extend(
                info.chunks(2).filter(|it| bytes(&it[0]) == b"last-generated-id").map(|it| text(&it[1])),
            );
            for group in elements(ask("XINFO GROUPS", &[])?).into_iter().map(elements) {
                // Its name, consumers, pending entries and last delivered id.
                parts.push(group.iter().take(8).map(text).collect());
                parts.push(text(&ask("XPENDING", &[group.get(1).map_or(&[], bytes)])?));
            }
        }
        "ReJSON-RL" => parts.push(text(&ask("JSON.GET", &[])?)),
        _ => parts.push(text(&ask("DUMP", &[])?)),
    }
    parts.sort_unstable();
    Ok(parts)
}

/// The keys of all databases.
pub(crate) fn keys(address: SocketAddr) -> Result<BTreeSet<(u8, Vec<u8>)>> {
    let (mut client, mut all) = (connect(address)?, BTreeSet::new());
    for db in 0..16 {
        client.command(&["SELECT", &db.to_string()])?;
        match client.command(&["KEYS", "*"])? {
            Reply::Array(keys) => all.extend(keys.iter().map(|key| (db, bytes(key).to_vec()))),
            other => return Err(format!("KEYS was answered {}", text(&other)).into()),
        }
    }
    Ok(all)
}

/// Waits until both hold the same, and returns the number of keys.
pub(crate) fn await_equal(source: SocketAddr, follower: SocketAddr) -> Result<usize> {
    eventually(TIMEOUT, || {
        let all = Vec::from_iter(&keys(source)? | &keys(follower)?);
        std::thread::scope(|scope| {
            let shares = all.chunks(all.len() / READERS + 1);
            let readers: Vec<_> =
                shares.map(|keys| scope.spawn(move || compare(source, follower, keys))).collect();
            readers.into_iter().try_for_each(|it| it.join().expect("no reader panics"))
        })?;
        Ok(all.len())
    })
}

fn compare(source: SocketAddr, follower: SocketAddr, keys: &[(u8, Vec<u8>)]) -> Result<()> {
    let mut clients = [connect(source)?, connect(follower)?];
    for (db, key) in keys {
        let read = |client: &mut RespClient| {
            client.command(&["SELECT", &db.to_string()])?;
            value_of(client, key).map(|it| format!("{it:?}"))
        };
        eventually(EXPIRY_SKEW_MAX, || {
            let (ours, theirs, key) = (read(&mut clients[0])?, read(&mut clients[1])?, key.escape_ascii());
            if ours == theirs {
                return Ok(());
            }
            Err(format!(
                "{key} of database {db} is {ours:.900} at the source, and {theirs:.900} at the follower"
            )
            .into())
        })?;
    }
    Ok(())
}
