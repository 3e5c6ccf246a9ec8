//! What an event loop calls. It takes each request through the stages.

pub(crate) mod calls;
pub(crate) mod connections;
mod links;
mod mail;
pub(crate) mod messages_at_risk;
pub(crate) mod pipes;
mod serve;

use crate::worker::Worker;
use crate::worker::reply::deliver;
use crate::worker::reply::fan_out::{finish_ended_fan_outs, start_queued_fan_outs};
use crate::worker::route::notes::pass_notes;
use crate::worker::route::retry::retry_unlocked;

/// Processes deliveries and ready connections until none is left.
pub(crate) fn settle(worker: &mut Worker) {
    loop {
        if let Some((reply_to, delivery)) = worker.queues.deliveries.pop_front() {
            deliver(worker, reply_to, delivery);
        } else if !worker.queues.ended_fan_outs.is_empty() {
            finish_ended_fan_outs(worker);
        } else if !worker.queues.outgoing.is_empty() {
            worker.clients.show_messages(&worker.env, &mut worker.queues);
        } else if let Some(key) = worker.queues.killed.pop() {
            worker.sender().cancel_scripts_of(key);
        } else if !worker.queues.denials.is_empty() {
            for (link, refused) in std::mem::take(&mut worker.queues.denials) {
                worker.sender().report_denial(link, refused);
            }
        } else if !worker.queues.fan_outs.is_empty() {
            start_queued_fan_outs(worker);
        } else if retry_unlocked(worker) {
            // This runs before connections resume and take the same locks again.
        } else if let Some(key) = worker.queues.ready.pop() {
            worker.process(key);
        } else if worker.transaction_runner().start_ready() {
            // Its replies and messages may be ready at once.
        } else if worker.transactions.publisher.has_unsent() {
            worker.transactions.publisher.send(&worker.env, &mut worker.queues);
        } else {
            return pass_notes(worker);
        }
    }
}
