//! Clients that need much memory in transit. Each fails unless it is served correctly.

use super::cache::{self, Cache, connect};
use harness::Result;
use harness::cluster::{FORM_TIMEOUT, NodeAddress};
use harness::http_client::{HttpClient, key_path};
use harness::resp_client::{Reply, encode};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

const PAUSE: Duration = Duration::from_secs(3);
/// Writers continue for this long after the pause.
const AFTER_PAUSE: Duration = Duration::from_secs(1);
const WRITERS: usize = 8;
const KEYS_AT_ONCE: u64 = 500;
const MESSAGE_BYTES: usize = 64 * 1024;

/// Runs `count` instances of a client concurrently.
pub(super) fn at_once(count: usize, client: impl Fn() -> Result<()> + Sync) -> Result<()> {
    thread::scope(|scope| {
        let clients: Vec<_> = (0..count).map(|_| scope.spawn(&client)).collect();
        clients.into_iter().try_for_each(|client| client.join().expect("clients do not panic"))
    })
}

pub(super) fn set(node: &NodeAddress, key: &str, bytes: usize) -> Result<()> {
    match connect(node)?.command(&["SET", key, &"v".repeat(bytes)])? {
        Reply::Simple(_) => Ok(()),
        other => Err(format!("a SET of {bytes} bytes was answered {other:?}").into()),
    }
}

pub(super) fn put(node: &NodeAddress, key: &str, bytes: usize) -> Result<()> {
    let body = format!("{{\"value\":\"{}\"}}", "v".repeat(bytes));
    let reply = HttpClient::new(node.http, FORM_TIMEOUT).request(
        "PUT",
        &key_path(key.as_bytes()),
        body.as_bytes(),
    )?;
    if reply.status == 200 { Ok(()) } else { Err(format!("a PUT was answered {}", reply.json()?).into()) }
}

pub(super) fn download(node: &NodeAddress, key: &str, bytes: usize) -> Result<()> {
    let reply = HttpClient::new(node.http, FORM_TIMEOUT).request("GET", &key_path(key.as_bytes()), b"")?;
    if reply.body.len() > bytes {
        Ok(())
    } else {
        Err(format!("an HTTP GET was answered {}", reply.json()?).into())
    }
}

fn gets(key: &str, count: usize) -> Vec<u8> {
    let mut requests = Vec::new();
    (0..count).for_each(|_| encode(&["GET", key], &mut requests));
    requests
}

pub(super) fn read_pipeline(node: &NodeAddress, key: &str, count: usize) -> Result<()> {
    let mut client = connect(node)?;
    client.send(&gets(key, count))?;
    let started = Instant::now();
    (0..count).try_for_each(|_| match client.receive()? {
        _ if started.elapsed() > FORM_TIMEOUT => Err("the replies come too slowly".into()),
        Reply::Bulk(_) => Ok(()),
        other => Err(format!("a GET was answered {other:?}").into()),
    })
}

/// Sends a whole pipeline before reading, as many libraries do.
pub(super) fn send_before_reading(node: &NodeAddress, pairs: usize, bytes: usize) -> Result<()> {
    let (mut client, mut pair, value) = (connect(node)?, Vec::new(), "v".repeat(bytes));
    encode(&["SET", "pair", &value], &mut pair);
    encode(&["GET", "pair"], &mut pair);
    client.send(&pair.repeat(pairs))?;
    (0..pairs).try_for_each(|_| match [client.receive()?, client.receive()?] {
        [Reply::Simple(_), Reply::Bulk(read)] if read == value.as_bytes() => Ok(()),
        _ => Err("a SET and a GET were answered wrongly".into()),
    })
}

/// The blocked client then leaves, and must not take what is pushed.
pub(super) fn set_beside_blocked(node: &NodeAddress, bytes: usize) -> Result<()> {
    let (mut blocked, mut other, mut requests) = (connect(node)?, connect(node)?, Vec::new());
    encode(&["BLPOP", "queue", "0"], &mut requests);
    (0..4).for_each(|_| encode(&["SET", "behind", &"v".repeat(bytes / 4)], &mut requests));
    blocked.send(&requests)?;
    set(node, "beside", bytes)?;
    drop(blocked);
    let started = Instant::now();
    while other.figure("clients", "blocked_clients")? > 0 {
        if started.elapsed() > PAUSE {
            return Err("a client that has gone is still blocked".into());
        }
        sleep(PAUSE / 100);
    }
    Ok(())
}

pub(super) fn publish_large(node: &NodeAddress, bytes: usize) -> Result<()> {
    let mut subscriber = connect(node)?;
    subscriber.command(&["SUBSCRIBE", "large"])?;
    connect(node)?.count(&["PUBLISH", "large", &"m".repeat(bytes)])?;
    match subscriber.receive()? {
        Reply::Array(parts) if matches!(parts.last(), Some(Reply::Bulk(message)) if message.len() == bytes) => {
            Ok(())
        }
        _ => Err("the subscriber got something else".into()),
    }
}

/// Sends a pipeline, reads nothing for a while, and leaves.
pub(super) fn leave_unread(node: &NodeAddress, key: &str, count: usize, stay: Duration) -> Result<()> {
    let mut client = connect(node)?;
    client.send(&gets(key, count))?;
    sleep(stay);
    Ok(())
}

/// Publishes the given number of bytes to a subscriber that reads none.
pub(super) fn flood_subscriber(
    publisher: &NodeAddress,
    subscriber: &NodeAddress,
    bytes: usize,
) -> Result<()> {
    let (mut publisher, mut subscriber) = (connect(publisher)?, connect(subscriber)?);
    subscriber.command(&["SUBSCRIBE", "flood"])?;
    let message = "m".repeat(MESSAGE_BYTES);
    (0..bytes / MESSAGE_BYTES).try_for_each(|_| publisher.count(&["PUBLISH", "flood", &message]).map(drop))
}

/// Writes the keys of the cache again, in turn, for `time`.
pub(super) fn overwrite(cache: &Cache, node: &NodeAddress, time: Duration) -> Result<()> {
    let (mut client, started) = (connect(node)?, Instant::now());
    let firsts = (0..cache.keys).step_by(KEYS_AT_ONCE as usize).cycle();
    firsts.take_while(|_| started.elapsed() < time).try_for_each(|first| {
        cache::write(&mut client, first..cache.keys.min(first + KEYS_AT_ONCE)).map(drop)
    })
}

/// Stops a node for a while, with writers at another.
pub(super) fn write_during_pause(cache: &Cache, paused: usize) -> Result<()> {
    let nodes = &cache.cluster.nodes;
    let other = &nodes[(paused + 1) % nodes.len()].address;
    thread::scope(|scope| {
        let writers = scope.spawn(|| at_once(WRITERS, || overwrite(cache, other, PAUSE + AFTER_PAUSE)));
        nodes[paused].pause()?;
        sleep(PAUSE);
        nodes[paused].resume()?;
        writers.join().expect("writers do not panic")
    })?;
    cache.cluster.wait_settled(nodes.len(), FORM_TIMEOUT).map(drop)
}
