//! TAG.INVALIDATE and DELPREFIX outside transactions: they pass over the partitions, and lock no keys.
//!
//! In a *pass*, every primary runs the command in those of its partitions that can take it now, and names the
//! others. Each of those then gets a request of its own, which waits for locks and handovers like any
//! command.
//!
//! During a pass, old data may get from a partition that is still to come to one that is done: by a RENAME,
//! or in a value that a client computes from it. So passes are repeated until no partition has seen a write
//! of such a key between two of them ([`store::Partition::probe`]). No such key existed anywhere when the
//! last pass began, and that pass has voided all earlier cache leases. If writes keep coming, a transaction
//! ends it. Usually two passes do, because such writes and leases wait between the first and the second
//! ([`crate::partition::running_invalidations`]).
//!
//! Most tags have no keys, so two cheap passes that only search come first ([`crate::execute::tag_search`]).
//! If they find no key and no write between them, the same argument holds, and nothing more is needed.

pub(crate) mod merged;

use crate::base::{Delivery, IN_DOUBT, ReplyTo};
use crate::execute::invalidation::PassReport;
use crate::execute::tag_search::needs_passes;
use crate::transaction::worker::scheduling::Hints;
use crate::wire::Scope;
use crate::worker::Worker;
use crate::worker::env::Env;
use crate::worker::fan_out::then::{Invalidating, Progress, Then};
use crate::worker::request::{Invocation, Meta, Outcome, meta_of};
use crate::worker::route::fan_out::is_half_done;
use crate::worker::route::scatter::start_shares;
use cluster::FeatureLevel;
use commands::Args;
use protocol::Reply;
use stdx::PartitionId;

/// Passes before it resorts to a transaction.
const PASSES_MAX: u32 = 4;

/// Starts the first pass; `None` if there is no map yet.
pub(super) fn begin_invalidation(
    worker: &mut Worker,
    call: &Invocation<'_>,
    out: &mut Vec<u8>,
) -> Option<Outcome> {
    if worker.env.routing.partitions() == 0 {
        return None;
    }
    if worker.env.limits.replicas_min > 0
        || worker.env.node.shortcuts.cannot_persist()
        || worker.env.routing.map.has_full_disks()
    {
        // Only a transaction can be refused as a whole.
        return Some(worker.transaction_runner().begin_transaction(call, Hints::default(), out));
    }
    let is_search = is_worth_a_search(&worker.env, call);
    start_pass(worker, call, Progress { is_search, ..Progress::default() });
    // A later write of the connection must not be hit by a later pass.
    Some(Outcome::Deferred)
}

/// Not if a key with one of the tags is here: the search would cost a round trip for nothing.
fn is_worth_a_search(env: &Env, call: &Invocation<'_>) -> bool {
    let (routing, db) = (&env.routing, call.meta.db);
    let tags = commands::tags::invalidated_tags(call.command, call.args);
    let mut own = env.partition_locks.iter().filter(|it| routing.primary(it.id) == Some(routing.me));
    !tags.is_empty()
        && routing.layout().width(db) > 1
        && routing.map.feature_level() >= FeatureLevel::V0_2
        && !(routing.has_partners() && own.any(|it| needs_passes(&it.state.lock(), db, tags)))
}

fn start_pass(worker: &mut Worker, call: &Invocation<'_>, progress: Progress) {
    let routing = &worker.env.routing;
    let partitions = routing.layout().home(call.meta.db).map_or_else(|| routing.all(), |home| vec![home]);
    // While a partition has no primary, they wait as one share, which is split when it is retried.
    let shares = worker.env.routing.shares_of(&partitions).unwrap_or_else(|| vec![partitions]);
    send_invalidation(worker, call, shares, progress);
}

fn send_invalidation(
    worker: &mut Worker,
    call: &Invocation<'_>,
    shares: Vec<Vec<PartitionId>>,
    progress: Progress,
) {
    let Invocation { command, args, meta, .. } = *call;
    let state = Invalidating { command, request: meta.request(args), deadline: meta.deadline, progress };
    let routing = &worker.env.routing;
    let holds_writes = progress.passes == 0
        && routing.layout().width(meta.db) > 1
        && routing.map.feature_level() >= FeatureLevel::V0_2;
    let scope = match (progress.is_search, holds_writes) {
        (true, _) => Scope::TagSearch,
        (false, true) => Scope::FirstPass,
        (false, false) => Scope::Partitions,
    };
    let meta = Meta { scope, ..*meta };
    start_shares(worker, &Invocation { meta: &meta, ..*call }, shares, Then::Invalidation(Box::new(state)));
}

/// All parts in flight have answered.
pub(crate) fn invalidation_answered(
    worker: &mut Worker,
    state: &Invalidating,
    reply_to: ReplyTo,
    parts: &[Vec<u8>],
) {
    let mut progress = state.progress;
    let mut report = PassReport { digest: progress.digest, ..PassReport::default() };
    if let Some(error) = parts.iter().find(|part| !report.merge(part)) {
        // Once any partition is done, "not executed" would be wrong.
        let has_lost_pass = worker
            .peers
            .ids
            .lost_pass_at
            .is_some_and(|at| at + worker.env.node.config.forward_timeout >= state.deadline);
        let has_begun =
            !progress.is_search && (progress != Progress::default() || is_half_done(parts) || has_lost_pass);
        let error = if has_begun { IN_DOUBT } else { error };
        return worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(error.to_vec())));
    }
    progress.digest = report.digest;
    let argv: Vec<&[u8]> = state.request.argv.iter().collect();
    // Each pass may meet a failover or a hand-over of its own.
    let meta = meta_of(
        &state.request,
        if report.left_out.is_empty() { worker.env.deadline() } else { state.deadline },
    );
    let call = Invocation { command: state.command, args: Args::new(&argv), meta: &meta, reply_to };
    if report.has_found {
        return start_pass(worker, &call, Progress::default());
    }
    if !report.left_out.is_empty() {
        let left = report.left_out.iter().map(|partition| vec![*partition]).collect();
        return send_invalidation(worker, &call, left, progress);
    }
    let next = Progress { passes: progress.passes + 1, former: Some(progress.digest), digest: 0, ..progress };
    let mut out = Vec::new();
    // Equal digests: no such key was written between the two passes. One partition needs one pass.
    if progress.former == next.former || worker.env.routing.layout().width(meta.db) == 1 {
        Reply::new(&mut out, meta.version).ok();
    } else if progress.is_search && progress.former.is_some() {
        return start_pass(worker, &call, Progress::default());
    } else if next.passes < PASSES_MAX {
        return start_pass(worker, &call, next);
    } else if worker.transaction_runner().begin_transaction(&call, Hints::default(), &mut out)
        != Outcome::Ready
    {
        return;
    }
    worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(out)));
}
