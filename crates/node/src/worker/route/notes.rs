//! Takes news of a request to where its latency is recorded: to its client, or to the node that sent it.

use crate::base::{Cause, Owner, ReplyTo};
use crate::observation::worker::Note;
use crate::worker::Worker;

/// Passes on the queued notes. That comes before each delivery, which may end their request.
#[inline(always)]
pub(crate) fn pass_notes(worker: &mut Worker) {
    if worker.queues.observer.has_notes() {
        pass_all_notes(worker);
    }
}

#[inline(never)]
fn pass_all_notes(worker: &mut Worker) {
    for (part, note) in worker.queues.observer.take_notes() {
        pass_note(worker, part, &note);
    }
}

/// Charges the request of which this is a part with its time up to now.
pub(crate) fn charge_wait(worker: &mut Worker, part: ReplyTo, cause: Cause) {
    pass_notes(worker);
    pass_note(worker, part, &Note::Until(worker.env.now, cause));
}

fn pass_note(worker: &mut Worker, part: ReplyTo, note: &Note) {
    let request = worker.fan_outs.root(worker.blocking.client_of(worker.fan_outs.root(part)));
    if let Owner::Link(link_id) = request.owner {
        worker.peers.pass_note(&worker.env, &worker.queues.observer, link_id, request.slot, note);
    } else if let Some(mut client) = worker.clients.observed(request.owner) {
        worker.queues.observer.apply(&worker.env, &mut client, request.slot, note);
    }
}
