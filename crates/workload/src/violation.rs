//! What a checker reports: the kind of anomaly, and the few operations that show it.

use crate::Operation;
use std::fmt;

/// A kind of violation. G0, G1 and G2 are Adya's names, as Elle uses them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Anomaly {
    /// Transactions depend on each other in a cycle (G0, G1c, G-single, G2), perhaps through real time.
    Cycle,
    /// Some writes of a transaction took effect and others did not.
    HalfApplied,
    /// An acknowledged append is missing from a later read.
    LostAppend,
    /// A read shows a write of a transaction that was refused (G1a).
    AbortedRead,
    /// A read shows a state from the middle of another transaction (G1b).
    IntermediateRead,
    /// A list holds an element twice.
    Duplicate,
    /// A list holds an element that no client appended to it.
    UnknownElement,
    /// Two replies disagree on the order of a list.
    IncompatibleOrder,
    /// A transaction does not see its own reads and writes.
    Internal,
    /// The accounts do not add up.
    WrongTotal,
    /// No sequential order of the operations explains the replies.
    NotLinearizable,
    /// The search for such an order ran out of steps.
    Undecided,
    /// A cache returns data older than an answered invalidation.
    InvalidatedRead,
    /// A script's `TIME` is no later than one that an earlier script has stored.
    EarlyTime,
    /// A key is found after it was seen expired.
    Revived,
    /// A key is missing before its TTL has passed.
    ExpiredEarly,
    /// A script finds only one of two keys that expire together.
    ExpiredInScript,
    /// A document is missing that was neither deleted nor evicted.
    LostDocument,
    /// A document is found that was refused, or seen gone.
    RevivedDocument,
    /// A message arrives twice, after a later one, or although its transaction has not committed.
    WrongMessage,
    /// A subscriber misses a message and stays connected.
    LostMessage,
    /// A reply that the request must never get.
    UnexpectedReply,
}

/// An anomaly and its witness.
#[derive(Clone, Debug)]
pub struct Violation {
    /// Its kind.
    pub anomaly: Anomaly,
    /// One line on what is wrong, then the operations that show it.
    pub witness: String,
}

impl Violation {
    pub(crate) fn new(anomaly: Anomaly, summary: &str, operations: &[&Operation]) -> Violation {
        let lines = operations.iter().map(|operation| format!("\n{operation}"));
        Violation { anomaly, witness: std::iter::once(summary.to_owned()).chain(lines).collect() }
    }
}

impl fmt::Display for Anomaly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Anomaly::Cycle => "dependency cycle",
            Anomaly::HalfApplied => "half applied",
            Anomaly::LostAppend => "lost append",
            Anomaly::AbortedRead => "aborted read",
            Anomaly::IntermediateRead => "intermediate read",
            Anomaly::Duplicate => "duplicate element",
            Anomaly::UnknownElement => "unknown element",
            Anomaly::IncompatibleOrder => "incompatible order",
            Anomaly::Internal => "internal inconsistency",
            Anomaly::LostDocument => "lost document",
            Anomaly::RevivedDocument => "revived document",
            Anomaly::WrongTotal => "wrong total",
            Anomaly::NotLinearizable => "not linearizable",
            Anomaly::Undecided => "search budget exhausted",
            Anomaly::InvalidatedRead => "read of invalidated data",
            Anomaly::EarlyTime => "TIME before a stored one",
            Anomaly::Revived => "expired key found again",
            Anomaly::ExpiredEarly => "key expired early",
            Anomaly::ExpiredInScript => "key expired within a script",
            Anomaly::WrongMessage => "wrong message",
            Anomaly::LostMessage => "lost message",
            Anomaly::UnexpectedReply => "unexpected reply",
        })
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.anomaly, self.witness)
    }
}
