//! A program's keyspace events: every key must have the same ones in the same order.
//!
//! Not compared: `expired`, whose timing depends on the server, and `keymiss`, which the comparison raises.

use super::checks::check_of;
use super::link::Link;
use super::program::{Line, Program};
use super::value::{Value, shown};
use harness::Result;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// `notify-keyspace-events` while they are compared with Redis.
const LETTERS: &str = "Kg$lshztnocS";
const LETTERS_OF_VALKEY: &str = "Kg$lshztn";
/// Marker keys whose events show that all earlier ones have arrived; enough that every node has some.
const MARKS: usize = 48;
const MARK: &str = "~mark:";

/// Whether a line leaves both servers' events comparable. Conversations write to only one server; Redis's
/// events for an expired key depend on whether it has noticed the expiry.
pub(super) fn are_comparable(line: &Line) -> bool {
    !check_of(&line.words).is_conversation() && line.pause_ms == 0
}

/// An event whose fields, if it has any (`hset|1:b,1:a`), are sorted.
fn with_sorted_fields(event: &[u8]) -> Value {
    let mut parts: Vec<&[u8]> = event.split(|byte| b"|,".contains(byte)).collect();
    parts[1..].sort_unstable();
    Value::Bulk(parts.join(&b' '))
}

/// A subscriber of one server or cluster.
pub(super) struct Listener {
    subscriber: Link,
    /// One to each node.
    nodes: Vec<Link>,
    /// Events by the channel of their key.
    heard: BTreeMap<Vec<u8>, Vec<Value>>,
}

impl Listener {
    /// Turns events on at these nodes, and subscribes at the first.
    pub(super) fn start(addresses: &[SocketAddr], program: &Program) -> Result<Listener> {
        let nodes = addresses.iter().map(|address| Link::connect(*address)).collect::<Result<_>>()?;
        let mut listener =
            Listener { subscriber: Link::connect(addresses[0])?, nodes, heard: BTreeMap::new() };
        listener.configure(if program.is_for_valkey { LETTERS_OF_VALKEY } else { LETTERS })?;
        listener.subscriber.ask(&["PSUBSCRIBE", "__*keyspace@*"])?;
        Ok(listener)
    }

    /// Turns events off.
    pub(super) fn stop(mut self) -> Result<()> {
        // Not by closing: the next program may count subscriptions before the server has noticed that.
        self.subscriber.ask(&["PUNSUBSCRIBE"])?;
        self.configure("")
    }

    /// Takes the events of all commands that have been answered. Leaves keys of its own behind.
    pub(super) fn catch_up(&mut self) -> Result<()> {
        let pairs = (0..MARKS).flat_map(|number| [format!("{MARK}{number}"), String::new()]);
        self.nodes[0].ask(&std::iter::once("MSET".to_owned()).chain(pairs).collect::<Vec<_>>())?;
        let (mark, mut marks) = (format!("__keyspace@0__:{MARK}"), 0);
        while marks < MARKS {
            let message = self.subscriber.receive()?;
            let Some([_, _, Value::Bulk(channel), Value::Bulk(event)]) = message.elements() else {
                return Err(format!("no event: {message}").into());
            };
            if channel.starts_with(mark.as_bytes()) {
                marks += usize::from(event == b"set");
            } else {
                self.heard.entry(channel.clone()).or_default().push(with_sorted_fields(event));
            }
        }
        Ok(())
    }

    /// A channel on which the two differ, and each one's events from the first difference on.
    pub(super) fn difference(&self, other: &Listener) -> Option<(String, [Vec<Value>; 2])> {
        self.heard.keys().chain(other.heard.keys()).find_map(|channel| {
            let both = [self, other].map(|side| side.heard.get(channel).map_or(&[][..], Vec::as_slice));
            let same = both[0].iter().zip(both[1]).take_while(|(left, right)| left == right).count();
            (both[0] != both[1]).then(|| (shown(channel), both.map(|events| events[same..].to_vec())))
        })
    }

    fn configure(&mut self, letters: &str) -> Result<()> {
        for node in &mut self.nodes {
            let reply = node.ask(&["CONFIG", "SET", "notify-keyspace-events", letters])?;
            if reply.error().is_some() {
                return Err(format!("notify-keyspace-events: {reply}").into());
            }
        }
        Ok(())
    }
}
