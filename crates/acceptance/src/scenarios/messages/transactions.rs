//! Six clients increment one key and publish, in one script or MULTI. Every subscriber gets all messages in that order.

use super::{CALM, NODES, VICTIM, kill};
use harness::Result;
use harness::cluster::{Cluster, FORM_TIMEOUT, Options};
use harness::context::Context;
use harness::report::Report;
use harness::resp_client::{Reply, RespClient};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::{self, sleep};

const PUBLISHERS: usize = 6;
/// The subscribers read only at the end, so all messages must fit into their buffers.
const TRANSACTIONS_MAX: usize = 5_000;
const SCRIPT: &str =
    "local number = redis.call('INCR', KEYS[1]) redis.call('PUBLISH', 'numbers', ARGV[1]) return {number}";

pub(super) fn check(context: &Context, cluster: &mut Cluster, report: &mut Report) -> Result<()> {
    let mut alone = Cluster::formed(&context.binary, &Options::nodes(1).flag("--io-threads", "2"))?;
    publish_through("one node", &mut alone, 1, "counter", |_| Ok(()), report)?;
    // The victim is the primary of some of these keys, and so coordinates their transactions.
    for key in ["a", "b", "c"] {
        let fault = |cluster: &mut Cluster| {
            kill(cluster).and_then(|()| cluster.wait_settled(NODES, FORM_TIMEOUT).map(drop))
        };
        publish_through(&format!("a node dies, key {key}"), cluster, VICTIM, key, fault, report)?;
    }
    Ok(())
}

/// Clients and subscribers are at the first `nodes`, which survive.
fn publish_through(
    name: &str,
    cluster: &mut Cluster,
    nodes: usize,
    key: &str,
    fault: impl FnOnce(&mut Cluster) -> Result<()>,
    report: &mut Report,
) -> Result<()> {
    let addresses: Vec<SocketAddr> = cluster.nodes[..nodes].iter().map(|node| node.address.resp).collect();
    let mut subscribers = Vec::new();
    for address in &addresses {
        subscribers.push(RespClient::connect(*address, FORM_TIMEOUT)?);
        subscribers.last_mut().map(|it| it.command(&["SUBSCRIBE", "numbers"])).transpose()?;
    }
    let (addresses, stop) = (&addresses, &AtomicBool::new(false));
    let by_number = thread::scope(|scope| -> Result<BTreeMap<i64, String>> {
        let publishers: Vec<_> = (0..PUBLISHERS)
            .map(|at| {
                scope
                    .spawn(move || publish(addresses[at % nodes], at, key, stop).map_err(|it| it.to_string()))
            })
            .collect();
        sleep(CALM);
        let healed = fault(cluster);
        stop.store(true, Relaxed);
        healed?;
        let mut all = BTreeMap::new();
        for publisher in publishers {
            all.extend(publisher.join().expect("publishers do not panic")?);
        }
        Ok(all)
    })?;
    RespClient::connect(addresses[0], FORM_TIMEOUT)?.command(&["PUBLISH", "numbers", "end"])?;
    let expected: Vec<&[u8]> = by_number.values().map(String::as_bytes).collect();
    for (node, subscriber) in subscribers.iter_mut().enumerate() {
        let heard =
            hear(subscriber).map_err(|error| format!("{name}: the subscriber at node {node}: {error}"))?;
        let in_place = heard.iter().zip(&expected).filter(|(heard, expected)| heard == expected).count();
        let seen = format!(
            "{} messages for {} transactions, {in_place} in their place",
            heard.len(),
            expected.len()
        );
        let is_right = !expected.is_empty() && heard == expected;
        report.require(&format!("{name}: node {node} shows all messages in order"), is_right, seen);
    }
    Ok(())
}

/// Returns the number that each of its messages has drawn. No transaction may fail.
fn publish(
    address: SocketAddr,
    publisher: usize,
    key: &str,
    stop: &AtomicBool,
) -> Result<Vec<(i64, String)>> {
    let (mut client, mut drawn) = (RespClient::connect(address, FORM_TIMEOUT)?, Vec::new());
    while drawn.len() < TRANSACTIONS_MAX && !stop.load(Relaxed) {
        let message = format!("{publisher}:{}", drawn.len());
        let reply = if publisher < PUBLISHERS / 2 {
            client.command(&["EVAL", SCRIPT, "1", key, &message])?
        } else {
            for queued in [&["MULTI"][..], &["INCR", key], &["PUBLISH", "numbers", &message]] {
                client.command(queued)?;
            }
            client.command(&["EXEC"])?
        };
        match &reply {
            Reply::Array(items) if let Some(Reply::Integer(number)) = items.first() => {
                drawn.push((*number, message));
            }
            _ => return Err(format!("a transaction was answered {reply:?}").into()),
        }
    }
    Ok(drawn)
}

fn hear(subscriber: &mut RespClient) -> Result<Vec<Vec<u8>>> {
    let mut heard = Vec::new();
    loop {
        match &subscriber.receive()? {
            Reply::Array(parts) if let [_, _, Reply::Bulk(message)] = &parts[..] => match &message[..] {
                b"end" => return Ok(heard),
                message => heard.push(message.to_vec()),
            },
            other => return Err(format!("it has got {other:?}").into()),
        }
    }
}
