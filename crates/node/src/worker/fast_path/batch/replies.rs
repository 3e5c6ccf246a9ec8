//! The replies of a run, until the lease allows them to be seen.

use super::CommandResult;
use crate::base::errors::{IN_DOUBT, TRY_AGAIN};
use crate::base::reply_to::{Delivery, Owner};
use crate::base::slab::SlabId;
use crate::worker::Worker;
use crate::worker::client::connection::{Connection, RepliesToCome};
use crate::worker::fast_path::parsed_batch::COMMANDS_MAX;

/// The replies of a run: of most nothing needs to be known but that they are there.
#[derive(Default)]
pub(crate) struct Replies {
    pub(super) len: usize,
    /// By bits, those of commands that wrote.
    wrote: u64,
    /// By bits, those that wait for a commit.
    gated: u64,
    /// By bits, those of commands that were sent to another node.
    is_forwarded: u64,
    /// Where the first one that waits begins, and each ends from that one on.
    edges: Vec<usize>,
}

const _: () = assert!(COMMANDS_MAX <= u64::BITS as usize, "a run has a bit for each of its commands");

impl Replies {
    pub(super) fn clear(&mut self) {
        (self.len, self.wrote, self.gated, self.is_forwarded) = (0, 0, 0, 0);
        self.edges.clear();
    }

    /// One more, from `start` to `end` of the output.
    #[inline(always)]
    pub(super) fn push(
        &mut self,
        (start, end): (usize, usize),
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

    /// Whether none waits for anything, so that nothing needs to be noted of another such.
    #[inline]
    pub(super) fn all_known(&self) -> bool {
        self.gated | self.is_forwarded == 0
    }

    fn note(&mut self, start: usize, end: usize) {
        if self.edges.is_empty() {
            self.edges.push(start);
        }
        self.edges.push(end);
    }

    /// Whether the commands, one after the other, wrote, whether their replies wait, and whether they are elsewhere.
    fn iter(&self) -> impl Iterator<Item = CommandResult> + use<> {
        let (wrote, gated, is_forwarded) = (self.wrote, self.gated, self.is_forwarded);
        let is_in = |bits: u64, at: usize| bits >> at & 1 == 1;
        (0..self.len).map(move |at| CommandResult {
            waits: is_in(gated, at),
            wrote: is_in(wrote, at),
            is_forwarded: is_in(is_forwarded, at),
        })
    }
}

impl Worker {
    /// The lease ran out while the commands ran: what was read may be overwritten elsewhere by now, and what was written
    /// may or may not survive.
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
                let reply_to = self.reply_to(Owner::Connection(conn_id), slot);
                self.deliveries.push_back((reply_to, Delivery::Unconfirmed { wrote: result.wrote }));
            }
        }
    }
}

/// Hands the replies of a run, all that `out` has beyond the connection's output if that is `direct`, to the connection.
/// Commands were sent on under the map of `version`.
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
    // What comes before the first reply that waits belongs together: it is ready, or stands behind what is not.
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
