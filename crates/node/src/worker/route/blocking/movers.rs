//! A worker announces its blocked [movers](crate::shared::movers), and holds pipelines for those of all workers.

use crate::base::SlabId;
use crate::shared::movers::End;
use crate::wire::{Message, Notice};
use crate::worker::Worker;
use crate::worker::blocked::Blocked;
use crate::worker::connection::Connection;
use crate::worker::env::Env;
use crate::worker::parse::{Argv, ParsedBatch};
use cluster::FeatureLevel;
use commands::{Args, Run};
use std::ops::Range;

fn buckets_of(mover: &Blocked) -> impl Iterator<Item = u16> {
    let keys = mover.request.argv.iter().skip(1);
    [End::Source, End::Destination].into_iter().zip(keys).map(|(end, key)| end.bucket(key))
}

/// A client begins to wait.
pub(super) fn announce(worker: &mut Worker, key: SlabId) {
    let blocking = &mut worker.blocking;
    let Some(mover) = blocking.blocked.get(key).filter(|it| it.moves()) else { return };
    blocking.movers.insert(key);
    let new = Vec::from_iter(buckets_of(mover).filter(|it| !blocking.mover_buckets.contains(it)));
    if !new.is_empty() {
        worker.env.shared.movers.update(&mut blocking.mover_buckets, &new, false);
        tell(worker, &new, false);
    }
}

/// Withdraws the movers that have ended, and tells new links of the others.
pub(crate) fn maintain_movers(worker: &mut Worker) {
    let blocking = &mut worker.blocking;
    if blocking.mover_buckets.is_empty() {
        return;
    }
    let (movers, buckets) = (blocking.movers.len(), blocking.mover_buckets.len());
    blocking.movers.retain(|key| blocking.blocked.get(*key).is_some());
    if blocking.movers.len() < movers {
        let all = blocking.movers.iter().filter_map(|key| blocking.blocked.get(*key)).flat_map(buckets_of);
        worker.env.shared.movers.update(&mut blocking.mover_buckets, &Vec::from_iter(all), true);
    }
    let has_shrunk = blocking.mover_buckets.len() < buckets;
    tell(worker, &[], has_shrunk);
}

/// Sends the `new` buckets, or all of them if they `have_shrunk` or a link has not had them.
fn tell(worker: &mut Worker, new: &[u16], have_shrunk: bool) {
    if worker.env.routing.map.feature_level() < FeatureLevel::V0_3 {
        return;
    }
    for link_id in Vec::from_iter(worker.peers.outbound().values().copied()) {
        let Some(link) = worker.peers.link_mut(link_id) else { continue };
        let are_all = !std::mem::replace(&mut link.has_told_movers, true) || have_shrunk;
        if are_all || !new.is_empty() {
            let all = || Vec::from_iter(worker.blocking.mover_buckets.iter().copied());
            let buckets = if are_all { all() } else { new.to_vec() };
            worker.sender().tell(link_id, Message::Notice(Notice::Movers { buckets, are_all }));
        }
    }
}

/// The end of those of a connection's `steps` that cannot overtake a move which its earlier writes set off.
#[cold]
pub(crate) fn steps_before_moves(
    env: &Env,
    connection: &mut Connection,
    batch: &ParsedBatch,
    input: &[u8],
    steps: Range<usize>,
) -> usize {
    let is_answered = connection.is_direct();
    // What a MULTI has queued is yet to come.
    connection.may_wake_mover &= !is_answered || connection.transaction.is_some();
    for at in steps.clone() {
        let Some(command) = batch.step(at).and_then(|step| step.command) else { continue };
        let may_wake = command.notifies() || matches!(command.run, Run::Script(_));
        if !(may_wake || connection.may_wake_mover) {
            continue;
        }
        let mut argv = Argv::new();
        batch.argv(at, input, &mut argv);
        let args = Args::new(&argv);
        let names = |end| {
            command
                .key_positions(args)
                .filter_map(|at| args.get(at))
                .any(|key| env.shared.movers.has(end, key))
        };
        if connection.may_wake_mover
            && (at > steps.start || !is_answered)
            && names(End::Destination)
            && !stdx::planted("overtake-a-move")
        {
            return at;
        }
        connection.may_wake_mover |= may_wake && names(End::Source);
    }
    steps.end
}
