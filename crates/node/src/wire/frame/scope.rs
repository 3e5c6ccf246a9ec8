//! The kinds of request: a client's command, a part of one, or a message between nodes.

/// How a request is to be run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Scope {
    /// A command on keys of the routed partitions.
    Keys,
    /// A script of a restricted user; the arguments of [`crate::base::script_caller`] are appended.
    Limited,
    /// A command over partitions, on exactly the routed ones.
    Partitions,
    /// Like `Partitions`, for the first of an invalidation's passes: [`crate::partition::running_invalidations`].
    FirstPass,
    /// This node's part of a command over all nodes.
    Node,
    /// A transaction: the arguments are its encoded form.
    Transaction,
    /// Registration of watched keys.
    Watch,
    /// One attempt of a blocking command: its reply is empty if there is no data.
    Attempt,
    /// An attempt of a client that has blocked: a key of another type counts as empty, not as an error.
    Reattempt,
    /// The attempt at the timeout. Its empty reply, too, waits for the writes that it has seen.
    LastAttempt,
    /// A blocking command's query of its keys before its first attempt: [`commands::table::KeyLookup`].
    KeyLookup,
    /// Gets an empty reply as soon as an attempt of this command may find data. Its last argument is not the
    /// command's, but the time at which the client blocked.
    Await,
    /// A one-way message.
    Notice(Notice),
    /// Cancels the request with this id, an `Await` or a long-running script. Its reply is always empty.
    Cancel,
    /// Answered once the node has applied a version (first argument) of the users or libraries (second).
    Follow,
    /// A stale read of whatever data the node has, while there is no quorum.
    Copy,
    /// A request to relay to another node: that node's id, and the encoded request.
    Relay,
    /// A message between a transaction's coordinator and participants: [`crate::transaction::message`].
    Transact,
    /// A request about a checkpoint: [`crate::wire::backup`].
    Backup,
    /// The correlation id of an HTTP request, to be logged. Its reply is empty.
    Correlation,
    /// A request about the node itself: [`crate::wire::query`].
    Query,
}

/// A message between nodes that is no command, and expects no answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Notice {
    /// Messages of keyspace events and scripts, as alternating channels and payloads.
    Event,
    /// Messages of shard channels, in the same way.
    ShardMessage,
    /// Messages may have been lost: this node's incarnation, then their channels (none means all).
    Missed,
    /// An ACL denial in a script of that node's client: reason, object, user and client.
    Refused,
    /// Which keyspace events are wanted, as letters.
    Wanted,
    /// From level 8: the place of a rename among a key's events. The mark, the database as a byte, and the key.
    Rename,
}

impl Scope {
    /// Whether such a request is not resent when its link breaks: its sender notices, or does not wait.
    pub(crate) fn is_never_resent(self) -> bool {
        matches!(
            self,
            Scope::Await
                | Scope::Cancel
                | Scope::Follow
                | Scope::Notice(_)
                | Scope::Backup
                | Scope::Correlation
                | Scope::Query
        )
    }

    /// Whether it runs on exactly the routed partitions.
    pub(crate) fn is_share(self) -> bool {
        matches!(self, Scope::Partitions | Scope::FirstPass)
    }

    /// Whether its reply is empty if there is no data.
    pub(crate) fn is_attempt(self) -> bool {
        self == Scope::Attempt || self.is_reattempt()
    }

    /// Whether its client has blocked already.
    pub(crate) fn is_reattempt(self) -> bool {
        matches!(self, Scope::Reattempt | Scope::LastAttempt)
    }

    /// Whether the arguments of [`crate::base::script_caller`] follow the script's own.
    pub(crate) fn has_caller(self) -> bool {
        self == Scope::Limited
    }

    pub(crate) fn is_notice(self) -> bool {
        matches!(self, Scope::Notice(_))
    }

    /// Whether it is for a node, whatever it owns.
    pub(crate) fn is_for_node(self) -> bool {
        matches!(self, Scope::Node | Scope::Copy)
    }
}
