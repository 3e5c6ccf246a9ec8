//! Keyspace events: what a command has done to a key, by the names that Redis has for it.
//!
//! Events are derived from the command and its effects; handlers know nothing of them. Each changed key gets
//! the event in the row ([`EventRule`]), then `del` if that removed the key. Some events have their own names
//! whatever the command: setting a TTL, expiry, eviction, new keys.

mod audience;
mod before;
mod fields;
mod rule;

pub use audience::{Audience, Audiences};
pub use before::Before;
pub use rule::EventRule;
pub(crate) use rule::{adds, list_event};

use crate::table::ListEnds;
use crate::{Args, Command};
use effect::{Cause, Effect, StreamChange};
use rule::Name;

/// Which events are published, as bits (`notify-keyspace-events`).
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Events(u32);

/// One letter of the directive for each bit, in the order in which Redis writes them.
const LETTERS: &[(u8, u32)] = &[
    (b'g', Events::GENERIC),
    (b'$', Events::STRING),
    (b'l', Events::LIST),
    (b's', Events::SET),
    (b'h', Events::HASH),
    (b'z', Events::SORTED_SET),
    (b'x', Events::EXPIRED),
    (b'e', Events::EVICTED),
    (b't', Events::STREAM),
    (b'd', Events::MODULE),
];
const REST: &[(u8, u32)] = &[
    (b'K', Events::KEYSPACE),
    (b'E', Events::KEYEVENT),
    (b'm', Events::KEY_MISS),
    (b'n', Events::NEW),
    (b'o', Events::OVERWRITTEN),
    (b'c', Events::TYPE_CHANGED),
    (b'S', Events::SUBKEYSPACE),
    (b'T', Events::SUBKEYEVENT),
    (b'I', Events::SUBKEYSPACE_ITEM),
    (b'V', Events::SUBKEYSPACE_EVENT),
];

impl Events {
    const KEYSPACE: u32 = 1;
    const KEYEVENT: u32 = 1 << 1;
    pub(crate) const GENERIC: u32 = 1 << 2;
    pub(crate) const STRING: u32 = 1 << 3;
    pub(crate) const LIST: u32 = 1 << 4;
    pub(crate) const SET: u32 = 1 << 5;
    pub(crate) const HASH: u32 = 1 << 6;
    pub(crate) const SORTED_SET: u32 = 1 << 7;
    const EXPIRED: u32 = 1 << 8;
    const EVICTED: u32 = 1 << 9;
    pub(crate) const STREAM: u32 = 1 << 10;
    pub(crate) const MODULE: u32 = 1 << 11;
    const KEY_MISS: u32 = 1 << 12;
    const NEW: u32 = 1 << 13;
    const OVERWRITTEN: u32 = 1 << 14;
    const TYPE_CHANGED: u32 = 1 << 15;
    const SUBKEYSPACE: u32 = 1 << 16;
    const SUBKEYEVENT: u32 = 1 << 17;
    const SUBKEYSPACE_ITEM: u32 = 1 << 18;
    const SUBKEYSPACE_EVENT: u32 = 1 << 19;
    /// The channels that name the fields of a hash.
    const FIELD_CHANNELS: u32 =
        Events::SUBKEYSPACE | Events::SUBKEYEVENT | Events::SUBKEYSPACE_ITEM | Events::SUBKEYSPACE_EVENT;
    /// The bits that choose channels. All others choose events.
    const CHANNELS: u32 = Events::KEYSPACE | Events::KEYEVENT | Events::FIELD_CHANNELS;
    /// The letter `A`.
    const ALL: u32 = Events::GENERIC
        | Events::STRING
        | Events::LIST
        | Events::SET
        | Events::HASH
        | Events::SORTED_SET
        | Events::EXPIRED
        | Events::EVICTED
        | Events::STREAM
        | Events::MODULE;

    /// No events.
    pub const NONE: Events = Events(0);

    /// The events that the letters of the directive name; `None` if there is another letter.
    pub fn parse(letters: &str) -> Option<Events> {
        letters.bytes().try_fold(Events::NONE, |events, letter| {
            let bit = match letter {
                b'A' => Events::ALL,
                // Arrays do not exist here, so they have no events.
                b'a' => 0,
                _ => LETTERS.iter().chain(REST).find(|(other, _)| *other == letter)?.1,
            };
            Some(Events(events.0 | bit))
        })
    }

    /// The letters as CONFIG GET answers them.
    pub fn letters(self) -> String {
        let mut letters = String::new();
        if self.0 & Events::ALL == Events::ALL {
            letters.push('A');
        } else {
            letters.extend(
                LETTERS.iter().filter(|(_, bit)| self.0 & bit != 0).map(|(letter, _)| char::from(*letter)),
            );
        }
        letters
            .extend(REST.iter().filter(|(_, bit)| self.0 & bit != 0).map(|(letter, _)| char::from(*letter)));
        letters
    }

    /// Whether anything is published: some events, on some channels.
    pub fn is_on(self) -> bool {
        self.0 & Events::CHANNELS != 0 && self.0 & !Events::CHANNELS != 0
    }

    /// Whether key-miss events are enabled.
    pub fn tells_misses(self) -> bool {
        self.0 & Events::KEY_MISS != 0
    }

    /// Whether any events besides expiry and eviction are published.
    pub fn tells_commands(self) -> bool {
        Events(self.0 & !(Events::EXPIRED | Events::EVICTED)).is_on()
    }

    /// Whether this call of a write may raise one of them, in a store without a default TTL. The removal of a key that was
    /// dead already does not count.
    pub fn may_tell(self, command: &Command, args: Args<'_>) -> bool {
        let of_keys = Events::NEW | Events::OVERWRITTEN | Events::TYPE_CHANGED | Events::KEY_MISS;
        let has_options = command.event.sets_ttl && args.len() > 3;
        let generic = if command.event.only_adds && !has_options { 0 } else { Events::ALL };
        self.tells_commands() && self.has_any(command.group.event_class().unwrap_or(0) | of_keys | generic)
    }

    fn has_any(self, bits: u32) -> bool {
        self.0 & bits != 0
    }

    /// As a number, to be kept in an atomic.
    pub fn bits(self) -> u32 {
        self.0
    }

    /// The events with this number.
    pub fn from_bits(bits: u32) -> Events {
        Events(bits)
    }
}

/// Something that has happened to a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Event {
    /// Its database.
    pub db: u8,
    /// The key.
    pub key: Vec<u8>,
    /// What happened.
    pub name: &'static str,
    /// What both events of a rename have in common, if they may be published apart.
    pub rename_id: Option<u64>,
    class: u32,
    /// The fields of a hash to which it happened.
    fields: Vec<Vec<u8>>,
}

impl Event {
    fn new(db: u8, key: &[u8], name: &'static str, class: u32) -> Event {
        Event { db, key: key.to_vec(), name, rename_id: None, class, fields: Vec::new() }
    }

    /// Publishes nothing, but is ordered as a `rename_from`: it lets [`Event::wait`] with this id pass.
    pub fn signal(db: u8, key: &[u8], id: u64) -> Event {
        Event { rename_id: Some(id), ..Event::new(db, key, "rename_from", 0) }
    }

    /// Publishes nothing, but is ordered as a `rename_to`: the key's later events wait for that signal.
    pub fn wait(db: u8, key: &[u8], id: u64) -> Event {
        Event { rename_id: Some(id), ..Event::new(db, key, "rename_to", 0) }
    }

    /// A key expired.
    pub fn expired(db: u8, key: &[u8]) -> Event {
        Event::new(db, key, "expired", Events::EXPIRED)
    }

    /// Fields of a hash expired; with `is_all`, none is left and the key is deleted too.
    pub fn fields_expired(db: u8, key: &[u8], fields: &[Vec<u8>], is_all: bool, out: &mut Vec<Event>) {
        out.push(Event { fields: fields.to_vec(), ..Event::new(db, key, "hexpired", Events::HASH) });
        if is_all {
            out.push(Event::new(db, key, "del", Events::GENERIC));
        }
    }

    /// A key was removed because of an invalidation, or at the end of its stale window.
    pub fn invalidated(db: u8, key: &[u8]) -> Event {
        Event::new(db, key, "del", Events::GENERIC)
    }

    /// A key was evicted.
    pub fn evicted(db: u8, key: &[u8]) -> Event {
        Event::new(db, key, "evicted", Events::EVICTED)
    }

    /// A read has not found a key.
    pub fn missed(db: u8, key: &[u8]) -> Event {
        Event::new(db, key, "keymiss", Events::KEY_MISS)
    }

    /// Whether it is the first event of a rename.
    pub fn is_rename_from(&self) -> bool {
        self.name == "rename_from"
    }

    /// Whether it is the second.
    pub fn is_rename_to(&self) -> bool {
        self.name == "rename_to"
    }

    /// Whether its class is one of these.
    pub fn is_among(&self, events: Events) -> bool {
        events.has_any(self.class)
    }

    /// Visits the messages that are published for it, as channel and message.
    pub fn messages(&self, events: Events, visit: &mut dyn FnMut(&[u8], &[u8])) {
        if !self.is_among(events) {
            return;
        }
        if events.0 & Events::KEYSPACE != 0 {
            let channel = [format!("__keyspace@{}__:", self.db).as_bytes(), &self.key].concat();
            visit(&channel, self.name.as_bytes());
        }
        if events.0 & Events::KEYEVENT != 0 {
            visit(format!("__keyevent@{}__:{}", self.db, self.name).as_bytes(), &self.key);
        }
        fields::messages(self, events, visit);
    }
}

/// The database whose events are published on this channel, if it is a channel of events.
pub fn database_of_channel(channel: &[u8]) -> Option<u8> {
    const KINDS: [&[u8]; 6] = [
        b"keyspace@",
        b"keyevent@",
        b"subkeyspace@",
        b"subkeyevent@",
        b"subkeyspaceitem@",
        b"subkeyspaceevent@",
    ];
    let name = channel.strip_prefix(b"__")?;
    let rest = KINDS.iter().find_map(|kind| name.strip_prefix(*kind))?;
    let (number, rest) = rest.split_at(rest.iter().position(|byte| !byte.is_ascii_digit())?);
    u8::try_from(protocol::parse_i64(number)?).ok().filter(|_| rest.starts_with(b"__:"))
}

/// The events of a command that has had these effects, encoded.
pub fn events_of(command: &Command, args: Args<'_>, effects: &[u8], out: &mut Vec<Event>) {
    derive(command, args, effects, false, out);
}

/// As [`events_of`]; `with_fields` also copies the names of the fields that changed.
fn derive(command: &Command, args: Args<'_>, effects: &[u8], with_fields: bool, out: &mut Vec<Event>) {
    let mut last: Option<(u8, &[u8])> = None;
    for effect in effect::decode(effects).flatten() {
        let (db, Some(key)) = (effect.db(), effect.key()) else { continue };
        let is_first = last.replace((db, key)) != Some((db, key));
        let mut push = |name, class| {
            let has_fields = with_fields && class == Events::HASH;
            let fields = if has_fields { fields::changed_by(&effect) } else { Vec::new() };
            out.push(Event { fields, ..Event::new(db, key, name, class) });
        };
        match effect {
            // However it is done, an element that moves within one list is pushed and popped.
            Effect::SpliceList { .. }
                if let Name::ListMove(ends) = command.event.name
                    && args.at(1) == args.at(2) =>
            {
                if is_first {
                    push(name_by_end(ends, args, true), Events::LIST);
                    push(name_by_end(ends, args, false), Events::LIST);
                }
            }
            Effect::Remove { cause: Cause::Expired, .. } => {
                push("expired", Events::EXPIRED);
                last = None;
            }
            Effect::Remove { cause: Cause::Invalidated, .. } => {
                push("del", Events::GENERIC);
                last = None;
            }
            Effect::SetAttributes { .. } if !command.event.changes_tags => {}
            Effect::Remove { cause: Cause::Evicted, .. } => push("evicted", Events::EVICTED),
            Effect::Remove { .. } => match name_of(command, args, &effect) {
                Some((name, class)) if command.event.precedes_del => {
                    if is_first || command.event.repeats {
                        push(name, class);
                    }
                    push("del", Events::GENERIC);
                }
                Some((name, class)) if command.event.replaces_del => push(name, class),
                _ => push("del", Events::GENERIC),
            },
            Effect::ExpireAt { at: None, .. } => push("persist", Events::GENERIC),
            Effect::ExpireAt { .. } => {
                push("expire", Events::GENERIC);
                if command.event.follows_expire
                    && let [.., own, expire] = &mut out[..]
                {
                    std::mem::swap(own, expire);
                }
            }
            Effect::ChangeStream { change, .. } => {
                if let Some(name) = name_of_change(command, &change) {
                    push(name, Events::STREAM);
                }
            }
            _ => {
                if let Some((name, class)) = name_of(command, args, &effect)
                    && (is_first || command.event.repeats)
                {
                    push(name, class);
                    if sets_deadline(command, args, &effect) {
                        push("expire", Events::GENERIC);
                    }
                }
            }
        }
    }
}

/// Whether SET or a variant set a TTL, rather than kept one.
fn sets_deadline(command: &Command, args: Args<'_>, effect: &Effect<'_>) -> bool {
    let kept = || crate::string::set::has_keepttl(args);
    command.event.sets_ttl && matches!(effect, Effect::SetString { expire_at: Some(_), .. }) && !kept()
}

/// Name and class of the event of a command, for the key of this effect.
fn name_of(command: &Command, args: Args<'_>, effect: &Effect<'_>) -> Option<(&'static str, u32)> {
    let name = match command.event.name {
        Name::Own => command.name,
        Name::Silent => return None,
        Name::Fixed(name) => name,
        Name::Computed(name) => name(args, effect),
        Name::PerEffect(name) => name(args, effect)?,
        Name::KeyMove(from, _) if matches!(effect, Effect::Remove { .. }) => from,
        Name::KeyMove(_, to) => to,
        Name::ListMove(ends) => name_by_end(ends, args, adds(effect)),
    };
    Some((name, command.group.event_class()?))
}

/// The event of the push (`adds`) or of the pop that moves an element between lists.
fn name_by_end(ends: ListEnds, args: Args<'_>, adds: bool) -> &'static str {
    match ends {
        ListEnds::InArguments => list_event(adds, args.is(if adds { 4 } else { 3 }, "LEFT")),
        ListEnds::RightToLeft => list_event(adds, adds),
    }
}

/// The event for a stream change. The change does not show whether a consumer is new: see [`Before`].
fn name_of_change(command: &Command, change: &StreamChange<'_>) -> Option<&'static str> {
    Some(match change {
        StreamChange::Append { .. } => "xadd",
        StreamChange::Delete { .. } => command.event.on_delete_entries,
        StreamChange::Trim { .. } => "xtrim",
        StreamChange::SetId { .. } => command.event.on_set_id?,
        StreamChange::PutGroup { .. } => command.event.on_put_group?,
        StreamChange::RemoveGroup { .. } => "xgroup-destroy",
        StreamChange::RemoveConsumer { .. } => "xgroup-delconsumer",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_are_those_of_redis() {
        for (letters, canonical) in [
            ("", ""),
            ("KEA", "AKE"),
            ("Ex", "xE"),
            ("gxE", "gxE"),
            ("Kg$lshzxetd", "AK"),
            ("mnK", "Kmn"),
            ("VITScoa", "ocSTIV"),
        ] {
            assert_eq!(Events::parse(letters).map(Events::letters).as_deref(), Some(canonical), "{letters}");
        }
        assert_eq!(Events::parse("KEq"), None);
        let is_on = |letters| Events::parse(letters).is_some_and(Events::is_on);
        assert!(is_on("Ex") && is_on("KA") && !is_on("K") && !is_on("gx") && !is_on(""));
        assert!(is_on("Sh") && is_on("Ko") && !is_on("STIV"));
    }

    /// As in Redis's t_stream.c: a trim by XADD has its own event, and a delivery has none.
    #[test]
    fn changes_of_streams_have_their_events() {
        let check = |name: &str, changes: &[StreamChange<'_>], expected: &[&str]| {
            let (mut record, mut events) = (effect::RecordBuilder::new(), Vec::new());
            for change in changes {
                record.push(&Effect::ChangeStream { db: 0, key: b"k", change: *change });
            }
            let command = crate::table::lookup(name.as_bytes()).expect("a command");
            events_of(command, Args::new(&[name.as_bytes()]), record.bytes(), &mut events);
            assert_eq!(events.iter().map(|event| event.name).collect::<Vec<_>>(), expected, "{name}");
            assert!(events.iter().all(|event| event.class == Events::STREAM));
        };
        let (group, last) = (&b"g"[..], effect::StreamId::MAX);
        let append = StreamChange::Append { id: last, fields: effect::Elements::words(&[b"f", b"v"]) };
        let put = StreamChange::PutGroup { group, last, read: None };
        let seen = stdx::Wall(1);
        let consumer = StreamChange::PutConsumer { group, consumer: b"c", seen, active: None };
        check("xadd", &[append, StreamChange::Trim { through: last }], &["xadd", "xtrim"]);
        check("xgroup|create", &[put], &["xgroup-create"]);
        check("xreadgroup", &[put, consumer], &[]);
        let ids = [last];
        let delete = StreamChange::Delete { ids: effect::Items::new(&ids) };
        check("xackdel", &[delete], &["xdel"]);
        check("xtrim", &[delete, StreamChange::SetId { last, added: 1, deleted: last }], &["xtrim"]);
        check("xadd", &[append, delete], &["xadd", "xtrim"]);
    }

    #[test]
    fn commands_with_a_ttl_option_have_an_event_for_each_change() {
        let check = |line: &str, effects: &[Effect<'_>], expected: &[&str]| {
            let (mut record, mut events) = (effect::RecordBuilder::new(), Vec::new());
            for effect in effects {
                record.push(effect);
            }
            let argv: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let command = crate::table::lookup(argv[0]).expect("a command");
            events_of(command, Args::new(&argv), record.bytes(), &mut events);
            assert_eq!(events.iter().map(|event| event.name).collect::<Vec<_>>(), expected, "{line}");
        };
        let (db, key, at) = (0, &b"k"[..], Some(stdx::Wall(1)));
        let fields = effect::Elements::words(&[b"f", b"v"]);
        let put = Effect::PutElements { db, key, kind: effect::Kind::Hash, elements: fields };
        let expire = |at| Effect::ExpireFields { db, key, at, fields };
        let remove = Effect::Remove { db, key, cause: Cause::Deleted };
        check("hsetex k ex 1 fields 1 f keepttl", &[put, expire(at)], &["hset", "hexpire"]);
        check("hsetex k fields 1 f v keepttl", &[put, expire(at)], &["hset"]);
        check("hsetex k ex 0 fields 1 f v", &[put, remove], &["hset", "hdel", "del"]);
        check("hgetex k persist fields 1 f", &[expire(None)], &["hpersist"]);
        check("hgetdel k fields 1 f", &[remove], &["hdel", "del"]);
        let set = Effect::SetString { db, key, value: b"1", expire_at: at };
        check("increx k ex 1 enx", &[set], &["incrby"]);
        let both = [set, Effect::ExpireAt { db, key, at }];
        check("msetex 2 k 1 k 1 ex 1", &both.repeat(2), &["expire", "set", "expire", "set"]);
        check(
            "increx k byfloat 1 ex 1",
            &[set, Effect::ExpireAt { db, key, at }],
            &["incrbyfloat", "expire"],
        );
    }

    #[test]
    fn every_channel_of_an_event_names_its_database() {
        let (mut events, mut databases) = (Vec::new(), Vec::new());
        Event::fields_expired(200, b"k", &[b"f".to_vec()], false, &mut events);
        let all = Events::parse("AKESTIV").expect("letters");
        events[0].messages(all, &mut |channel, _| databases.push(database_of_channel(channel)));
        assert_eq!(databases, [Some(200); 6]);
        for channel in ["news", "__keyspace@", "__keyspace@1", "__keyspace@1:k", "__keyspace@256__:k"] {
            assert_eq!(database_of_channel(channel.as_bytes()), None, "{channel}");
        }
    }

    #[test]
    fn messages_go_to_the_key_and_to_the_event() {
        let event = Event::expired(3, b"k");
        let said = |letters| {
            let mut said = Vec::new();
            event.messages(Events::parse(letters).expect("letters"), &mut |channel, message| {
                said.push((String::from_utf8_lossy(channel).into_owned(), message.to_vec()));
            });
            said
        };
        assert_eq!(
            said("KEx"),
            [
                ("__keyspace@3__:k".to_owned(), b"expired".to_vec()),
                ("__keyevent@3__:expired".to_owned(), b"k".to_vec())
            ]
        );
        assert!(said("KEg").is_empty());
    }
}
