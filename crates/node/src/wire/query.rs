//! Queries: messages about a node itself and not about keys.
//!
//! The first argument is the topic, as one byte; the answer is a RESP2 value. A query is never deferred,
//! refused or sent in pieces, so those of one link are served in their order.

use crate::base::channels::AtRisk;
use crate::base::{Argv, Invalidation};
use crate::users;
use crate::wire::message::decode::u64_of;
use crate::wire::publications::Publications;
use crate::wire::{Request, Scope};
use commands::other_nodes::Question;
use commands::session::ChannelKind;
use std::sync::Arc;
use stdx::{NodeId, PartitionId};

const CLIENT: u8 = 0;
const KEY_COUNTS: u8 = 1;
const SCRIPTS: u8 = 2;
const SUBSCRIBER: u8 = 3;
const SUBSCRIPTIONS: u8 = 4;
const INVALIDATE: u8 = 5;
const MONITORED: u8 = 6;
const REPLICATED: u8 = 7;
const DURABLE: u8 = 8;
const STORE_USAGE: u8 = 9;
const STORE_FIGURES: u8 = 10;
const CONFIRMED: u8 = 11;
const PAUSE: u8 = 12;
const AT_RISK: u8 = 13;
const WATCHES: u8 = 14;
pub(super) const RELAYED_SUBSCRIPTIONS: u8 = 15;
const KEEP_SCRIPTS: u8 = 16;
const PUBLISH: u8 = 17;
const LINK_SCRIPTS: u8 = 18;
const INDEXED: u8 = 19;
const CURSOR: u8 = 20;

const RENEWAL_BYTES: usize = 11;

/// A query. Where it has `is_whole`, that says that it replaces what its worker has sent before.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Query {
    /// A subcommand of CLIENT, to be run on the node's own connections.
    Client {
        arguments: Argv,
    },
    /// Answered with an array for each whole copy: partition, 1 at the primary, pairs of database and keys.
    KeyCounts,
    /// Answered with the texts of the scripts that are known.
    Scripts {
        digests: Argv,
    },
    /// Scripts that are to outlive the sender. From feature level 8 on.
    KeepScripts {
        texts: Argv,
    },
    /// The subscriptions of the sending worker follow on this link, and replace earlier ones.
    Subscriber {
        worker: u16,
    },
    Subscriptions(Vec<SubscriptionChange>),
    /// Keys that the client with this id must drop; answered with 0 if it is gone.
    Invalidate {
        client: u64,
        keys: Invalidation,
    },
    /// Whether the sender has MONITOR clients.
    Monitored(bool),
    /// Answered with 1 once the in-sync replicas have all that the node has written so far.
    Replicated,
    /// Answered with 1 once all that the node has logged so far is on disk; with 0 if it has no log.
    Durable,
    /// The sender's usage of the stores with a limit; answered with the receiver's.
    StoreUsage {
        report: Vec<u8>,
    },
    /// Answered with little-endian numbers: the database's four counters, then for each whole copy 1 at the
    /// primary, the partition, keys, keys with a TTL and bytes.
    StoreFigures {
        db: u8,
    },
    /// From level 8: answered at once with a [`crate::base::wait::Confirmed`] for all that the node has written.
    Confirmed,
    /// From level 8: answered with [`crate::shared::clients::pause::Pauses::report`].
    Pause,
    /// From level 8: the channels whose messages are lost if the sender fails now.
    AtRisk {
        worker: u16,
        is_whole: bool,
        channels: AtRisk,
    },
    /// From level 8: the watches that clients still hold.
    Watches(Vec<WatchRenewal>),
    /// From level 9: answered once the messages have their place in the order of the node.
    Publish(Arc<Publications>),
    /// From level 9: scripts that later requests on this link may name by their digests.
    LinkScripts {
        is_whole: bool,
        texts: Argv,
    },
    /// From level 9: answered with the copies that all search indexes have caught up with, in two bytes each.
    Indexed,
    /// From level 9: a client's `FT.CURSOR`, with a random number for this read. Answered with its reply, or with a
    /// null by a node without that cursor.
    Cursor {
        read: u64,
        request: Box<Request>,
    },
}

/// A subscription has begun or ended.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct SubscriptionChange {
    pub(crate) kind: ChannelKind,
    pub(crate) has_begun: bool,
    pub(crate) name: Vec<u8>,
}

/// A key that a client still watches.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct WatchRenewal {
    pub(crate) partition: PartitionId,
    pub(crate) db: u8,
    pub(crate) key_hash: u64,
}

/// A command's question as a query.
pub(crate) struct CommandQuery {
    pub(crate) query: Query,
    /// It changes something on the nodes.
    pub(crate) is_change: bool,
}

impl From<Question<'_>> for CommandQuery {
    fn from(question: Question<'_>) -> CommandQuery {
        let query = match question {
            Question::AboutClients(arguments) | Question::ChangeClients(arguments) => {
                Query::Client { arguments: Argv::copy_of(arguments) }
            }
            Question::KeyCounts => Query::KeyCounts,
            Question::StoreFigures(db) => Query::StoreFigures { db },
            Question::Scripts(digests) => Query::Scripts { digests: Argv::copy_of(digests) },
        };
        CommandQuery { query, is_change: matches!(question, Question::ChangeClients(_)) }
    }
}

impl Query {
    pub(super) fn encode(&self, out: &mut Argv) {
        let mut begin = |topic: u8, fields: &[&[u8]]| {
            out.push(&[topic]);
            fields.iter().for_each(|field| out.push(field));
        };
        match self {
            Query::Client { arguments } => {
                begin(CLIENT, &[]);
                out.append(arguments);
            }
            Query::KeyCounts => begin(KEY_COUNTS, &[]),
            Query::Scripts { digests } => {
                begin(SCRIPTS, &[]);
                out.append(digests);
            }
            Query::KeepScripts { texts } => {
                begin(KEEP_SCRIPTS, &[]);
                out.append(texts);
            }
            Query::Subscriber { worker } => begin(SUBSCRIBER, &[&worker.to_le_bytes()]),
            Query::Subscriptions(changes) => {
                begin(SUBSCRIPTIONS, &[]);
                changes.iter().for_each(|change| change.encode(out));
            }
            Query::Invalidate { client, keys } => {
                begin(INVALIDATE, &[&client.to_le_bytes()]);
                keys.as_deref().unwrap_or_default().iter().for_each(|key| out.push(key));
            }
            Query::Monitored(is_monitored) => begin(MONITORED, &[&[u8::from(*is_monitored)]]),
            Query::Replicated => begin(REPLICATED, &[]),
            Query::Durable => begin(DURABLE, &[]),
            Query::StoreUsage { report } => begin(STORE_USAGE, &[report]),
            Query::StoreFigures { db } => begin(STORE_FIGURES, &[&[*db]]),
            Query::Confirmed => begin(CONFIRMED, &[]),
            Query::Pause => begin(PAUSE, &[]),
            Query::Indexed => begin(INDEXED, &[]),
            Query::Cursor { read, request } => {
                let flags = [request.db, request.version.number() as u8, request.caller.is_some().into()];
                begin(CURSOR, &[&read.to_le_bytes(), &flags]);
                out.append(&request.argv);
                request.caller.iter().for_each(|caller| users::wire::encode(caller, out));
            }
            Query::AtRisk { worker, is_whole, channels } => {
                begin(AT_RISK, &[&worker.to_le_bytes(), &[u8::from(*is_whole)]]);
                encode_at_risk(channels, out);
            }
            Query::Publish(publications) => {
                begin(PUBLISH, &[]);
                publications.encode(out);
            }
            Query::LinkScripts { is_whole, texts } => {
                begin(LINK_SCRIPTS, &[&[u8::from(*is_whole)]]);
                out.append(texts);
            }
            Query::Watches(renewals) => {
                begin(WATCHES, &[&renewals.iter().flat_map(WatchRenewal::encode).collect::<Vec<u8>>()]);
            }
        }
    }

    /// `None` if it is malformed.
    pub(super) fn decode(arguments: &[&[u8]]) -> Option<Query> {
        let [[topic], fields @ ..] = arguments else { return None };
        Some(match (*topic, fields) {
            (CLIENT, [_, ..]) => Query::Client { arguments: Argv::copy_of(fields) },
            (KEY_COUNTS, []) => Query::KeyCounts,
            (KEEP_SCRIPTS, texts) => Query::KeepScripts { texts: Argv::copy_of(texts) },
            (SCRIPTS, digests) => Query::Scripts { digests: Argv::copy_of(digests) },
            (SUBSCRIBER, [worker]) => Query::Subscriber { worker: u16_of(worker)? },
            (SUBSCRIPTIONS, changes) => Query::Subscriptions(SubscriptionChange::decode_all(changes)?),
            (INVALIDATE, [client, keys @ ..]) => Query::Invalidate {
                client: u64_of(client)?,
                keys: (!keys.is_empty()).then(|| keys.iter().map(|key| key.to_vec()).collect()),
            },
            (MONITORED, [is_monitored]) => Query::Monitored(flag_of(is_monitored)?),
            (REPLICATED, []) => Query::Replicated,
            (DURABLE, []) => Query::Durable,
            (STORE_USAGE, [report]) => Query::StoreUsage { report: report.to_vec() },
            (STORE_FIGURES, [[db]]) => Query::StoreFigures { db: *db },
            (CONFIRMED, []) => Query::Confirmed,
            (PAUSE, []) => Query::Pause,
            (INDEXED, []) => Query::Indexed,
            (CURSOR, [read, [db, version, has_caller], rest @ ..]) => {
                let (arguments, caller) = match has_caller {
                    0 => (rest, None),
                    _ => users::wire::split_off(rest).map(|(arguments, caller)| (arguments, Some(caller)))?,
                };
                let (db, version) = (*db, protocol::Version::from_number((*version).into())?);
                let request = Request {
                    db,
                    version,
                    caller,
                    ..Request::internal(Scope::Keys, Argv::copy_of(arguments))
                };
                Query::Cursor { read: u64_of(read)?, request: Box::new(request) }
            }
            (AT_RISK, [worker, is_whole, channels @ ..]) => Query::AtRisk {
                worker: u16_of(worker)?,
                is_whole: flag_of(is_whole)?,
                channels: decode_at_risk(channels)?,
            },
            (PUBLISH, fields) => Query::Publish(Arc::new(Publications::decode(fields)?)),
            (LINK_SCRIPTS, [is_whole, texts @ ..]) => {
                Query::LinkScripts { is_whole: flag_of(is_whole)?, texts: Argv::copy_of(texts) }
            }
            (WATCHES, [renewals]) => {
                let (renewals, []) = renewals.as_chunks() else { return None };
                Query::Watches(renewals.iter().map(WatchRenewal::decode).collect())
            }
            _ => return None,
        })
    }
}

impl SubscriptionChange {
    fn encode(&self, out: &mut Argv) {
        let kind = match self.kind {
            ChannelKind::Channel => b'c',
            ChannelKind::Pattern => b'p',
            ChannelKind::Shard => b's',
        };
        out.push(&[kind, u8::from(self.has_begun)]);
        out.push(&self.name);
    }

    fn decode_all(arguments: &[&[u8]]) -> Option<Vec<SubscriptionChange>> {
        let (pairs, []) = arguments.as_chunks() else { return None };
        let decode = |[code, name]: &[&[u8]; 2]| {
            let (kind, has_begun) = code.split_first()?;
            let kind = match kind {
                b'c' => ChannelKind::Channel,
                b'p' => ChannelKind::Pattern,
                b's' => ChannelKind::Shard,
                _ => return None,
            };
            Some(SubscriptionChange { kind, has_begun: flag_of(has_begun)?, name: name.to_vec() })
        };
        pairs.iter().map(decode).collect()
    }
}

impl WatchRenewal {
    fn encode(&self) -> [u8; RENEWAL_BYTES] {
        let mut bytes = [0; RENEWAL_BYTES];
        bytes[..2].copy_from_slice(&self.partition.0.to_le_bytes());
        bytes[2] = self.db;
        bytes[3..].copy_from_slice(&self.key_hash.to_le_bytes());
        bytes
    }

    fn decode(bytes: &[u8; RENEWAL_BYTES]) -> WatchRenewal {
        let [low, high, db, hash @ ..] = *bytes;
        WatchRenewal {
            partition: PartitionId(u16::from_le_bytes([low, high])),
            db,
            key_hash: u64::from_le_bytes(hash),
        }
    }
}

/// Two arguments for each channel: the node's id or nothing, and a colon and the name or nothing.
fn encode_at_risk(at_risk: &AtRisk, out: &mut Argv) {
    for (node, channel) in at_risk.iter() {
        out.push(node.map(|node| node.0.to_le_bytes()).as_ref().map_or(&[], |id| id));
        out.push(&channel.map(|name| [b":", name].concat()).unwrap_or_default());
    }
}

fn decode_at_risk(arguments: &[&[u8]]) -> Option<AtRisk> {
    let (pairs, []) = arguments.as_chunks() else { return None };
    let mut at_risk = AtRisk::default();
    for [node, channel] in pairs {
        let node = if node.is_empty() { None } else { Some(NodeId(u64_of(node)?)) };
        let channel = if channel.is_empty() { None } else { Some(channel.strip_prefix(b":")?) };
        at_risk.add(node, channel);
    }
    Some(at_risk)
}

fn u16_of(argument: &[u8]) -> Option<u16> {
    argument.try_into().ok().map(u16::from_le_bytes)
}

fn flag_of(argument: &[u8]) -> Option<bool> {
    match argument {
        [0] => Some(false),
        [1] => Some(true),
        _ => None,
    }
}
