//! What a client of one node receives about changes made through other nodes: client-side cache
//! invalidations, then keyspace events.
//!
//! Every listener has its own writer and knows what must come next, so it detects a message that is missing,
//! late or too early (the old value can still be read).

use harness::Result;
use harness::cluster::{Cluster, NodeAddress, Options};
use harness::context::Context;
use harness::histogram::Histogram;
use harness::placement::keys_by_primary;
use harness::report::Report;
use harness::resp_client::{Reply, RespClient, encode};
use std::time::{Duration, Instant};

const NODES: usize = 3;
const LISTENERS: usize = 4;
const KEYS_PER_LISTENER: usize = 50;
/// A message that takes longer is missing.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum delay before the other nodes publish events once they are enabled on one.
const WANTED_TIMEOUT: Duration = Duration::from_secs(10);
const P99_LIMIT_MS: f64 = 5.0;

/// What the listeners of a node listen to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Invalidations,
    Events,
}

/// The results of the changes of one kind.
struct Heard {
    latencies: Histogram,
    missed: u64,
    stale: u64,
}

/// Half of the changes for each kind.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let cluster = Cluster::formed(&context.binary, &Options::nodes(NODES))?;
    let nodes = cluster.addresses();
    let keys = keys_by_primary(&nodes[0], &nodes[0].name, LISTENERS * KEYS_PER_LISTENER / 2)?;
    let changes = context.operations(1_000_000, 20_000) / 2;
    let mut report = Report::default();
    for (kind, name) in [(Kind::Invalidations, "invalidations"), (Kind::Events, "events")] {
        let keys: Vec<&String> = match kind {
            // A client also receives invalidations for its own node's keys.
            Kind::Invalidations => keys.there.iter().zip(&keys.elsewhere).flat_map(|(a, b)| [a, b]).collect(),
            Kind::Events => keys.elsewhere.iter().collect(),
        };
        if kind == Kind::Events {
            let mut admin = RespClient::connect(nodes[0].resp, MESSAGE_TIMEOUT)?;
            admin.command(&["CONFIG", "SET", "notify-keyspace-events", "K$"])?;
        }
        let heard = listen(kind, &nodes, &keys, changes)?;
        let p99_ms = heard.latencies.quantile(0.99).as_secs_f64() * 1e3;
        let p50_ms = heard.latencies.quantile(0.5).as_secs_f64() * 1e3;
        report.note(format!(
            "{name}: {changes} changes; from request to message p50 {p50_ms:.3} ms, p99 {p99_ms:.3} ms"
        ));
        report.exactly(&format!("{name} missed"), heard.missed, 0);
        if kind == Kind::Invalidations {
            report.exactly("old values read after an invalidation", heard.stale, 0);
        }
        if !context.short {
            report.at_most(&format!("{name} p99"), p99_ms, P99_LIMIT_MS, "ms");
        }
    }
    Ok(report)
}

/// Runs all listeners of the first node, each with a writer at one of the others.
fn listen(kind: Kind, nodes: &[NodeAddress], keys: &[&String], changes: u64) -> Result<Heard> {
    let mut total = Heard { latencies: Histogram::default(), missed: 0, stale: 0 };
    let each = changes / LISTENERS as u64;
    std::thread::scope(|scope| {
        let listeners: Vec<_> = keys
            .chunks(keys.len() / LISTENERS)
            .take(LISTENERS)
            .enumerate()
            .map(|(index, keys)| {
                let writer = &nodes[1 + index % (nodes.len() - 1)];
                scope.spawn(move || Listener::start(kind, &nodes[0], writer, keys)?.run(each))
            })
            .collect();
        for listener in listeners {
            let heard = listener.join().map_err(|_| "a listener has panicked")??;
            total.latencies.merge(&heard.latencies);
            total.missed += heard.missed;
            total.stale += heard.stale;
        }
        Ok(total)
    })
}

struct Listener<'k> {
    kind: Kind,
    keys: &'k [&'k String],
    connection: RespClient,
    writer: RespClient,
}

impl<'k> Listener<'k> {
    fn start(
        kind: Kind,
        node: &NodeAddress,
        writer: &NodeAddress,
        keys: &'k [&'k String],
    ) -> Result<Listener<'k>> {
        let connection = RespClient::connect(node.resp, MESSAGE_TIMEOUT)?;
        let writer = RespClient::connect(writer.resp, MESSAGE_TIMEOUT)?;
        let mut listener = Listener { kind, keys, connection, writer };
        match kind {
            Kind::Invalidations => {
                listener.connection.command(&["HELLO", "3"])?;
                listener.connection.command(&["CLIENT", "TRACKING", "ON"])?;
                for key in keys {
                    listener.connection.command(&["GET", key])?;
                }
            }
            Kind::Events => {
                for key in keys {
                    listener.connection.command(&["SUBSCRIBE", &format!("__keyspace@0__:{key}")])?;
                }
                listener.until_wanted()?;
            }
        }
        Ok(listener)
    }

    /// Waits until the other nodes have learned that events are enabled.
    fn until_wanted(&mut self) -> Result<()> {
        let deadline = Instant::now() + WANTED_TIMEOUT;
        for key in self.keys {
            while self.change(key, "0")?.is_none() {
                if Instant::now() > deadline {
                    return Err(format!("no events of {key}").into());
                }
            }
        }
        Ok(())
    }

    /// Writes one key after the other and waits for the message about each.
    fn run(mut self, changes: u64) -> Result<Heard> {
        let mut heard = Heard { latencies: Histogram::default(), missed: 0, stale: 0 };
        for (number, key) in (1..=changes).zip(self.keys.iter().cycle()) {
            let value = number.to_string();
            match self.change(key, &value)? {
                Some(took) => heard.latencies.record(took),
                None => heard.missed += 1,
            }
            if self.kind == Kind::Invalidations {
                let read = self.connection.command(&["GET", key])?;
                heard.stale += u64::from(read != Reply::Bulk(value.into_bytes()));
            }
        }
        Ok(heard)
    }

    /// Changes a key; how long it took from the request to the message, or nothing if there was none.
    fn change(&mut self, key: &str, value: &str) -> Result<Option<Duration>> {
        let mut request = Vec::new();
        encode(&["SET", key, value], &mut request);
        let started = Instant::now();
        self.writer.send(&request)?;
        let heard = loop {
            match self.connection.receive() {
                Ok(message) if names(&message, key) => break Some(started.elapsed()),
                Ok(_) => {}
                Err(error)
                    if matches!(
                        error.kind(),
                        std::io::ErrorKind::WouldBlock | std::io::ErrorKind::TimedOut
                    ) =>
                {
                    break None;
                }
                Err(error) => return Err(error.into()),
            }
        };
        match self.writer.receive()? {
            Reply::Simple(_) => Ok(heard),
            other => Err(format!("SET {key}: {other:?}").into()),
        }
    }
}

/// Whether a message is about this key: `invalidate [key]`, or `message __keyspace@0__:key set`.
fn names(message: &Reply, key: &str) -> bool {
    let Reply::Array(parts) = message else { return false };
    match parts.get(1) {
        Some(Reply::Array(keys)) => keys.contains(&Reply::Bulk(key.as_bytes().to_vec())),
        Some(Reply::Bulk(channel)) => channel.ends_with(format!(":{key}").as_bytes()),
        _ => false,
    }
}
