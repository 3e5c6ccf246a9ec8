//! Deliveries: a reply, a commit notification or a wake-up goes to its recipient.

mod answers;
pub(crate) mod fan_out;

use self::fan_out::deliver_to_fan_out;
use crate::base::{Counter, Delivery, Owner, ReleasedBy, ReplyTo, SlabId};
use crate::observation::worker as observe;
use crate::shared::Mail;
use crate::wire::Status;
use crate::worker::Worker;
use crate::worker::clients::Clients;
use crate::worker::env::Env;
use crate::worker::peer::{Forward, PeerLinks};
use crate::worker::queues::Queues;
use crate::worker::route::blocking::deliver_to_blocked;
use crate::worker::route::notes::{charge_wait, pass_notes};
use crate::worker::route::reroute::is_unanswered;
use crate::worker::route::reroute::take_response;
use smallvec::SmallVec;
use stdx::NodeId;

/// The completion records of shorter replies can wait for the next periodic sweep.
const SHORT_REPLY_BYTES: usize = 1024;

/// A batch of deliveries for another worker.
type Deliveries = Vec<(ReplyTo, Delivery)>;

/// Hands a delivery to its owner.
pub(crate) fn deliver(worker: &mut Worker, reply_to: ReplyTo, delivery: Delivery) {
    if usize::from(reply_to.worker) != worker.env.index {
        worker.env.node.post(usize::from(reply_to.worker), Mail::Deliver(vec![(reply_to, delivery)]));
        return;
    }
    if matches!(delivery, Delivery::Unconfirmed { wrote: true }) {
        worker.env.stat(Counter::InDoubt, 1);
    }
    pass_notes(worker);
    if let (Owner::FanOut(_) | Owner::Blocked(_), Delivery::Released(by)) = (reply_to.owner, &delivery) {
        charge_wait(worker, reply_to, (*by).into());
    }
    match reply_to.owner {
        Owner::Connection(key) => {
            worker.clients.deliver_to_connection(
                &worker.env,
                &mut worker.queues,
                key,
                reply_to.slot,
                delivery,
            );
        }
        Owner::Link(key) => {
            worker.peers.deliver_to_link(&worker.env, &mut worker.queues, key, reply_to.slot, delivery);
        }
        Owner::FanOut(key) => deliver_to_fan_out(worker, key, reply_to.slot, delivery),
        Owner::Call(key) => worker.clients.deliver_to_caller(&worker.env, &mut worker.queues, key, delivery),
        Owner::Blocked(key) => deliver_to_blocked(worker, key, reply_to.slot, delivery),
        Owner::Retry => worker.queues.should_retry = true,
        Owner::Invalidations(partition) => worker.notifier().spread_confirmed(partition, reply_to),
    }
}

/// Releases the replies whose commits are done, with one message for each other worker.
pub(crate) fn release_all(worker: &mut Worker, released: &mut Vec<ReplyTo>, by: ReleasedBy) {
    let mut elsewhere: SmallVec<(u16, Deliveries), 4> = SmallVec::new();
    for reply_to in released.drain(..) {
        if usize::from(reply_to.worker) == worker.env.index {
            deliver(worker, reply_to, Delivery::Released(by));
            continue;
        }
        let delivery = (reply_to, Delivery::Released(by));
        match elsewhere.iter_mut().find(|(worker, _)| *worker == reply_to.worker) {
            Some((_, deliveries)) => deliveries.push(delivery),
            None => elsewhere.push((reply_to.worker, vec![delivery])),
        }
    }
    for (index, deliveries) in elsewhere {
        worker.env.node.post(usize::from(index), Mail::Deliver(deliveries));
    }
}

/// Handles the response to a forwarded command: nearly always a reply for a client of this worker.
#[inline]
pub(crate) fn deliver_response(worker: &mut Worker, from: NodeId, id: u64, status: Status, reply: &[u8]) {
    let forward = SlabId::from_bits(id);
    if (reply.len() > SHORT_REPLY_BYTES || reply.first() == Some(&b'-'))
        && status == Status::Done
        && is_unanswered(worker, forward, reply)
    {
        return;
    }
    let PeerLinks { forwards, links, batching, .. } = &mut worker.peers;
    let found = forwards.get(forward);
    if let Some((batch, link)) = found.and_then(|it| it.batch.zip(links.get_mut(it.link))) {
        batching.time_answer(batch, &mut link.batching, worker.env.now);
    }
    let is_whole = |it: &&Forward| {
        it.batch.is_some() || it.message.as_command().is_some_and(|it| observe::is_whole(it.scope, reply))
    };
    match found.filter(is_whole).map(|forward| forward.reply_to) {
        Some(ReplyTo { owner: Owner::Connection(connection), slot, .. }) if status == Status::Done => {
            worker.peers.take_forward(forward);
            pass_notes(worker);
            show_reply(&mut worker.clients, &worker.env, &mut worker.queues, connection, slot, from, reply);
        }
        _ => take_response(worker, id, status, reply),
    }
}

/// Like delivering `Delivery::Bytes`, for a reply borrowed from a link's input.
fn show_reply(
    clients: &mut Clients,
    env: &Env,
    queues: &mut Queues,
    conn_id: SlabId,
    slot: u64,
    from: NodeId,
    reply: &[u8],
) {
    let Some(connection) = clients.get_mut(conn_id) else { return };
    queues.observer.answered_by(&mut connection.timeline, slot, from, env.now);
    observe::late::reply(env, connection.observed(), slot, reply);
    queues.observer.monitor.note_reply(conn_id, slot, reply);
    connection.fill_from(slot, reply);
    clients.after_late_reply(env, queues, conn_id);
}
