//! Which events the subscribers can hear. Raising the others would only cost time.

use super::Events;
use crate::session::ChannelKind;

/// What the channels of all keyspace events begin with.
const CHANNEL_PREFIXES: [&[u8]; 2] = [b"__key", b"__subkey"];

/// The events that subscribers can hear. Each includes the one before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Audience {
    /// None.
    Nobody,
    /// `expired` and `evicted`, which leave writes their shortcuts.
    Removals,
    /// Perhaps any.
    All,
}

impl Audience {
    /// That of one subscription.
    pub fn of(kind: ChannelKind, name: &[u8]) -> Audience {
        let literal = name.split(|byte| b"*?[\\".contains(byte)).next().unwrap_or_default();
        let may_match = |prefix: &&[u8]| match kind {
            ChannelKind::Channel => name.starts_with(prefix),
            ChannelKind::Pattern => literal.starts_with(prefix) || prefix.starts_with(literal),
            ChannelKind::Shard => false,
        };
        // In a class that is never closed, the last characters of a pattern are alternatives.
        let is_removal =
            (name.ends_with(b":expired") || name.ends_with(b":evicted")) && !name.contains(&b'[');
        match CHANNEL_PREFIXES.iter().any(may_match) {
            true if is_removal && name.starts_with(b"__keyevent@") => Audience::Removals,
            true => Audience::All,
            false => Audience::Nobody,
        }
    }

    /// Those of these events that it can hear.
    pub fn among(self, events: Events) -> Events {
        match self {
            Audience::Nobody => Events::NONE,
            Audience::Removals => Events(events.0 & (Events::CHANNELS | Events::EXPIRED | Events::EVICTED)),
            Audience::All => events,
        }
    }
}

/// Counts subscriptions by what they can hear.
#[derive(Default, Debug)]
pub struct Audiences([u64; 3]);

impl Audiences {
    /// Counts one that has begun or ended.
    pub fn count(&mut self, kind: ChannelKind, name: &[u8], has_begun: bool) {
        let count = &mut self.0[Audience::of(kind, name) as usize];
        *count = if has_begun { *count + 1 } else { *count - 1 };
    }

    /// What all of them can hear together.
    pub fn widest(&self) -> Audience {
        let mut some = [Audience::All, Audience::Removals].into_iter();
        some.find(|audience| self.0[*audience as usize] > 0).unwrap_or(Audience::Nobody)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subscription_hears_all_that_it_may_match() {
        use Audience::{All, Nobody, Removals};
        use ChannelKind::{Channel, Pattern, Shard};
        for (kind, name, expected) in [
            (Channel, "news", Nobody),
            (Channel, "*", Nobody),
            (Channel, "__keyevent@0__:expired", Removals),
            (Channel, "__keyevent@0__:hexpired", All),
            (Channel, "__keyspace@0__:a:expired", All),
            (Channel, "__subkeyevent@0__:hset", All),
            (Pattern, "news.*", Nobody),
            (Pattern, "*", All),
            (Pattern, "_?key*", All),
            (Pattern, "__key*:evicted", All),
            (Pattern, "__keyevent@*__:evicted", Removals),
            (Pattern, "__keyevent@*[:expired", All),
            (Shard, "__keyevent@0__:set", Nobody),
        ] {
            assert_eq!(Audience::of(kind, name.as_bytes()), expected, "{name}");
        }
    }
}
