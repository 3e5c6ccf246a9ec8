//! The replies of a batch, withheld until the lease has been checked.

use crate::base::{Delivery, IN_DOUBT, Owner, SlabId, TRY_AGAIN};
use crate::worker::connection::{Connection, RepliesToCome};
use crate::worker::fast_path::FastPath;
use crate::worker::fast_path::batch::CommandResult;
use crate::worker::parse::COMMANDS_MAX;
use stdx::SharedPart;

/// The replies of a batch; most need only be counted.
#[derive(Default)]
pub(crate) struct Replies {
    /// The batch ended because of the size of its last request or of its replies.
    pub(super) ends_large: bool,
    pub(super) len: usize,
    /// The value of its only reply.
    pub(super) shared: Option<SharedPart>,
    /// Bitmap of the commands that wrote.
    wrote: u64,
    /// Bitmap of the replies that wait for a commit.
    pub(super) gated: u64,
    /// Bitmap of the commands that were forwarded.
    is_forwarded: u64,
    /// Offsets: the start of the first reply that waits, then the end of it and of each later one.
    edges: Vec<usize>,
}

const _: () = assert!(COMMANDS_MAX <= u64::BITS as usize, "a run has a bit for each of its commands");

impl Replies {
    pub(super) fn clear(&mut self) {
        (self.len, self.wrote, self.gated, self.is_forwarded) = (0, 0, 0, 0);
        self.edges.clear();
    }

    /// Adds the reply from `start` to `end` of the output.
    #[inline(always)]
    pub(super) fn push(
        &mut self,
        start: usize,
        end: usize,
        CommandResult { waits, wrote, is_forwarded }: CommandResult,
    ) {
        self.wrote |= u64::from(wrote) << self.len;
        self.gated |= u64::from(waits) << self.len;
        self.is_forwarded |= u64::from(is_forwarded) << self.len;
        self.len += 1;
        if !self.all_known() {
            self.note(start, end);
        }
    }

    /// Whether no reply waits, so that further ready replies need no offsets.
    #[inline]
    pub(super) fn all_known(&self) -> bool {
        self.gated | self.is_forwarded == 0
    }

    /// A bit for each reply that is forwarded or gated.
    #[inline]
    pub(super) fn waiting(&self) -> u64 {
        self.gated | self.is_forwarded
    }

    fn note(&mut self, start: usize, end: usize) {
        if self.edges.is_empty() {
            self.edges.push(start);
        }
        self.edges.push(end);
    }

    /// The result of each command, in order.
    fn iter(&self) -> impl Iterator<Item = CommandResult> + use<> {
        let wrote = self.wrote;
        let gated = self.gated;
        let is_forwarded = self.is_forwarded;
        let is_in = |bits: u64, at: usize| bits >> at & 1 == 1;
        (0..self.len).map(move |at| CommandResult {
            waits: is_in(gated, at),
            wrote: is_in(wrote, at),
            is_forwarded: is_in(is_forwarded, at),
        })
    }
}

impl FastPath<'_> {
    /// Gives the connection the shared value of a batch of one step. A reply that has to wait gets a copy.
    #[cold]
    pub(super) fn keep_shared(
        &mut self,
        connection: &mut Connection,
        out: &mut Vec<u8>,
        replies: &mut Replies,
    ) {
        let Some(part) = replies.shared.take() else { return };
        if let Some(end) = replies.edges.last_mut() {
            *end += part.bytes.len();
            part.copy_into(out, 0);
        } else {
            self.queues.shared_bytes_left -= part.bytes.len();
            connection.shared = Some(part);
        }
    }

    /// Replaces the replies with errors after the lease expired during the batch: values read may be stale,
    /// and writes may or may not survive.
    pub(super) fn withhold(
        &mut self,
        conn_id: SlabId,
        mut places: RepliesToCome,
        base: usize,
        out: &mut Vec<u8>,
        replies: &mut Replies,
    ) {
        out.truncate(base);
        replies.edges.clear();
        replies.shared = None;
        for result in replies.iter() {
            let slot = places.gated();
            places.answered(result.waits || result.is_forwarded);
            let start = out.len();
            if !result.is_forwarded {
                out.extend_from_slice(if result.wrote { IN_DOUBT } else { TRY_AGAIN });
            }
            if result.waits || result.is_forwarded || !replies.edges.is_empty() {
                replies.note(start, out.len());
            }
            if result.waits {
                let reply_to = self.env.reply_to(Owner::Connection(conn_id), slot);
                self.queues.deliveries.push_back((reply_to, Delivery::Unconfirmed { wrote: result.wrote }));
            }
        }
    }
}

/// Hands a batch's replies to the connection. If `direct`, `out` starts with the connection's output.
/// `version` is the routing version under which commands were forwarded.
pub(super) fn publish(
    connection: &mut Connection,
    direct: bool,
    mut out: Vec<u8>,
    replies: &Replies,
    version: u64,
) {
    let first_open = (replies.gated | replies.is_forwarded).trailing_zeros() as usize;
    if direct && first_open >= replies.len {
        connection.output = out;
        return;
    }
    // The replies before the first waiting one are all ready, and are queued as one.
    let open_at = replies.edges.first().copied().unwrap_or(out.len());
    if !direct && open_at > 0 {
        connection.reply(out.get(..open_at).unwrap_or_default());
    }
    let open = replies.iter().skip(first_open);
    for (result, (&start, &end)) in open.zip(replies.edges.iter().zip(replies.edges.iter().skip(1))) {
        let reply = out.get(start..end).unwrap_or_default();
        if result.is_forwarded {
            if connection.in_flight == 0 {
                connection.in_flight_version = version;
            }
            connection.await_reply(false, false);
        } else if result.waits {
            connection.gate(reply, 1);
        } else {
            connection.reply(reply);
        }
    }
    if direct {
        out.truncate(open_at);
        connection.output = out;
    }
}
