//! What a command's row says about its keyspace events.

use crate::cross_shard::ListEnds;
use crate::{Args, WriteCtx};
use effect::Effect;

/// The keyspace events of a command. Most rows keep the default, one event named after the command.
#[derive(Clone, Copy, Debug)]
pub struct EventRule {
    pub(crate) name: Name,
    /// It neither removes a key nor changes a TTL, except by the options of `sets_ttl`. So it has no generic event.
    pub(crate) only_adds: bool,
    /// It takes elements, so its own event comes before `del` when it takes the last.
    pub(crate) precedes_del: bool,
    /// Its own event stands for `del` when it removes the key.
    pub(crate) replaces_del: bool,
    /// A key that it sets twice in a row gets two events.
    pub(crate) repeats: bool,
    /// `expire` follows its event if it has set a TTL with the string.
    pub(crate) sets_ttl: bool,
    /// Its event for a key comes after the `expire` of the next effect.
    pub(crate) follows_expire: bool,
    /// A change of attributes is its event, and not part of setting a value.
    pub(crate) changes_tags: bool,
    /// It may create a stream consumer.
    pub(crate) adds_consumer: bool,
    /// Whether a call that is about to run has no event of its own, even if it has effects.
    pub(crate) is_silent: fn(&WriteCtx<'_>, Args<'_>) -> bool,
    /// The event when it writes a consumer group's position.
    pub(crate) on_put_group: Option<&'static str>,
    /// The event when it deletes stream entries by id.
    pub(crate) on_delete_entries: &'static str,
    /// The event when it writes a stream's ids and counts.
    pub(crate) on_set_id: Option<&'static str>,
}

/// Where the name of an event comes from.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Name {
    Own,
    Silent,
    Fixed(&'static str),
    Computed(fn(Args<'_>, &Effect<'_>) -> &'static str),
    PerEffect(fn(Args<'_>, &Effect<'_>) -> Option<&'static str>),
    /// The events of the key that is removed, and of the key that is set.
    KeyMove(&'static str, &'static str),
    ListMove(ListEnds),
}

impl EventRule {
    /// The event has the command's name.
    pub(crate) const OWN: EventRule = EventRule {
        name: Name::Own,
        only_adds: false,
        precedes_del: false,
        replaces_del: false,
        repeats: false,
        sets_ttl: false,
        follows_expire: false,
        changes_tags: false,
        adds_consumer: false,
        is_silent: |_, _| false,
        on_put_group: None,
        on_delete_entries: "xdel",
        on_set_id: Some("xsetid"),
    };
    /// Like `OWN`, for a command that only creates a value or changes it in place.
    pub(crate) const ADDS: EventRule = EventRule { only_adds: true, ..EventRule::OWN };
    /// Like `OWN`, for a command that takes elements.
    pub(crate) const TAKES: EventRule = EventRule { precedes_del: true, ..EventRule::OWN };
    /// The command has no event of its own.
    pub(crate) const SILENT: EventRule = EventRule { name: Name::Silent, ..EventRule::OWN };

    /// The events of the source and the destination of a whole value.
    pub(crate) const fn key_move(from: &'static str, to: &'static str) -> EventRule {
        EventRule { name: Name::KeyMove(from, to), replaces_del: true, ..EventRule::OWN }
    }

    /// A pop at one end and a push at another.
    pub(crate) const fn list_move(ends: ListEnds) -> EventRule {
        EventRule { name: Name::ListMove(ends), ..EventRule::TAKES }
    }

    /// This rule with another name for the event.
    pub(crate) const fn named(self, name: &'static str) -> EventRule {
        EventRule { name: Name::Fixed(name), ..self }
    }

    /// This rule with an event for each effect that `name` gives one.
    pub(crate) const fn per_effect(
        self,
        name: fn(Args<'_>, &Effect<'_>) -> Option<&'static str>,
    ) -> EventRule {
        EventRule { name: Name::PerEffect(name), repeats: true, ..self }
    }

    /// This rule with a name that depends on the arguments or on the effect.
    pub(crate) const fn computed(self, name: fn(Args<'_>, &Effect<'_>) -> &'static str) -> EventRule {
        EventRule { name: Name::Computed(name), ..self }
    }
}

/// Whether an effect adds elements.
pub(crate) fn adds(effect: &Effect<'_>) -> bool {
    match effect {
        Effect::SpliceList { elements, .. } => !elements.is_empty(),
        Effect::PutElements { .. } => true,
        _ => false,
    }
}

/// The event of a push to, or a pop from, one end of a list.
pub(crate) fn list_event(adds: bool, is_left: bool) -> &'static str {
    match (adds, is_left) {
        (true, true) => "lpush",
        (true, false) => "rpush",
        (false, true) => "lpop",
        (false, false) => "rpop",
    }
}
