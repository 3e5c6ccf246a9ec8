//! The commit protocol of one attempt, as its coordinator sees it. It has no clock, link or worker.
//!
//! It alternates between two inputs, and answers each with a [`Decision`]. Its caller plans operations until it
//! needs a result or has planned all, and says so. It then sends the round, and hands over the responses.

use super::Rounds;
use super::message::{End, Header, Kind, Refused, Response};
use super::time::outlasts;
use crate::base::{TRY_AGAIN, TransactionId};
use smallvec::SmallVec;
use std::time::Duration;
use stdx::{NodeId, planted};

/// What the caller has to do next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Decision {
    /// Plan further operations.
    Plan,
    /// Send a round with this end to [`Coordinator::addressed`].
    Send(End),
    /// The attempt has committed. If it `is_prepared`, the participants have yet to be told.
    Commit { is_prepared: bool },
    /// It has not committed and never will: have the participants roll it back.
    Abort(Refused),
    /// It may have committed: leave that to the participants' [recovery](super::votes).
    Abandon,
}

/// The state of the protocol. The operations and their results are in [`Rounds`].
#[derive(Default)]
pub(crate) struct Coordinator {
    /// The attempt reads without locks, in one round.
    pub(crate) is_unlocked: bool,
    /// Its replies wait for its commit: that wakes a client which moves an element, or raises events that those of
    /// later commands must follow.
    pub(crate) awaits_commit: bool,
    /// The participants of the round under way. This node is first: if it refuses, the others need not be asked.
    pub(crate) addressed: SmallVec<usize, 4>,
    /// The participant that has refused a round.
    pub(crate) refused_by: Option<NodeId>,
    /// The end of the round under way.
    round: Option<End>,
}

impl Coordinator {
    pub(crate) fn new(is_unlocked: bool, awaits_commit: bool) -> Coordinator {
        Coordinator { is_unlocked, awaits_commit, ..Coordinator::default() }
    }

    /// Planning has stopped: it `is_complete`, or needs the results of the queued operations.
    pub(crate) fn planned(&mut self, rounds: &Rounds, is_complete: bool, me: NodeId) -> Decision {
        assert!(self.round.is_none(), "one round is under way at a time");
        let has_read = self.is_unlocked && rounds.sent > 0;
        if is_complete && (rounds.participants.is_empty() || has_read && rounds.queued_bytes() == 0) {
            return Decision::Commit { is_prepared: false };
        } else if has_read {
            return Decision::Abort(Refused::NeedsLocks);
        } else if rounds.is_unavailable {
            return Decision::Abort(Refused::Unavailable);
        }
        let end = match (rounds.has_writes, rounds.participants.len()) {
            _ if self.is_unlocked => End::Unlocked,
            _ if !is_complete => End::Continue,
            // No lock is released before the last one has been taken.
            (false, 2..) if rounds.takes_more_locks() && !planted("skip-validation") => End::Continue,
            (false, _) => End::Validate,
            // Messages are published between the prepare and the release of the locks.
            (true, 1) if !rounds.has_messages => End::Decide,
            (true, _) => End::Prepare,
        };
        (self.round, self.addressed) = (Some(end), rounds.addressed(end));
        self.addressed.sort_by_key(|at| rounds.participants[*at].node != me);
        Decision::Send(end)
    }

    /// What the steps of a round say about locks, which decides whether they may wait.
    pub(crate) fn header(&self, rounds: &Rounds, end: End, id: TransactionId) -> Header {
        Header {
            holds_locks: rounds.sent > 0 || self.addressed.len() > 1,
            has_all_locks: !rounds.takes_locks
                || matches!(end, End::Decide | End::Prepare) && rounds.participants.len() == 1,
            ..Header::of(Kind::Step(end), id)
        }
    }

    /// Takes the responses to a round, in the order of `addressed`; those behind a refusal may be missing. The attempt
    /// has run for `elapsed`. `ran` gets the nanoseconds that a node has spent on each request.
    pub(crate) fn responded(
        &mut self,
        rounds: &mut Rounds,
        responses: &[Vec<u8>],
        elapsed: Duration,
        mut ran: impl FnMut(NodeId, u16, u64),
    ) -> Decision {
        let end = self.round.take().expect("a round is under way");
        let (mut is_unknown, mut is_prepared, mut unchanged) = (false, true, Duration::MAX);
        for (&at, bytes) in self.addressed.iter().zip(responses) {
            let node = rounds.participants[at].node;
            match response_of(bytes) {
                Response::Refused(refused) => {
                    self.refused_by = Some(node);
                    return Decision::Abort(refused);
                }
                Response::Done { is_committed, unchanged_for, results } => {
                    self.awaits_commit |= Response::announces_move(bytes);
                    is_unknown |= !rounds.take_results(at, results, |member, nanos| ran(node, member, nanos));
                    (is_prepared, unchanged) = (!is_committed, unchanged.min(unchanged_for));
                }
                Response::Unknown | Response::Votes(..) | Response::Completions(..) => is_unknown = true,
            }
        }
        match end {
            End::Prepare | End::Decide if is_unknown && !planted("abort-what-is-in-doubt") => {
                Decision::Abandon
            }
            _ if is_unknown => Decision::Abort(Refused::Unavailable),
            End::Unlocked if !outlasts(unchanged, elapsed) => Decision::Abort(Refused::NeedsLocks),
            End::Continue | End::Unlocked => Decision::Plan,
            End::Validate => Decision::Commit { is_prepared: false },
            End::Prepare | End::Decide => Decision::Commit { is_prepared },
        }
    }
}

/// Decodes a participant's response, or the link's error in its place. Only a step that never ran, or did not
/// write, gets TRYAGAIN.
pub(crate) fn response_of(bytes: &[u8]) -> Response<'_> {
    if bytes == TRY_AGAIN { Response::Refused(Refused::Unavailable) } else { Response::decode(bytes) }
}
