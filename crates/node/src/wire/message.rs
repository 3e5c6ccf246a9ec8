//! What a request frame carries: a command, or one of the other messages between nodes.
//!
//! On a link each is a code and a list of arguments (docs/internals/formats/links.md). Only [`encode`] and [`decode`]
//! know where a field stands in that list.

pub(crate) mod decode;
pub(super) mod encode;

use crate::base::channels::Channels;
use crate::base::{Argv, TransactionId};
use crate::followers::wire::backup::Order;
use crate::wire::query::Query;
use crate::wire::{Request, RequestRef};
use commands::acl::Refused;
use commands::agree::Subject;

/// The code of each message, and of a command's scope. The gaps were used by earlier releases.
pub(super) mod code {
    pub(crate) const KEYS: u8 = 0;
    pub(super) const PARTITIONS: u8 = 1;
    pub(super) const NODE: u8 = 2;
    pub(super) const MULTI: u8 = 3;
    pub(super) const WATCH: u8 = 4;
    pub(super) const ATTEMPT: u8 = 5;
    pub(super) const AWAIT: u8 = 6;
    pub(super) const CANCEL: u8 = 7;
    pub(super) const PUBLISHED: u8 = 10;
    pub(super) const EVENTS_WANTED: u8 = 11;
    pub(super) const KEY_LOOKUP: u8 = 12;
    pub(super) const FOLLOW: u8 = 13;
    pub(super) const KEYS_WITH_CALLER: u8 = 14;
    pub(super) const SHARD_PUBLISHED: u8 = 15;
    pub(super) const DENIAL: u8 = 16;
    pub(super) const COPY: u8 = 19;
    pub(super) const RELAY: u8 = 21;
    pub(super) const REATTEMPT: u8 = 24;
    pub(super) const TRANSACTION: u8 = 25;
    pub(super) const LAST_ATTEMPT: u8 = 26;
    pub(super) const MISSED: u8 = 27;
    pub(super) const BACKUP: u8 = 30;
    pub(super) const CORRELATION: u8 = 31;
    pub(super) const QUERY: u8 = 32;
    pub(super) const FIRST_PASS: u8 = 33;
    pub(super) const RENAME: u8 = 34;
    pub(super) const EXECUTED: u8 = 35;
    pub(super) const POLL: u8 = 36;
    pub(super) const CLAIM: u8 = 37;
    pub(super) const TAG_SEARCH: u8 = 38;
    pub(super) const PULL: u8 = 39;
    pub(super) const MOVERS: u8 = 40;
    pub(super) const AVOIDABLE_ROUNDS: u8 = 41;
    pub(crate) const REPLICA: u8 = 42;
}

/// Stands for the time of a [`Notice::EventsWanted`] that has none.
const UNLESS_SET: &[u8] = b"unless-set";

/// What one node asks of another. Each message gets one reply, if only an empty one.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Message {
    /// Run a command.
    Command(Request),
    /// Reply as soon as an attempt of this blocking command may find data. `blocked_at` is the client's
    /// position in every wait queue.
    Await { request: Box<Request>, blocked_at: u64 },
    /// From level 8: reply at once with what these keys hold for that client ([`crate::wire::poll`]).
    Poll { request: Box<Request>, blocked_at: u64 },
    /// Cancel the request with this id: an `Await`, or a killed client's command. Only an `Await` arrives
    /// as it was sent, to name its keys; of a command, the receiver needs nothing but the id.
    Cancel { id: u64, original: Box<Message> },
    /// Reply once this version of the users, libraries or stores is applied.
    Follow { subject: Subject, version: u64 },
    /// From a transaction's coordinator or participant to a participant: [`crate::transaction::message`].
    Transaction(Argv),
    /// About a checkpoint: [`crate::followers::wire::backup`].
    Backup { order: Order, checkpoint: TransactionId },
    /// To be logged by the primary of a forwarded HTTP request.
    Correlation(Correlation),
    /// About the node itself.
    Query(Query),
    /// From level 8: for the changes that a follower needs.
    Pull(Box<crate::followers::wire::feed::Pull>),
    /// Its reply is discarded.
    Notice(Notice),
}

/// A message as it arrives. Those that a client's request waits for are read in place.
#[derive(Debug)]
pub(crate) enum Received<'a> {
    Command(RequestRef<'a>),
    /// The encoded arguments of a [`Message::Transaction`].
    Transaction(&'a [u8]),
    /// Any other message for this node.
    Other(Box<Message>),
    /// From release 0.2.0, which has no tunnels: a message to pass on, or subscriptions that were passed on. It is refused.
    Relay,
}

/// What identifies an HTTP request in the logs.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Correlation {
    pub(crate) id: String,
    pub(crate) command: String,
    /// The name of the client's node.
    pub(crate) from: String,
}

/// A one-way message. Those of one worker arrive in order.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Notice {
    /// Keyspace events or, below feature level 9, the messages of transactions, as alternating channels and payloads.
    Published { is_shard: bool, messages: Argv },
    /// This incarnation of the receiver may have missed messages.
    Missed { incarnation: u64, channels: Channels },
    /// An ACL denial in a script of the receiver's client.
    Denial(Refused),
    /// The value of `notify-keyspace-events`, and when it was set. Without a time, the receiver applies it
    /// only if nothing has set its own yet.
    EventsWanted { letters: Vec<u8>, set_at: Option<u64> },
    /// From level 8: the place of a rename among a key's events.
    Rename { mark: RenameMark, db: u8, key: Vec<u8> },
    /// From level 8: the receiver has spent this time on a command in the sender's transaction. If `is_whole`,
    /// the command counts as executed there.
    Executed { command: String, nanos: u64, is_whole: bool },
    /// From level 9: this rule would have saved so many rounds of a request that the receiver has forwarded.
    AvoidableRounds { rule: stdx::prefix_rules::PrefixRule, rounds: u64 },
    /// From level 9: further [buckets](crate::shared::movers) of the sending worker's blocked movers, or all.
    Movers { buckets: Vec<u16>, are_all: bool },
}

/// The buckets of [`Notice::Movers`] are below this.
pub(crate) const MOVER_BUCKETS: u16 = 8_192;

/// One of the two events of the rename that has this id.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum RenameMark {
    /// `rename_from` has been sent.
    From(u64),
    /// `rename_to` comes next.
    To(u64),
}

impl Message {
    #[inline]
    pub(crate) fn as_command(&self) -> Option<&Request> {
        if let Message::Command(request) = self { Some(request) } else { None }
    }

    pub(crate) fn is_notice(&self) -> bool {
        matches!(self, Message::Notice(_))
    }

    /// What a client has supplied, and may be large. It is encoded already, and goes first.
    #[inline]
    fn payload(&self) -> Option<&Argv> {
        match self {
            Message::Command(request) => Some(&request.argv),
            Message::Await { request, .. } | Message::Poll { request, .. } => Some(&request.argv),
            Message::Cancel { original, .. } => original.payload(),
            Message::Transaction(argv) | Message::Notice(Notice::Published { messages: argv, .. }) => {
                Some(argv)
            }
            _ => None,
        }
    }

    /// The bytes that count as transit memory, and from which a long frame is sent without a copy.
    #[inline]
    pub(crate) fn payload_bytes(&self) -> &[u8] {
        self.payload().map_or(&[], |argv| &argv.bytes)
    }
}

impl From<Request> for Message {
    #[inline]
    fn from(request: Request) -> Message {
        Message::Command(request)
    }
}

/// The name of a subject, on links and in errors.
pub(crate) fn subject_name(subject: Subject) -> &'static str {
    match subject {
        Subject::Users => "users",
        Subject::Libraries => "libraries",
        Subject::Site => "site",
        Subject::Stores => "stores",
    }
}

#[cfg(test)]
mod tests;
