//! Commands that change cluster-wide state: users, function libraries and stores.
//!
//! The receiving node turns such a command into a [`Plan`], which holds the resulting entries, not edits, so
//! it has the same outcome on every node. If they changed meanwhile, the plan is rejected and made again.

use protocol::Reply;
use stdx::stores::StoreRequest;

/// What a change is about.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Subject {
    /// Users: names with descriptions.
    Users,
    /// Libraries of functions: names with texts that the node makes and reads.
    Libraries,
    /// Stores. They have no entries: see [`Plan::store`].
    Stores,
    /// The [site](crate::site).
    Site,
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
    /// `OK` once what the change has begun is done, or else the reason why it was given up.
    OkAfter(crate::site::Awaited),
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
    /// A change of stores, which the cluster map works out itself.
    pub store: Option<StoreRequest>,
}

impl Plan {
    pub(crate) fn of_store(request: StoreRequest) -> Plan {
        let change = Change { subject: Subject::Stores, replaces: false, entries: Vec::new() };
        Plan { change, answer: Answer::Ok, store: Some(request) }
    }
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
            Answer::Ok | Answer::OkAfter(_) => reply.ok(),
            Answer::Count(count) => reply.integer(*count),
            Answer::Name(name) => reply.bulk(name),
        }
    }
}
