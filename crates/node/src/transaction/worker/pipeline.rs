//! The transaction that carries a run of one connection's pipeline (`route::pipeline`).

use crate::base::Owner;
use crate::transaction::worker::TransactionRunner;
use crate::transaction::worker::group::Group;
use crate::transaction::worker::scheduling::Hints;
use crate::worker::connection::order::Grouping;
use crate::worker::deferred::Deferred;
use crate::worker::request::{Invocation, Outcome};
use std::time::Duration;

/// How long a connection begins no run after one was undone: the next would likely meet the same obstacle.
const PAUSE: Duration = Duration::from_secs(1);

impl TransactionRunner<'_> {
    /// Adds a request to the run of its connection, or begins one with it.
    #[inline(never)]
    pub(crate) fn join_pipeline(&mut self, call: &Invocation<'_>, out: &mut Vec<u8>) -> Outcome {
        self.begin_transaction(call, Hints { is_pipelined: true, ..Hints::default() }, out)
    }

    /// Has the requests of an aborted run routed one by one, as those that another node has returned.
    pub(super) fn return_requests(&mut self, group: &mut Group) {
        if let Owner::Connection(conn_id) = group.members[0].reply_to.owner
            && let Some(connection) = self.clients.get_mut(conn_id)
        {
            connection.grouping = Grouping::Undone;
            connection.ungrouped_until = self.env.now + PAUSE;
            // Each then waits for room for its reply, and its timeout begins with its turn.
            connection.flow.is_throttled = true;
        }
        for member in group.members.drain(..) {
            let message = (*member.pipelined.expect("a run takes no other requests")).into();
            let deadline = self.env.deadline();
            self.deferred
                .take_back(Deferred { message, reply_to: member.reply_to, deadline, blocker: None }, false);
        }
        self.queues.should_retry = true;
    }
}
