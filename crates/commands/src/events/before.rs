//! Events that cannot be derived from effects, which record only the new state: new and overwritten keys, new
//! stream consumers, and the last fields of a hash.

use super::{Event, Events, derive};
use crate::cross_shard::operands;
use crate::distinct::distinct;
use crate::{Args, Command, WriteCtx};
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};
use store::ValueRef;

/// Names of types by database and key.
type Types<'a> = BTreeMap<(u8, &'a [u8]), &'static str>;

/// The state of a command's keys before it runs.
#[derive(Debug, Default)]
pub struct Before<'a> {
    /// The types of the keys that existed; `None` if no wanted event depends on them.
    types: Option<Types<'a>>,
    /// The fields of its hash, if it may remove them all; `None` if no wanted channel names fields.
    last_fields: Option<Vec<&'a [u8]>>,
    /// Its streams, with the number of their consumers, if it may add one.
    consumers: SmallVec<(&'a [u8], usize), 1>,
    /// The class of its own events, if this call has none.
    silenced: Option<u32>,
}

impl<'a> Before<'a> {
    /// Looks at the keys of a command that is about to run.
    pub fn of(command: &Command, args: Args<'a>, ctx: &WriteCtx<'_>, wanted: Events) -> Before<'a> {
        let mut keys: SmallVec<&[u8], 2> =
            command.key_positions(args).filter_map(|at| args.get(at)).collect();
        keys.sort_unstable();
        keys.dedup();
        let silenced = command.group.event_class().filter(|_| (command.event.is_silent)(ctx, args));
        let mut before = Before { silenced, ..Before::default() };
        if wanted.has_any(Events::NEW | Events::OVERWRITTEN | Events::TYPE_CHANGED) {
            let keys = operands(command, args, ctx.db).into_iter().map(|it| (it.db, it.key));
            before.types =
                Some(keys.filter_map(|(db, key)| Some(((db, key), type_of(ctx, db, key)?))).collect());
        }
        if wanted.has_any(Events::FIELD_CHANNELS) {
            before.last_fields = Some(keys.first().map_or(Vec::new(), |key| last_fields(ctx, key, args)));
        }
        if command.event.adds_consumer {
            before.consumers = keys.iter().map(|key| (*key, consumers_len(ctx, key))).collect();
        }
        before
    }

    /// The events of the command's encoded effects.
    pub fn events_of(&self, command: &Command, args: Args<'_>, effects: &[u8], out: &mut Vec<Event>) {
        derive(command, args, effects, self.last_fields.is_some(), out);
    }

    /// After the command succeeds, adds these events to those of its effects, in Redis's order.
    pub fn complete(self, ctx: &WriteCtx<'_>, events: &mut Vec<Event>) {
        // Effects come partition by partition, and a rename sets the new key before it removes the old one.
        events.sort_by_key(|event| {
            !matches!(event.name, "expired" | "rename_from" | "move_from" | "srem" | "lpush" | "rpush")
        });
        for (key, _) in self.consumers.iter().filter(|(key, len)| consumers_len(ctx, key) > *len) {
            events.push(Event::new(ctx.db, key, "xgroup-createconsumer", Events::STREAM));
        }
        if let Some(last_fields) = self.last_fields {
            name_deleted_fields(&last_fields, events);
        }
        if let Some(types) = self.types {
            *events = with_key_events(events, &types, ctx);
        }
        if let Some(class) = self.silenced {
            events.retain(|event| event.class != class);
        }
    }
}

fn type_of(ctx: &WriteCtx<'_>, db: u8, key: &[u8]) -> Option<&'static str> {
    ctx.peek_in(db, key).map(|entry| entry.type_name())
}

/// Adds `new`, `overwritten` and `type_changed`.
fn with_key_events(events: &[Event], types: &Types<'_>, ctx: &WriteCtx<'_>) -> Vec<Event> {
    let mut all = Vec::new();
    let mut written = BTreeSet::new();
    for event in events {
        let key = (event.db, &event.key[..]);
        let named = |name, class| Event::new(event.db, &event.key, name, class);
        // These remove the existing value before they set the key.
        let replaces = matches!(event.name, "rename_to" | "copy_to" | "restore");
        let is_first = !matches!(event.name, "expired" | "del" | "expire") && written.insert(key);
        let former = if is_first { types.get(&key).copied() } else { type_of(ctx, event.db, &event.key) };
        // The `expire` that MSETEX emits before `set` follows the events added here.
        let expire = all.pop_if(|last: &mut Event| (last.name, event.name) == ("expire", "set"));
        // A string whose expiry time has passed is gone at once, so setting it again creates it again.
        let is_set = event.name == "set";
        if is_first && replaces || (is_first || is_set) && former.is_none() {
            all.push(named("new", Events::NEW));
        }
        let start = all.len();
        if former.is_some() && (replaces || is_set || event.name.ends_with("store")) {
            all.push(named("overwritten", Events::OVERWRITTEN));
            if former != is_set.then_some("string").or_else(|| type_of(ctx, event.db, &event.key)) {
                all.push(named("type_changed", Events::TYPE_CHANGED));
            }
        }
        all.extend(expire);
        all.insert(if replaces { start } else { all.len() }, event.clone());
    }
    all
}

/// The arguments that are fields of the hash, if they may be all that it has.
fn last_fields<'a>(ctx: &WriteCtx<'_>, key: &[u8], args: Args<'a>) -> Vec<&'a [u8]> {
    match ctx.peek(key).map(|entry| entry.value()) {
        Some(ValueRef::Hash(hash)) if hash.len() < args.len() => {
            distinct(args.tail(2).iter().copied().filter(|arg| hash.get(arg).is_some())).to_vec()
        }
        _ => Vec::new(),
    }
}

/// Completes `hdel`. After `hset` it has that event's fields, repeats included. The effect that removes a
/// whole hash names no fields: they are those that it had.
fn name_deleted_fields(last_fields: &[&[u8]], events: &mut [Event]) {
    let Some(at) = events.iter().position(|event| event.name == "hdel") else { return };
    if let Some(set) = events.iter().find(|event| event.name == "hset") {
        events[at].fields = set.fields.clone();
    } else if events[at].fields.is_empty() {
        events[at].fields = last_fields.iter().map(|field| field.to_vec()).collect();
    }
}

/// Consumers in all groups of a stream.
fn consumers_len(ctx: &WriteCtx<'_>, key: &[u8]) -> usize {
    match ctx.peek(key).map(|entry| entry.value()) {
        Some(ValueRef::Stream(stream)) => stream.groups().map(|(_, group)| group.consumers_len()).sum(),
        _ => 0,
    }
}
