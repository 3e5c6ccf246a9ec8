//! Commands that change cluster-wide state: users and function libraries.
//!
//! The receiving node turns such a command into a [`Plan`], which holds the resulting entries, not edits, so
//! it has the same outcome on every node. If they changed meanwhile, the plan is rejected and made again.

use protocol::Reply;

/// What a change is about.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Subject {
    /// Users: names with descriptions.
    Users,
    /// Libraries of functions: names with texts that the node makes and reads.
    Libraries,
}

/// Names with their new texts, or `None` to delete.
pub type Entries = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// The new state of some entries.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    /// Which entries.
    pub subject: Subject,
    /// Delete every entry that is not in `entries`.
    pub replaces: bool,
    /// The entries to set or delete.
    pub entries: Entries,
}

/// The reply to a change that has happened.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// `OK`.
    Ok,
    /// The number of entries affected.
    Count(i64),
    /// The name of the entry.
    Name(Vec<u8>),
}

/// A change, and the reply once it has happened.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Plan {
    /// The change.
    pub change: Change,
    /// The reply.
    pub answer: Answer,
}

impl Change {
    /// Whether the change is empty.
    pub fn is_none(&self) -> bool {
        self.entries.is_empty() && !self.replaces
    }
}

impl Answer {
    /// Writes the reply.
    pub fn write(&self, reply: &mut Reply<'_>) {
        match self {
            Answer::Ok => reply.ok(),
            Answer::Count(count) => reply.integer(*count),
            Answer::Name(name) => reply.bulk(name),
        }
    }
}
