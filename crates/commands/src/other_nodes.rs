//! How a session command involves the other nodes.
//!
//! A handler cannot wait. It calls [`crate::host::Host::ask_nodes`], and returns without a reply if that is
//! [`Asked::Pending`]. The node runs it again once the answers have come, and the same call returns them.

use protocol::Value;
use stdx::NodeId;

/// What the other nodes are asked.
#[derive(Clone, Copy, Debug)]
pub enum Question<'a> {
    /// To run a subcommand of CLIENT that only reads, on their own connections.
    AboutClients(&'a [&'a [u8]]),
    /// The same for a subcommand that changes something. It waits longer.
    ChangeClients(&'a [&'a [u8]]),
    /// For their numbers of keys, which then show in [`crate::host::Host::info`].
    KeyCounts,
    /// For their figures of this database, which then show in [`crate::host::Host::store_figures`].
    StoreFigures(u8),
    /// For the scripts with these digests, which are then in this node's cache.
    Scripts(&'a [&'a [u8]]),
}

/// The state of a question.
#[derive(Debug)]
pub enum Asked {
    /// Nobody is asked: there is no other node, the cluster is being upgraded, or the caller cannot wait.
    Nobody,
    /// The handler will run again.
    Pending,
    /// This is the handler's second run.
    Answered(Answers),
}

/// What the other nodes have answered. Those that have been declared failed do not appear.
#[derive(Debug, Default)]
pub struct Answers {
    /// The replies, in RESP2.
    pub replies: Vec<(NodeId, Value)>,
    /// The names of the nodes that did not answer in time.
    pub silent: Vec<String>,
}

impl Asked {
    /// The answers; `None` while they are pending.
    pub fn answers(self) -> Option<Answers> {
        match self {
            Asked::Nobody => Some(Answers::default()),
            Asked::Pending => None,
            Asked::Answered(answers) => Some(answers),
        }
    }
}

impl Answers {
    /// The sum of the replies that are integers.
    pub fn sum(&self) -> i64 {
        self.replies.iter().filter_map(|(_, value)| value.as_integer()).sum()
    }

    /// The error of a change that some node may not have made.
    pub fn error(&self) -> Option<String> {
        if let Some((_, Value::Error(text))) = self.replies.iter().find(|(_, value)| value.is_error()) {
            return Some(format!("INDOUBT another node answered: {}", String::from_utf8_lossy(text)));
        }
        let names = self.silent.join(", ");
        (!self.silent.is_empty())
            .then(|| format!("INDOUBT no answer from {names}; the other nodes have executed the command"))
    }
}
