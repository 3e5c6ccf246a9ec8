//! This node's share of a SCAN or of an invalidation.

use crate::execute::Executed;
use crate::execute::invalidation::PassReport;
use crate::partition::Refusal;
use crate::partition::running_invalidations::Target;
use crate::wire::Route;
use crate::wire::Scope;
use crate::worker::execute::LocalRunner;
use crate::worker::request::Invocation;
use commands::Gather;
use commands::generic::scan;
use commands::table::PartitionFn;
use protocol::Reply;
use std::sync::Arc;
use stdx::Random;

impl LocalRunner<'_> {
    pub(crate) fn run_scan(
        &mut self,
        call: &Invocation<'_>,
        routes: &[Route],
        out: &mut Vec<u8>,
    ) -> Result<Executed, Refusal> {
        let Invocation { args, meta, reply_to, .. } = *call;
        let partitions = self.env.routing.layout().width(meta.db);
        let request = match scan::parse_scan(call.command, args, self.env.routing.layout(), meta.db) {
            Ok(request) => request,
            Err(text) => {
                Reply::new(out, meta.version).error(&text);
                return Ok(Executed::default());
            }
        };
        let (first, begin) = scan::split_cursor(request.cursor);
        let mut keys = Vec::new();
        let mut looked_at = 0;
        let mut cursor = 0;
        let mut total = Executed::default();
        for route in routes {
            let Some(rank) = self.env.routing.layout().rank(meta.db, route.partition) else { continue };
            let budget = request.count.saturating_sub(looked_at).max(1);
            let mut inner = if rank == first { begin } else { 0 };
            let done = match self.executor(meta, reply_to, |executor| {
                let rules = executor.layout.prefix_rules();
                executor.read_partition(*route, &mut |context| {
                    inner = scan::scan_partition(
                        context,
                        &request,
                        rules,
                        inner,
                        budget,
                        &mut looked_at,
                        &mut keys,
                    );
                })
            }) {
                Ok(done) => done,
                Err(refusal) if total.gates == 0 => return Err(refusal),
                // The keys found so far already wait for commits; the client's next call gets the rest.
                Err(_) => break,
            };
            total.lease_lost |= done.lease_lost;
            total.gates += done.gates;
            cursor = scan::cursor_after(rank, inner, partitions);
            if inner != 0 || looked_at >= request.count {
                break;
            }
        }
        request.form.reply(cursor, &keys, &mut Reply::new(out, meta.version));
        Ok(total)
    }

    /// Runs this primary's share. A share of one partition is refused rather than left out, so that it waits.
    pub(crate) fn run_invalidation(
        &mut self,
        call: &Invocation<'_>,
        local: PartitionFn,
        routes: &[Route],
        out: &mut Vec<u8>,
    ) -> Result<Executed, Refusal> {
        let Invocation { command, args, meta, reply_to } = *call;
        let mut report = PassReport::default();
        if meta.scope == Scope::TagSearch {
            let tags = commands::tags::invalidated_tags(command, args);
            let executed =
                self.executor(meta, reply_to, |executor| executor.search_tags(tags, routes, &mut report))?;
            report.write(&mut Reply::new(out, meta.version));
            return Ok(executed);
        }
        let target = Arc::new(Target::of(meta.db, command, args));
        let mut gather = Gather::new(Random::seeded(0));
        let mut total = Executed::default();
        self.executor(meta, reply_to, |executor| {
            executor.check(routes)?;
            for route in routes {
                let done = match executor.invalidate(local, args, &target, *route, &mut gather) {
                    Ok(done) => done,
                    Err(refusal) if routes.len() == 1 => return Err(refusal),
                    Err(_) => {
                        report.left_out.push(route.partition);
                        continue;
                    }
                };
                if done.wrote {
                    executor.shared.memory.eviction.note_reclaimable(route.partition);
                }
                total.lease_lost |= done.lease_lost;
                total.wrote |= done.wrote;
                total.gates += done.gates;
                report.add(*route, std::mem::take(&mut gather.sum).cast_unsigned());
            }
            Ok(())
        })?;
        report.write(&mut Reply::new(out, meta.version));
        Ok(total)
    }
}
