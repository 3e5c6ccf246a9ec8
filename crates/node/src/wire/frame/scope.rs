//! What a request is: a command of a client, a part of one, or what nodes tell each other.

/// How a request is to be run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Scope {
    /// A command on keys of the routed partitions.
    Keys,
    /// A script that runs for a user with limited permissions: behind its words stand those of [`crate::base::script_caller`].
    Limited,
    /// As [`Scope::Keys`], a script that a release without transactions has found to take long: its client has nothing else under way until it is answered.
    LongRunning,
    /// The same for a user with limited permissions.
    LongRunningLimited,
    /// A command over partitions, on exactly the routed ones.
    Partitions,
    /// This node's part of a command over all nodes.
    Node,
    /// A transaction: the arguments are its encoded form.
    Transaction,
    /// Registration of watched keys.
    Watch,
    /// One attempt of a command that may wait for data: its reply is empty if there is none.
    Attempt,
    /// The same for a client that has begun to wait: a key that has become one of another kind since has nothing for it, and is no error.
    Reattempt,
    /// The same when its time is over. It also takes what others were woken for, since they may never come.
    LastAttempt,
    /// What a command that may wait finds out about one key before its first attempt: see [`commands::table::Beforehand`].
    Beforehand,
    /// Answered with nothing as soon as an attempt of this command may find something. Its last word is not the command's,
    /// but when the client began to wait.
    Await,
    /// Messages of keyspace events and scripts: channels and messages in turns.
    Event,
    /// Messages of shard channels, in the same way.
    ShardMessage,
    /// Messages may not have reached this node: its incarnation, then their channels; without any, all channels.
    Missed,
    /// What a script was refused that runs for a client of that node: reason, object, user and client.
    Refused,
    /// Which keyspace events are wanted, as letters.
    Wanted,
    /// Nobody waits any longer for the request with this id, an `Await` or a script that takes long. Never answered otherwise than with
    /// nothing.
    Cancel,
    /// Answered as soon as the node follows the version, in the first word, of the cluster's users or libraries, as the
    /// second says.
    Follow,
    /// A read of whatever copies the node has, while there is no quorum.
    Copy,
    /// A request for another node: its id, and the request as it would stand in its frame.
    Relay,
    /// A message between the coordinator and the participants of a transaction: see [`crate::transaction::message`].
    Transact,
    /// A step by which a release without transactions runs a command over several nodes. It is refused.
    Retired,
}

impl Scope {
    /// Whether a request of this scope is not made again when its link breaks: who waits for it finds out by itself, or
    /// nobody does.
    pub(crate) fn is_fleeting(self) -> bool {
        matches!(self, Scope::Await | Scope::Cancel | Scope::Follow) || self.is_message()
    }

    /// Whether its reply is empty if there is no data.
    pub(crate) fn is_attempt(self) -> bool {
        self == Scope::Attempt || self.is_reattempt()
    }

    /// Whether its client has blocked already.
    pub(crate) fn is_reattempt(self) -> bool {
        matches!(self, Scope::Reattempt | Scope::LastAttempt)
    }

    /// Whether the words of [`crate::base::script_caller`] stand behind the script's own.
    pub(crate) fn has_caller(self) -> bool {
        matches!(self, Scope::Limited | Scope::LongRunningLimited)
    }

    /// Whether it is a script whose client waits for it, however long it takes.
    pub(crate) fn is_long_running(self) -> bool {
        matches!(self, Scope::LongRunning | Scope::LongRunningLimited)
    }

    /// The same for a script that is known to take long.
    pub(crate) fn long_running(self) -> Scope {
        if self.has_caller() { Scope::LongRunningLimited } else { Scope::LongRunning }
    }

    /// Whether it tells a node something, and wants no answer.
    pub(crate) fn is_message(self) -> bool {
        matches!(self, Scope::Event | Scope::ShardMessage | Scope::Missed | Scope::Refused | Scope::Wanted)
    }

    /// Whether it is for a node, whatever it owns.
    pub(crate) fn is_for_node(self) -> bool {
        matches!(self, Scope::Node | Scope::Follow | Scope::Copy) || self.is_message()
    }
}
