//! Queries: requests about a node itself and not about keys.
//!
//! The first argument is the topic, as one byte; the answer is a RESP2 value. A query is never deferred,
//! refused or sent in pieces, so those of one link are served in their order.

use crate::base::Argv;
use commands::other_nodes::Question;
use commands::session::ChannelKind;

/// What a query is about.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Topic {
    /// The arguments of CLIENT, to be run on the node's own connections.
    Client = 0,
    /// Answered with an array for each whole copy: partition, 1 at the primary, pairs of database and keys.
    KeyCounts = 1,
    /// Digests; answered with the texts of the scripts that are known.
    Scripts = 2,
    /// The index of the sending worker. Its subscriptions follow on this link, and replace earlier ones.
    Subscriber = 3,
    /// Pairs of a [`change_code`] and a name.
    Subscriptions = 4,
    /// A client's id and the keys to invalidate there, none for all; answered with 0 if it is gone.
    Invalidate = 5,
    /// One byte: whether the sender has MONITOR clients.
    Monitored = 6,
    /// Answered with 1 once the in-sync replicas have all that the node has written so far.
    Replicated = 7,
    /// Answered with 1 once all that the node has logged so far is on disk; with 0 if it has no log.
    Durable = 8,
    /// The sender's usage of the stores with a limit; answered with the receiver's.
    StoreUsage = 9,
    /// A database, as one byte. Answered with little-endian words: its four counters, then for
    /// each whole copy 1 at the primary, the partition, keys, keys with a TTL and bytes.
    StoreFigures = 10,
    /// From level 8: answered at once with a [`crate::base::wait::Confirmed`] for all that the node has written.
    Confirmed = 11,
    /// From level 8: answered with [`crate::shared::clients::pause::Pauses::report`].
    Pause = 12,
    /// From level 8: the index of the sending worker, one byte that says whether this replaces what it has
    /// sent before, and [`crate::base::channels::AtRisk`].
    AtRisk = 13,
    /// From level 8: one argument with the watches that clients still hold (`worker::multi::watch`).
    Watches = 14,
    /// From level 8, through a relay: the sending node and worker, one byte that says whether this replaces what
    /// it has sent before, and the pairs of [`Topic::Subscriptions`].
    RelayedSubscriptions = 15,
}

const TOPICS: [Topic; 16] = [
    Topic::Client,
    Topic::KeyCounts,
    Topic::Scripts,
    Topic::Subscriber,
    Topic::Subscriptions,
    Topic::Invalidate,
    Topic::Monitored,
    Topic::Replicated,
    Topic::Durable,
    Topic::StoreUsage,
    Topic::StoreFigures,
    Topic::Confirmed,
    Topic::Pause,
    Topic::AtRisk,
    Topic::Watches,
    Topic::RelayedSubscriptions,
];

impl Topic {
    /// The query with these arguments.
    pub(crate) fn query(self, arguments: &[&[u8]]) -> Argv {
        let mut argv = Argv::copy_of(&[&[self as u8]]);
        arguments.iter().for_each(|argument| argv.push(argument));
        argv
    }

    /// The topic that a query's first argument names.
    pub(crate) fn decode(argument: &[u8]) -> Option<Topic> {
        TOPICS.into_iter().find(|topic| argument == [*topic as u8])
    }
}

/// A command's question as a query.
pub(crate) struct Query {
    pub(crate) argv: Argv,
    /// It changes something on the nodes.
    pub(crate) is_change: bool,
}

impl From<Question<'_>> for Query {
    fn from(question: Question<'_>) -> Query {
        let argv = match question {
            Question::AboutClients(arguments) | Question::ChangeClients(arguments) => {
                Topic::Client.query(arguments)
            }
            Question::KeyCounts => Topic::KeyCounts.query(&[]),
            Question::StoreFigures(db) => Topic::StoreFigures.query(&[&[db]]),
            Question::Scripts(digests) => Topic::Scripts.query(digests),
        };
        Query { argv, is_change: matches!(question, Question::ChangeClients(_)) }
    }
}

/// Says that a subscription of this kind has begun, or ended.
pub(crate) fn change_code(kind: ChannelKind, has_begun: bool) -> [u8; 2] {
    let kind = match kind {
        ChannelKind::Channel => b'c',
        ChannelKind::Pattern => b'p',
        ChannelKind::Shard => b's',
    };
    [kind, u8::from(has_begun)]
}

/// The inverse of [`change_code`].
pub(crate) fn decode_change(code: &[u8]) -> Option<(ChannelKind, bool)> {
    match *code {
        [b'c', has_begun] => Some((ChannelKind::Channel, has_begun == 1)),
        [b'p', has_begun] => Some((ChannelKind::Pattern, has_begun == 1)),
        [b's', has_begun] => Some((ChannelKind::Shard, has_begun == 1)),
        _ => None,
    }
}
