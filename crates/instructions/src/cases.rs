//! The requests that are counted, where their keys live, and the replies that they must get.

use cluster::map::{Assignment, ClusterMap};
use node::stats::Counter;
use protocol::encode_command;
use stdx::{NodeId, PartitionId};

/// Requests of one pass, each with keys of its own; a multiple of what all connections send in a round.
pub(crate) const KEYS: usize = 3_840;
const VALUE: &str = "sixty-four bytes sixty-four bytes sixty-four bytes sixty-four by";
/// The node that the clients talk to.
const ASKED: NodeId = NodeId(1);

/// Whether a partition suits a key.
type Placement = fn(&Assignment) -> bool;

const PRIMARY_HERE: Placement = |it| it.primary == Some(ASKED);
const REPLICA_HERE: Placement = |it| it.primary != Some(ASKED) && it.in_sync.contains(&ASKED);
/// A replica may answer a read by itself.
const NO_COPY_HERE: Placement = |it| !it.in_sync.contains(&ASKED);

#[derive(Clone, Copy)]
enum Request {
    Get,
    Set,
    Incr,
    Ping,
    /// One `MGET` of all keys.
    GetMany,
    /// `MULTI`, an `INCR` of each key, `EXEC`.
    Transaction,
    /// `TAG.INVALIDATE` of a tag that no key has. All keys have another.
    Invalidation,
}

/// One kind of request.
pub(crate) struct Case {
    pub(crate) name: &'static str,
    pub(crate) nodes: u8,
    pub(crate) pipeline: usize,
    request: Request,
    /// One for each key of a request.
    pub(crate) placements: &'static [Placement],
    /// What each request adds to these counters of the asked node.
    pub(crate) path: &'static [(Counter, u64)],
}

const GET: Case = Case {
    name: "get",
    nodes: 1,
    pipeline: 1,
    request: Request::Get,
    placements: &[PRIMARY_HERE],
    path: &[(Counter::Forwarded, 0), (Counter::Transactions, 0)],
};
const SET: Case = Case { name: "set", request: Request::Set, ..GET };
const MGET: Case = Case { name: "mget", request: Request::GetMany, placements: &[PRIMARY_HERE; 4], ..GET };

pub(crate) const CASES: &[Case] = &[
    GET,
    SET,
    Case { name: "get-p16", pipeline: 16, ..GET },
    Case { name: "set-p16", pipeline: 16, ..SET },
    Case {
        name: "forwarded-get",
        nodes: 3,
        placements: &[NO_COPY_HERE],
        path: &[(Counter::Forwarded, 1), (Counter::Transactions, 0)],
        ..GET
    },
    Case { name: "replicated-set", nodes: 3, ..SET },
    Case {
        name: "forwarded-set",
        nodes: 3,
        placements: &[NO_COPY_HERE],
        path: &[(Counter::Forwarded, 1), (Counter::Transactions, 0)],
        ..SET
    },
    Case {
        name: "transaction",
        nodes: 3,
        pipeline: 1,
        request: Request::Transaction,
        placements: &[|it| it.primary == Some(NodeId(2)), |it| it.primary == Some(NodeId(3))],
        path: &[(Counter::Transactions, 1), (Counter::TransactionRetries, 0)],
    },
    Case { name: "incr-p16", pipeline: 16, request: Request::Incr, ..GET },
    Case { name: "ping-p16", pipeline: 16, request: Request::Ping, placements: &[], ..GET },
    MGET,
    Case { name: "replica-get-p16", nodes: 3, pipeline: 16, placements: &[REPLICA_HERE], ..GET },
    Case {
        name: "replica-mget",
        nodes: 3,
        placements: &[PRIMARY_HERE, REPLICA_HERE, PRIMARY_HERE, REPLICA_HERE],
        ..MGET
    },
    Case {
        name: "split-mget",
        nodes: 3,
        placements: &[PRIMARY_HERE, REPLICA_HERE, NO_COPY_HERE, NO_COPY_HERE],
        path: &[(Counter::Transactions, 1), (Counter::TransactionRetries, 0)],
        ..MGET
    },
    Case {
        name: "absent-tag",
        nodes: 3,
        request: Request::Invalidation,
        placements: &[|_| true],
        path: &[(Counter::Forwarded, 4), (Counter::Transactions, 0)],
        ..GET
    },
];

/// What one connection sends in a round, and what it must receive.
#[derive(Default)]
pub(crate) struct Exchange {
    pub(crate) requests: Vec<u8>,
    pub(crate) replies: String,
}

impl Exchange {
    fn push(&mut self, command: &[&str], reply: &str) {
        encode_command(&mut self.requests, &command.iter().map(|word| word.as_bytes()).collect::<Vec<_>>());
        self.replies += reply;
    }
}

impl Case {
    /// The keys of each request of a pass; they have 16 bytes.
    pub(crate) fn keys(&self, map: &ClusterMap) -> Vec<Vec<String>> {
        let partitions = map.iter().count() as u16;
        let mut names = (0..u32::MAX).map(|number| format!("key:{number:012}"));
        let mut next = |suits: &Placement| {
            let assignment = |key: &String| map.assignment(PartitionId::of_key(key.as_bytes(), partitions));
            names.find(|key| assignment(key).is_some_and(suits)).expect("a partition suits")
        };
        (0..KEYS).map(|_| self.placements.iter().map(&mut next).collect()).collect()
    }

    /// The requests with these keys in pass number `pass`.
    pub(crate) fn exchange(&self, requests: &[Vec<String>], pass: usize) -> Exchange {
        let mut exchange = Exchange::default();
        let value = format!("${}\r\n{VALUE}\r\n", VALUE.len());
        for keys in requests {
            match self.request {
                Request::Get if pass > 0 => exchange.push(&["GET", &keys[0]], &value),
                Request::GetMany if pass > 0 => {
                    let command: Vec<_> =
                        ["MGET"].into_iter().chain(keys.iter().map(String::as_str)).collect();
                    exchange.push(&command, &format!("*{}\r\n{}", keys.len(), value.repeat(keys.len())));
                }
                Request::Get | Request::GetMany | Request::Set => {
                    keys.iter().for_each(|key| exchange.push(&["SET", key, VALUE], "+OK\r\n"));
                }
                Request::Invalidation if pass > 0 => exchange.push(&["TAG.INVALIDATE", &keys[0]], "+OK\r\n"),
                Request::Invalidation => {
                    exchange.push(&["SET", &keys[0], VALUE, "TAGS", "1", "all"], "+OK\r\n");
                }
                Request::Incr => exchange.push(&["INCR", &keys[0]], &format!(":{}\r\n", pass + 1)),
                Request::Ping => exchange.push(&["PING"], "+PONG\r\n"),
                Request::Transaction => {
                    exchange.push(&["MULTI"], "+OK\r\n");
                    keys.iter().for_each(|key| exchange.push(&["INCR", key], "+QUEUED\r\n"));
                    let counts = format!(":{}\r\n", pass + 1).repeat(keys.len());
                    exchange.push(&["EXEC"], &format!("*{}\r\n{counts}", keys.len()));
                }
            }
        }
        exchange
    }
}
