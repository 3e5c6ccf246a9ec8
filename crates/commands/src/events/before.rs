//! Events that cannot be derived from effects, which record only the new state: new keys, new stream
//! consumers, and an LTRIM that removes nothing.

use super::{Event, Events};
use crate::{Args, Command, WriteCtx};
use smallvec::SmallVec;
use std::collections::HashSet;
use store::ValueRef;

/// The state of a command's keys before it runs.
#[derive(Debug, Default)]
pub struct Before<'a> {
    /// The keys that existed, sorted; `None` if new-key events are off.
    present: Option<SmallVec<[&'a [u8]; 2]>>,
    /// Its streams, with the number of their consumers, if it may add one.
    consumers: SmallVec<[(&'a [u8], usize); 1]>,
    /// The list that it trims.
    trimmed: Option<&'a [u8]>,
}

impl<'a> Before<'a> {
    /// Looks at the keys of a command that is about to run.
    pub fn of(command: &Command, args: Args<'a>, ctx: &WriteCtx<'_>, wanted: Events) -> Before<'a> {
        let mut keys: SmallVec<[&[u8]; 2]> =
            command.key_positions(args).filter_map(|at| args.get(at)).collect();
        keys.sort_unstable();
        keys.dedup();
        let present = keys.iter().filter(|key| ctx.peek(key).is_some()).copied();
        let mut before =
            Before { present: wanted.tells_new().then(|| present.collect()), ..Before::default() };
        if command.event.adds_consumer {
            before.consumers = keys.iter().map(|key| (*key, consumers_len(ctx, key))).collect();
        }
        before.trimmed = keys.first().copied().filter(|key| command.event.trims && ctx.peek(key).is_some());
        before
    }

    /// After the command succeeds, adds these events to those of its effects, in Redis's order.
    pub fn complete(self, ctx: &WriteCtx<'_>, events: &mut Vec<Event>) {
        // Effects come partition by partition, and a rename sets the new key before it removes the old one.
        events.sort_by_key(|event| {
            !matches!(event.name, "expired" | "rename_from" | "move_from" | "srem" | "lpush" | "rpush")
        });
        for (key, _) in self.consumers.iter().filter(|(key, len)| consumers_len(ctx, key) > *len) {
            events.push(Event {
                db: ctx.db,
                key: key.to_vec(),
                name: "xgroup-createconsumer",
                class: Events::STREAM,
            });
        }
        if let Some(key) = self.trimmed.filter(|_| events.is_empty()) {
            events.push(Event { db: ctx.db, key: key.to_vec(), name: "ltrim", class: Events::LIST });
        }
        let Some(present) = self.present else { return };
        let mut made = HashSet::new();
        for event in std::mem::take(events) {
            // These remove the existing value before they set the key.
            let replaces = matches!(event.name, "rename_to" | "copy_to" | "restore");
            let was_there = event.db == ctx.db && present.binary_search(&&event.key[..]).is_ok();
            let is_new = !matches!(event.name, "expired" | "del") && (replaces || !was_there);
            if is_new && made.insert((event.db, event.key.clone())) {
                events.push(Event { name: "new", class: Events::NEW, ..event.clone() });
            }
            events.push(event);
        }
    }
}

/// Consumers in all groups of a stream.
fn consumers_len(ctx: &WriteCtx<'_>, key: &[u8]) -> usize {
    match ctx.peek(key).map(|entry| entry.value()) {
        Some(ValueRef::Stream(stream)) => stream.groups().map(|(_, group)| group.consumers_len()).sum(),
        _ => 0,
    }
}
