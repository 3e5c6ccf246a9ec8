//! A node's steps in a save of the whole cluster, whose state is in the map (`cluster::map::Saves`).
//!
//! A proposal is repeated until the map shows it. A node that loses its quorum meanwhile leaves its part on
//! disk, and a later map decides what becomes of it.

use super::{CLUSTER_PERIOD, SaveFailure, Saver};
use cluster::map::{SaveAbort, SaveCommand, Saves};
use node::Shared;
use std::collections::BTreeSet;
use std::time::Duration;
use stdx::{Mono, PartitionId};

/// Time between two proposals of one step.
const REPEAT_PERIOD: Duration = Duration::from_millis(500);
/// How long a save waits for a lease: longer than an election takes.
const QUORUM_PATIENCE: Duration = Duration::from_secs(3);
/// Longest error text in the map.
const REASON_CHARS_MAX: usize = 200;

/// Returns the number of a save that waits for this node's part. It begins one if necessary.
pub(super) fn begin(saver: &Saver) -> Result<u64, SaveFailure> {
    let me = saver.shared.me();
    let mut began = None;
    follow(saver, true, |saves| {
        if let Some(number) = saves.awaiting(me) {
            return Step::Done(Ok(number));
        }
        match (saves.running(), began) {
            (Some(_), _) => Step::Wait,
            // Another node has given it up before this one has seen it.
            (None, Some(after)) if saves.number() > after => Step::Done(Err(saves.number())),
            (None, _) => Step::Propose(SaveCommand::Begin { after: *began.insert(saves.number()) }),
        }
    })?
    .map_err(|number| failure_of(&saver.shared, number))
}

/// Reports this node's part, and waits for those of the others.
pub(super) fn finish(
    saver: &Saver,
    number: u64,
    cut: u64,
    partitions: &BTreeSet<PartitionId>,
) -> Result<(), SaveFailure> {
    let node = saver.shared.me();
    let is_complete = follow(saver, true, |saves| match saves.running() == Some(number) {
        true if saves.awaiting(node).is_some() => Step::Propose(SaveCommand::Written {
            number,
            node,
            cut: Some(cut),
            partitions: partitions.clone(),
        }),
        true => Step::Wait,
        false => Step::Done(saves.part_of(node).is_some_and(|part| part.number == number)),
    })?;
    if is_complete { Ok(()) } else { Err(SaveFailure::Interrupted) }
}

/// Gives the save up because of `failure`. Returns what to report: another node may have done so first.
pub(super) fn abort(saver: &Saver, number: u64, failure: SaveFailure) -> SaveFailure {
    let cause = match &failure {
        // The cluster finds out that this node is gone, or it starts its part again when it is back.
        SaveFailure::Stopping | SaveFailure::NoQuorum => return failure,
        SaveFailure::Interrupted => SaveAbort::Interrupted,
        SaveFailure::Cancelled => SaveAbort::Cancelled,
        _ => {
            let reason = failure.to_string().chars().take(REASON_CHARS_MAX).collect();
            SaveAbort::Failed { node: saver.shared.me(), reason }
        }
    };
    let aborted = follow(saver, false, |saves| match saves.running() == Some(number) {
        true => Step::Propose(SaveCommand::Abort { number, cause: cause.clone() }),
        false => Step::Done(()),
    });
    match failure {
        SaveFailure::Interrupted => aborted.err().unwrap_or_else(|| failure_of(&saver.shared, number)),
        own => own,
    }
}

/// At a node with a log, which has its partitions already and keeps no part.
pub(super) fn answer_with_log(shared: &Shared) {
    let (map, node) = (shared.map(), shared.me());
    if !shared.may_serve(shared.clock().mono()) {
        return;
    }
    if let Some(number) = map.saves().awaiting(node) {
        let partitions = map.iter().filter(|(_, it)| it.in_sync.contains(&node)).map(|(id, _)| id).collect();
        shared.propose_save(SaveCommand::Written { number, node, cut: None, partitions });
    } else if map.saves().part_of(node).is_some() {
        shared.propose_save(SaveCommand::Withdraw { node });
    }
}

/// Why the save `number` has not completed, according to the map.
fn failure_of(shared: &Shared, number: u64) -> SaveFailure {
    let map = shared.map();
    match map.saves().abort_of(number) {
        None | Some(SaveAbort::Interrupted) => SaveFailure::Interrupted,
        Some(SaveAbort::Cancelled) => SaveFailure::Cancelled,
        Some(SaveAbort::Failed { node, reason }) => {
            let node = map.member(*node).map_or_else(|| format!("node {node}"), |it| it.name.clone());
            SaveFailure::Elsewhere { node, reason: reason.clone() }
        }
    }
}

enum Step<T> {
    Propose(SaveCommand),
    Wait,
    Done(T),
}

/// Takes the steps that `decide` finds in the map, for as long as this node has a quorum.
fn follow<T>(
    saver: &Saver,
    may_cancel: bool,
    mut decide: impl FnMut(&Saves) -> Step<T>,
) -> Result<T, SaveFailure> {
    let shared = &saver.shared;
    let mut served_at = saver.now();
    let mut proposed_at: Option<Mono> = None;
    loop {
        let now = saver.now();
        let may_serve = shared.may_serve(now);
        match decide(shared.map().saves()) {
            Step::Done(outcome) => return Ok(outcome),
            Step::Propose(command)
                if may_serve && proposed_at.is_none_or(|at| now.since(at) > REPEAT_PERIOD) =>
            {
                proposed_at = Some(now);
                shared.propose_save(command);
            }
            Step::Propose(_) | Step::Wait => {}
        }
        if saver.desk.lock().stopping {
            return Err(SaveFailure::Stopping);
        }
        if may_cancel && saver.desk.lock().cancelled {
            return Err(SaveFailure::Cancelled);
        }
        if may_serve {
            served_at = now;
        } else if now.since(served_at) > QUORUM_PATIENCE {
            return Err(SaveFailure::NoQuorum);
        }
        saver.wait(&mut saver.desk.lock(), CLUSTER_PERIOD);
    }
}
