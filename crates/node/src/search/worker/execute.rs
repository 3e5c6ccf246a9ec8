//! This node's share of a search.

use crate::execute::Executed;
use crate::partition::{Blocker, Refusal};
use crate::search::execute::{
    Search, SearchJob, Status, TIME_SHARE, partitions_of, result_bytes_max, timed_out_waiting,
};
use crate::search::wire::{Phase, SearchShare};
use crate::wire::Route;
use crate::worker::execute::LocalRunner;
use crate::worker::request::Invocation;
use commands::acl::FoundKeys;
use commands::search::request_of;
use commands::table::SearchOp;
use protocol::Reply;
use search::{Context, Pace, Partial};
use std::sync::Arc;

const MALFORMED: &str = "a node has sent a malformed search";
/// The client's node begins again after this error, also of release 0.2.0.
pub(super) const DROPPED: &str = "no such index: it has just been dropped";

impl LocalRunner<'_> {
    /// It is refused for now while its job runs. The reply is an array of one encoded [`Partial`].
    pub(crate) fn run_search(
        &mut self,
        call: &Invocation<'_>,
        op: SearchOp,
        routes: &[Route],
        out: &mut Vec<u8>,
    ) -> Result<Executed, Refusal> {
        let Invocation { meta, reply_to, .. } = *call;
        let mut reply = Reply::new(out, meta.version);
        let waits = if stdx::planted("time-searches-out-in-line") {
            Refusal::NotNow
        } else {
            Refusal::Locked(Blocker::Searches)
        };
        let mut job = if let Some(job) = self.queues.searches.get(reply_to).filter(|job| job.routes == routes)
        {
            job.result.as_ref().ok_or(waits)?;
            self.queues.searches.take(reply_to).expect("it was just seen")
        } else {
            self.queues.searches.take(reply_to);
            let share = SearchShare::decode(call.args.as_slice());
            let time_max = self.env.node.config.forward_timeout.mul_f64(TIME_SHARE);
            if share.as_ref().is_some_and(|it| it.index > self.env.routing.map.stores().version()) {
                return Err(Refusal::NotNow);
            } else if let Some(share) = &share
                && let Some(index) = self.env.shared.indexes.get(share.index)
                && self.queues.searches.is_full(&index, share.has_priority())
            {
                // When those before it give up waiting for the index, it does too, or it would outlast its `TIMEOUT`.
                if self.env.now >= *index.giving_up_until.lock() {
                    return Err(waits);
                }
                let partitions = partitions_of(routes, &self.env.partition_locks);
                reply.error(&format!("ERR {}", timed_out_waiting(&index, &partitions, time_max)));
                return Ok(Executed::default());
            }
            let awaited = self.executor(meta, reply_to, |executor| executor.begin_search(routes))?;
            let search = match self.search_of(call, op, share, routes) {
                Ok(search) => Search { awaited, ..search },
                Err(why) => {
                    reply.error(&format!("ERR {why}"));
                    return Ok(Executed::default());
                }
            };
            let mut job = SearchJob::new(search, self.env.now, time_max);
            job.advance(self.env.now, &*self.env.node.platform);
            job
        };

        let ended = match job.result {
            Some(_) => self.executor(meta, reply_to, |executor| executor.end_search(routes)),
            None => Err(waits),
        };
        let Ok(executed) = ended else {
            job.routes = routes.to_vec();
            self.queues.searches.keep(reply_to, job);
            return ended;
        };
        match job.result.expect("it has ended") {
            Ok(found) => {
                reply.array(1);
                reply.bulk_owned(found);
            }
            Err(why) => reply.error(&format!("ERR {why}")),
        }
        Ok(executed)
    }

    fn search_of(
        &mut self,
        call: &Invocation<'_>,
        op: SearchOp,
        share: Option<SearchShare<'_>>,
        routes: &[Route],
    ) -> search::Result<Search> {
        let SearchShare { arguments, phase, index, room, statistics, caller } = share.ok_or(MALFORMED)?;
        let index = self.env.shared.indexes.get(index).ok_or(DROPPED)?;
        let command = if phase == Phase::KeysToDelete {
            commands::table::lookup(b"ft.dropindex").ok_or(MALFORMED)?
        } else {
            call.command
        };
        let user = caller.map(|caller| self.scripts.read_caller(self.env, &caller).user);
        let (mut told, mut context) = (Partial::default(), Context::default());
        if !statistics.is_empty() {
            search::finish(told.add(statistics, &mut Pace::default()))
                .0
                .and_then(|()| context.add(&told))
                .ok_or(MALFORMED)?;
        }
        let transaction = context.transaction.as_deref().map(|id| id.try_into().map_err(|_| MALFORMED));
        Ok(Search {
            clock: self.env.node.clock.clone(),
            bytes_max: result_bytes_max(&self.env.memory.usage),
            room,
            locks: Arc::clone(&self.env.partition_locks),
            phase,
            request: match self.queues.searches.parsed.take() {
                None => request_of(op, arguments, &index.schema)?.map(Arc::new),
                parsed => parsed,
            },
            index,
            transaction: transaction.transpose()?.map(crate::base::TransactionId::from_bytes),
            context,
            partitions: partitions_of(routes, &self.env.partition_locks),
            seed: self.env.random.next_u64(),
            allowed: user.and_then(|user| FoundKeys::of(&user, call.meta.db, command, call.args)),
            touch: call.meta.touch,
            awaited: Vec::new(),
            status: Status::default(),
        })
    }
}
