//! What follows when the parts of an operation have been answered.

use crate::base::{Argv, Delivery, ReplyTo, ScanPlan, SlabId, TransactionId};
use crate::transaction::message::Response;
use crate::wire::Request;
use crate::worker::exec_plan::ExecPlan;
use crate::worker::fan_out::operations::Continuation;
use crate::worker::request::Routes;
use commands::{Command, Merge};
use stdx::{Mono, NodeId, PartitionId};

/// What is done with the replies.
pub(crate) enum Then {
    /// Merge those of the shares of the partitions.
    MergePartitions { merge: Merge, writes: bool },
    /// Merge those of this node and the others; a node that does not answer counts as empty.
    MergeNodes { merge: Merge, is_publish: bool },
    /// Merge the parts of one SCAN call.
    Scan(ScanPlan),
    /// Send this reply, whatever they are.
    Reply(Vec<u8>),
    /// The only one answers all these requests.
    ReplyToAll(Vec<ReplyTo>),
    /// They are the tokens of these watched keys.
    Watch { connection: SlabId, keys: Vec<(u8, Vec<u8>)> },
    /// A round of this transaction ends.
    Round(SlabId),
    /// The same for an MGET on the fast path.
    SplitRead(SlabId),
    /// The participants of a transaction have committed it.
    Commit(Commit),
    /// The participants have said what they know of a transaction's outcome.
    Recovery(Box<Recovery>),
    /// They have the completion records of the requests with these sequences.
    Doubts(Vec<u64>),
    /// One reply for the backup of a connection: from a node, or from the transaction that begins it.
    Backup { connection: SlabId, from: Option<NodeId> },
    /// They are changes for the follower on this connection.
    Pull(SlabId),
    /// TAG.INVALIDATE or DELPREFIX ends, or goes into its next phase.
    Invalidation(Box<Invalidating>),
    /// Likewise a search.
    Search(Box<Searching>),
    /// An EXEC goes on, with the reply of its keyed commands or of one of the others.
    Exec(ExecPlan),
    /// They are the answers to a query.
    Answers(Box<AfterQuery>),
}

/// A commit that is on its way, or an abort that replies wait for.
pub(crate) struct Commit {
    pub(crate) id: TransactionId,
    /// Those that keep an outcome record.
    pub(crate) partitions: Vec<PartitionId>,
    /// The replies that wait for it.
    pub(crate) replies: Vec<(ReplyTo, Delivery)>,
}

/// What has waited for the answers to a query.
pub(crate) enum AfterQuery {
    /// A session command runs again, with the answers.
    Rerun { conn_id: SlabId, command: &'static Command, argv: Argv, reply_to: ReplyTo },
    /// An EVALSHA is retried if its script was found.
    Script { request: Request, reply_to: ReplyTo, deadline: Mono },
    /// The EXEC of this connection goes on.
    Exec(SlabId),
    /// Replies go out, such as the confirmation of a subscription.
    Deliver(Vec<(ReplyTo, Delivery)>),
    /// These transactions have published their messages, and release their locks.
    Published(Vec<SlabId>),
    /// The same for one whose coordinator is gone.
    Republished(Box<Recovery>),
    /// A PUBLISH that has reached no other node is answered, or is in doubt.
    Publish { reply_to: ReplyTo, reply: Vec<u8> },
    /// A tracking client learns if an invalidation has not reached the connection that it redirects to.
    Invalidated { client: SlabId, target: u64 },
    /// An `FT.CURSOR` gets the reply of the node that has the cursor.
    Cursor(ReplyTo),
    /// A WAIT or WAITAOF goes on.
    Wait(ReplyTo),
    /// A round of [`crate::memory::store_limits`] ends.
    Usage,
    /// The other nodes have reported their `CLIENT PAUSE`.
    Pause { requested_at: Mono },
}

/// A transaction whose participants are being asked.
pub(crate) struct Recovery {
    pub(crate) id: TransactionId,
    /// The partitions here that have a record of it.
    pub(crate) routes: Routes,
    pub(crate) is_undecided: bool,
    pub(crate) participants: Vec<PartitionId>,
}

/// A search whose parts are in flight.
pub(crate) struct Searching {
    pub(crate) request: Request,
    pub(crate) began: Mono,
    pub(crate) deadline: Mono,
    /// That of the map when the deadline was set.
    pub(crate) map_version: stdx::MapVersion,
    pub(crate) index: u64,
    pub(crate) schema: std::sync::Arc<search::Schema>,
    pub(crate) parsed: Option<std::sync::Arc<search::Request>>,
    /// The cursor that it reads, whose request the primaries get.
    pub(crate) cursor: Option<crate::search::cursors::OpenCursor>,
    /// That of its MULTI, which pauses for it.
    pub(crate) transaction: Option<TransactionId>,
    /// For the results of all primaries together.
    pub(crate) room: crate::search::wire::Room,
    /// The sum of those of the primaries.
    pub(crate) statistics: search::Partial,
    pub(crate) phase: crate::search::wire::Phase,
    /// `Some` while the part is the deletion of the keys that were found.
    pub(crate) has_more_keys: Option<bool>,
}

/// An invalidation whose parts are in flight.
pub(crate) struct Invalidating {
    pub(crate) command: &'static Command,
    pub(crate) request: Request,
    pub(crate) deadline: Mono,
    pub(crate) progress: Progress,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Progress {
    /// The passes only look for keys so far.
    pub(crate) is_search: bool,
    /// Passes that are complete.
    pub(crate) passes: u32,
    /// The sum of the digests of the last of them.
    pub(crate) former: Option<u64>,
    /// That of the current pass so far.
    pub(crate) digest: u64,
}

impl Continuation for Then {
    #[inline]
    fn is_decided_by(&self, reply: &[u8]) -> bool {
        match self {
            // One participant's failure aborts the attempt.
            Then::Round(_) | Then::SplitRead(_) => !matches!(Response::decode(reply), Response::Done { .. }),
            Then::Doubts(_) => !matches!(Response::decode(reply), Response::Completions(..)),
            // One node that has the script is enough.
            Then::Answers(after) => {
                matches!(**after, AfterQuery::Script { .. }) && reply.starts_with(b"*1\r\n")
            }
            _ => false,
        }
    }
}
