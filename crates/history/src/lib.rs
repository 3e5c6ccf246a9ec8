//! What clients did and saw, key by key.
//!
//! All values are numbers and no two writes write the same one, so a read identifies the write it saw. An
//! operation with an unknown outcome stays open forever: it may take effect at any later time, or never.
//! [`linear`] decides whether some order explains what the clients saw.
//!
//! The crate must not know servers or sockets: both the simulator and runs of real processes record into it.

pub mod linear;

use std::collections::BTreeMap;
use std::fmt;
use stdx::{Mono, Random};

/// Operations on one key at most: the linearizability checker keeps a bit for each.
pub const OPERATIONS_PER_KEY_MAX: usize = 120;
/// Operations of a key that a violation shows.
const SHOWN_MAX: usize = 40;

/// What a client asked for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// `GET`.
    Get,
    /// `SET` to a number.
    Set(i64),
    /// `GETSET`.
    GetSet(i64),
    /// `SETNX`.
    SetNx(i64),
    /// `INCR`.
    Incr,
    /// `DEL`.
    Del,
    /// `GETDEL`.
    GetDel,
    /// A transaction that reads the key as the first number and, if it is unchanged, sets it to the second.
    Exchange(Option<i64>, i64),
    /// `SET` with a TTL in milliseconds; the first operation on its key.
    SetWithTtl(i64, u64),
    /// `PERSIST` of such a key.
    Persist,
}

/// The reply that a client saw.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Seen {
    /// `OK`.
    Done,
    /// An integer.
    Number(i64),
    /// A value, or that there is none.
    Value(Option<i64>),
    /// The transaction was aborted. An executed one never gets this reply.
    Aborted,
}

/// How an operation ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    /// With this answer, at this time.
    Answered(Mono, Seen),
    /// The outcome is unknown, or not known yet.
    Unknown,
    /// It was refused and has not been executed.
    Refused,
}

/// One operation on one key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Operation {
    /// The client session that sent it.
    pub session: usize,
    /// The request.
    pub action: Action,
    /// When the request left the client.
    pub begun: Mono,
    /// How it ended.
    pub end: End,
}

impl Action {
    /// A random command, in the mix used for a contended key. A write stores `value`.
    pub fn any(random: &mut Random, value: i64) -> Action {
        match random.below(20) {
            0..=8 => Action::Get,
            9..=12 => Action::Set(value),
            13 | 14 => Action::GetSet(value),
            15 => Action::SetNx(value),
            16 => Action::Incr,
            17 | 18 => Action::Del,
            _ => Action::GetDel,
        }
    }

    /// Whether it may change the key.
    pub fn writes(self) -> bool {
        self != Action::Get
    }

    /// The command's arguments; for a transaction, those of the command in it.
    pub fn words(self, key: &str) -> Vec<Vec<u8>> {
        let number = |name: &str, value: i64| vec![name.into(), key.into(), value.to_string().into_bytes()];
        let bare = |name: &str| vec![name.into(), key.into()];
        match self {
            Action::Get => bare("GET"),
            Action::Set(value) => number("SET", value),
            Action::GetSet(value) => number("GETSET", value),
            Action::SetNx(value) => number("SETNX", value),
            Action::Incr => bare("INCR"),
            Action::Del => bare("DEL"),
            Action::GetDel => bare("GETDEL"),
            Action::Exchange(_, value) => number("SET", value),
            Action::SetWithTtl(value, ms) => {
                [number("SET", value), vec![b"PX".to_vec(), ms.to_string().into_bytes()]].concat()
            }
            Action::Persist => bare("PERSIST"),
        }
    }

    /// The new value of a key that holds `value`, and the reply.
    pub fn apply(self, value: Option<i64>) -> (Option<i64>, Seen) {
        match self {
            Action::Get => (value, Seen::Value(value)),
            Action::Set(new) | Action::SetWithTtl(new, _) => (Some(new), Seen::Done),
            Action::GetSet(new) => (Some(new), Seen::Value(value)),
            Action::SetNx(new) => match value {
                None => (Some(new), Seen::Number(1)),
                held => (held, Seen::Number(0)),
            },
            Action::Incr => {
                let new = value.unwrap_or(0) + 1;
                (Some(new), Seen::Number(new))
            }
            Action::Del => (None, Seen::Number(i64::from(value.is_some()))),
            Action::GetDel => (None, Seen::Value(value)),
            Action::Exchange(old, new) if value == old => (Some(new), Seen::Done),
            Action::Exchange(..) => (value, Seen::Aborted),
            Action::Persist => (value, Seen::Number(i64::from(value.is_some()))),
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |at: Mono| at.0 as f64 / 1e6;
        write!(f, "{:>10.3} ", ms(self.begun))?;
        match self.end {
            End::Answered(at, seen) => {
                write!(f, "{:>10.3}  client {} {:?} -> {seen:?}", ms(at), self.session, self.action)
            }
            End::Unknown => write!(f, "         ?  client {} {:?}", self.session, self.action),
            End::Refused => write!(f, "   refused  client {} {:?}", self.session, self.action),
        }
    }
}

/// Names an operation of a [`History`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Entry {
    /// Its key.
    pub key: usize,
    index: usize,
}

/// All operations of a run.
#[derive(Default)]
pub struct History {
    keys: BTreeMap<usize, Vec<Operation>>,
}

impl History {
    /// An operation on `key` is sent.
    pub fn begin(&mut self, key: usize, session: usize, action: Action, now: Mono) -> Entry {
        let operations = self.keys.entry(key).or_default();
        operations.push(Operation { session, action, begun: now, end: End::Unknown });
        Entry { key, index: operations.len() - 1 }
    }

    /// Records how an operation ended.
    pub fn end(&mut self, entry: Entry, end: End) {
        if let Some(operation) = self.keys.get_mut(&entry.key).and_then(|all| all.get_mut(entry.index)) {
            operation.end = end;
        }
    }

    /// All operations on `key`, in the order in which they were sent.
    pub fn of(&self, key: usize) -> &[Operation] {
        self.keys.get(&key).map_or(&[], Vec::as_slice)
    }

    /// Every key that was used.
    pub fn keys(&self) -> impl Iterator<Item = usize> + '_ {
        self.keys.keys().copied()
    }
}

/// Formats the last of these operations for reading.
pub fn show(operations: &[Operation]) -> String {
    let from = operations.len().saturating_sub(SHOWN_MAX);
    let mut lines = format!("  begun ms   ended ms  ({from} earlier operations left out)\n");
    for operation in &operations[from..] {
        lines.push_str(&format!("{operation}\n"));
    }
    lines
}
