//! A workload derived from the command table: every multi-key command races against single-key commands.
//!
//! Nothing here lists multi-key commands. A row's key specifications say whether it is one, its syntax gives
//! its arguments ([`arguments`]), and its group the type of its keys. A key group focuses on one such
//! command, mixed with others of its type and with single-key writes and reads, sent alone, in `MULTI` or in
//! a script. The history must be linearizable ([`search`]) with respect to one sequential store ([`model`]).
//!
//! Replies must not depend on randomness or time, so each type has a fixed set of single-key commands.

mod arguments;
pub(crate) mod model;
mod search;

pub(crate) use search::{STEPS_MAX, check};

use crate::operation::{Form, line};
use crate::{CommandLine, Operation, pick};
use arguments::Arguments;
use commands::table::{Find, Group, KeyFlags, KeySpec};
use commands::{Command, Run};
use std::sync::LazyLock;
use stdx::Random;

/// Most operations on one key group, and most writes in doubt among them: each multiplies the search.
pub(crate) const OPERATIONS_MAX: usize = 24;
pub(crate) const IN_DOUBT_MAX: usize = 6;
/// Members of sets, and elements of lists that are sorted, are the numbers from 1 to this.
const MEMBERS: u64 = 4;
/// Further share of groups that focus on a blocking pop, which has a protocol of its own.
const POP_SHARE: f64 = 0.1;
/// Has several keys, but HyperCache always refuses it: the cluster moves keys by itself.
const ALWAYS_REFUSED: &str = "migrate";

/// One type's single-key commands. `$key` is a key, `$unique` a new number and `$member` a small one.
struct KeyType {
    group: Group,
    /// All of them together give a key content.
    adds: &'static [&'static str],
    removes: &'static [&'static str],
    /// All of them together show all of a key.
    reads: &'static [&'static str],
}

const ZRANGE: &str = "ZRANGE $key 0 -1 WITHSCORES";
const LRANGE: &str = "LRANGE $key 0 -1";
/// The first three can be sorted.
const TYPES: &[KeyType] = &[
    KeyType { group: Group::List, adds: &["RPUSH $key $unique"], removes: &["LPOP $key"], reads: &[LRANGE] },
    KeyType {
        group: Group::Set,
        adds: &["SADD $key $member $member"],
        removes: &["SREM $key $member"],
        reads: &["SMEMBERS $key"],
    },
    KeyType {
        group: Group::SortedSet,
        adds: &["ZADD $key $unique $member", "ZINCRBY $key $unique $member"],
        removes: &["ZREM $key $member", "ZPOPMIN $key"],
        reads: &[ZRANGE],
    },
    KeyType {
        group: Group::String,
        adds: &["SET $key $unique", "APPEND $key $member"],
        removes: &["GETDEL $key"],
        reads: &["GET $key"],
    },
    KeyType {
        group: Group::Hash,
        adds: &["HSET $key $member $unique"],
        removes: &["HDEL $key $member"],
        reads: &["HMGET $key 1 2 3 4"],
    },
    KeyType {
        group: Group::Bitmap,
        adds: &["SETBIT $key $unique 1"],
        removes: &["SETBIT $key $member 0"],
        reads: &["GET $key"],
    },
    KeyType {
        group: Group::HyperLogLog,
        adds: &["PFADD $key $unique"],
        removes: &["DEL $key"],
        reads: &["PFCOUNT $key"],
    },
    KeyType {
        group: Group::Geo,
        adds: &["GEOADD $key 10.$unique 50.$member $member", "GEOADD $key 10.$member 50.$unique $member"],
        removes: &["ZREM $key $member"],
        reads: &[ZRANGE],
    },
    KeyType {
        group: Group::Stream,
        adds: &["XADD $key $unique-1 field $member", "XGROUP CREATE $key group 0 MKSTREAM"],
        removes: &["XTRIM $key MAXLEN 1"],
        reads: &["XRANGE $key - +", "XPENDING $key group"],
    },
    KeyType {
        group: Group::Json,
        adds: &[r#"JSON.MERGE $key $ {"a":$unique,"list":[$member]}"#, "JSON.ARRAPPEND $key $.list $unique"],
        removes: &["JSON.DEL $key $.a", "JSON.ARRPOP $key $.list 0"],
        reads: &["JSON.GET $key"],
    },
];

/// The multi-key commands that work on data. The others (`WATCH`, scripts, functions) only wrap these.
static DATA_COMMANDS: LazyLock<Vec<&'static Command>> = LazyLock::new(|| {
    let is_on_data = |command: &&Command| {
        matches!(command.run, Run::Read(_) | Run::Write(_) | Run::Fanout { .. } | Run::Blocking(_))
    };
    multi_key_commands().filter(is_on_data).collect()
});

static BLOCKING_POPS: LazyLock<Vec<&'static Command>> = LazyLock::new(|| {
    let pops = |command: &&Command| matches!(command.run, Run::Blocking(it) if it.takes.is_some() && it.on_some.is_some());
    multi_key_commands().filter(pops).collect()
});

/// Every row of the command table that can have more than one key.
pub fn multi_key_commands() -> impl Iterator<Item = &'static Command> {
    let is_one_key =
        |spec: &KeySpec| matches!(spec.find, Find::Range { last, .. } if last == spec.first as i32);
    commands::table::all().iter().filter(move |command| {
        let specs = command.keys.specs().iter().filter(|spec| !spec.flags.has(KeyFlags::NOT_KEY));
        command.name != ALWAYS_REFUSED && (specs.clone().count() > 1 || !specs.clone().all(is_one_key))
    })
}

/// What one key group is about.
pub(crate) struct Generic {
    /// The command that is sent most often.
    focus: &'static Command,
    key_type: &'static KeyType,
    /// The multi-key commands for keys of this type.
    related: Vec<&'static Command>,
    /// With a member appended, the name of a string that `SORT` finds through `BY` and `GET`.
    weight_prefix: String,
}

impl Generic {
    pub(crate) fn new(name: &str, random: &mut Random) -> Generic {
        let commands = if random.chance(POP_SHARE) { &*BLOCKING_POPS } else { &*DATA_COMMANDS };
        let focus = *pick(random, commands);
        let candidates = if focus.derives_keys() { &TYPES[..3] } else { TYPES };
        let own_type = candidates.iter().find(|key_type| key_type.group == focus.group);
        let key_type = own_type.unwrap_or_else(|| pick(random, candidates));
        let is_related = |command: &&Command| {
            [key_type.group, Group::Generic].contains(&command.group)
                && (focus.derives_keys() || !command.derives_keys())
        };
        let related = DATA_COMMANDS.iter().copied().filter(is_related).collect();
        Generic { focus, key_type, related, weight_prefix: format!("{name}:weight") }
    }

    /// The first operation: most keys get content.
    pub(crate) fn fill(&self, keys: &[String], written: &mut u64, random: &mut Random) -> Operation {
        let mut commands = Vec::new();
        for key in &keys[..keys.len() - random.below(2) as usize] {
            commands.extend(self.key_type.adds.iter().map(|add| self.expand(add, key, written, random)));
        }
        Operation::atomic(random, commands)
    }

    pub(crate) fn generate(&self, keys: &[String], written: &mut u64, random: &mut Random) -> Operation {
        let kind = random.below(10);
        let count = if kind < 7 { 1 } else { 1 + random.below(3) };
        let commands: Vec<CommandLine> = (0..count).map(|_| self.command(keys, written, random)).collect();
        match kind {
            0..7 => Operation::new(Form::Plain, commands),
            7 | 8 => Operation::atomic(random, commands),
            _ => {
                let watched = 1 + random.below(2) as usize;
                let reads: Vec<CommandLine> = (0..watched)
                    .map(|_| on_key(self.key_type.reads[0], pick::<String>(random, keys)))
                    .collect();
                Operation::new(Form::Watch { reads: watched }, [reads, commands].concat())
            }
        }
    }

    /// Commands that together show all that the group's keys hold.
    pub(crate) fn read_all(&self, keys: &[String]) -> Vec<CommandLine> {
        let mut reads = self.key_type.reads.to_vec();
        let mut commands = Vec::new();
        if self.focus.derives_keys() {
            // SORT stores a list, whatever it has sorted.
            reads.push(LRANGE);
            reads.dedup();
            commands.extend((1..=MEMBERS).map(|member| line(&format!("GET {}{member}", self.weight_prefix))));
        }
        commands.extend(keys.iter().flat_map(|key| reads.iter().map(|read| on_key(read, key))));
        commands
    }

    fn command(&self, keys: &[String], written: &mut u64, random: &mut Random) -> CommandLine {
        let templates = match random.below(20) {
            kind @ 0..11 => {
                let command = if kind < 8 { self.focus } else { pick(random, &self.related) };
                return Arguments::generate(command, keys, &self.weight_prefix, written, random);
            }
            11..14 if self.focus.derives_keys() => &["SET $weight$member $unique"],
            11..16 => self.key_type.adds,
            16 => self.key_type.removes,
            17 => &["DEL $key"],
            _ => self.key_type.reads,
        };
        let template = pick(random, templates);
        let key = pick(random, keys);
        self.expand(template, key, written, random)
    }

    fn expand(&self, template: &str, key: &str, written: &mut u64, random: &mut Random) -> CommandLine {
        *written += 1;
        // Only a member names a weight.
        let is_sorted_list = self.focus.derives_keys() && template.starts_with("RPUSH");
        let unique = if is_sorted_list { "$member".to_owned() } else { written.to_string() };
        let mut text = template.replace("$unique", &unique).replace("$weight", &self.weight_prefix);
        while text.contains("$member") {
            text = text.replacen("$member", &(1 + random.below(MEMBERS)).to_string(), 1);
        }
        on_key(&text, key)
    }
}

fn on_key(template: &str, key: &str) -> CommandLine {
    line(&template.replace("$key", key))
}
