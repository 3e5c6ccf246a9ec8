//! This node's share of a search.

use crate::execute::Executed;
use crate::partition::Refusal;
use crate::search::execute::{Search, SearchJob, Status, result_bytes_max};
use crate::search::wire::{Phase, SearchShare};
use crate::wire::Route;
use crate::worker::execute::LocalRunner;
use crate::worker::request::Invocation;
use commands::acl::FoundKeys;
use commands::search::request_of;
use commands::table::SearchOp;
use protocol::Reply;
use search::Partial;
use std::sync::Arc;

const MALFORMED: &str = "a node has sent a malformed search";
/// A search may take this share of `forward-timeout-ms`: after half, a peer's request would be returned.
const TIME_SHARE: f64 = 0.4;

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
        if self.queues.searches.get(reply_to).is_none_or(|job| job.search.routes != routes) {
            self.queues.searches.take(reply_to);
            let share = SearchShare::decode(call.args.as_slice());
            if self.queues.searches.is_full()
                || share.as_ref().is_some_and(|it| it.index > self.env.routing.map.stores().version())
            {
                return Err(Refusal::NotNow);
            }
            let awaited = self.executor(meta, reply_to, |executor| executor.begin_search(routes))?;
            let search = match self.search_of(call, op, share, routes) {
                Ok(search) => Search { awaited, ..search },
                Err(why) => {
                    reply.error(&format!("ERR {why}"));
                    return Ok(Executed::default());
                }
            };
            let mut job = SearchJob::new(
                search,
                self.env.now,
                self.env.node.config.forward_timeout.mul_f64(TIME_SHARE),
            );
            job.advance(self.env.now);
            self.queues.searches.keep(reply_to, job);
        }

        self.queues.searches.get(reply_to).and_then(|job| job.result.as_ref()).ok_or(Refusal::NotNow)?;
        let executed = self.executor(meta, reply_to, |executor| executor.end_search(routes))?;
        match self.queues.searches.take(reply_to).and_then(|job| job.result).expect("it was just seen") {
            Ok(found) => {
                reply.array(1);
                reply.bulk_owned(found.encode());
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
        let SearchShare { arguments, phase, index, statistics, caller } = share.ok_or(MALFORMED)?;
        let index = self.env.shared.indexes.get(index).ok_or("no such index: it has just been dropped")?;
        let command = if phase == Phase::KeysToDelete {
            commands::table::lookup(b"ft.dropindex").ok_or(MALFORMED)?
        } else {
            call.command
        };
        let user = caller.map(|caller| self.scripts.read_caller(self.env, &caller).user);
        let mut sums = (!statistics.is_empty()).then(Partial::default);
        sums.iter_mut().try_for_each(|sums| sums.add(statistics)).ok_or(MALFORMED)?;
        Ok(Search {
            clock: self.env.node.clock.clone(),
            bytes_max: result_bytes_max(&self.env.memory.usage),
            locks: Arc::clone(&self.env.partition_locks),
            routes: routes.to_vec(),
            phase,
            request: request_of(op, arguments, &index.schema)?,
            index,
            statistics: sums,
            allowed: user.and_then(|user| FoundKeys::of(&user, call.meta.db, command, call.args)),
            touch: call.meta.touch,
            awaited: Vec::new(),
            status: Status::default(),
        })
    }
}
