//! Deferred commands: each is retried, in order, when something has changed, until its deadline.

mod searches;

use self::searches::AwaitedIndexes;
use super::order::writes;
use crate::base::{CLUSTER_DOWN, Cause, Delivery, FENCED, NO_QUORUM, Owner, ReplyTo, SlabId};
use crate::execute::ReplyRoom;
use crate::partition::locked_out;
use crate::shared::LARGE_BYTES;
use crate::transaction::locks::Blocker;
use crate::users::worker::{refresh_users, refusal_of_deferred};
use crate::wire::{Message, Request, Scope};
use crate::worker::Worker;
use crate::worker::admit::is_held_by_pause;
use crate::worker::admit::stores::route_again;
use crate::worker::clients::Clients;
use crate::worker::connection::order::Path;
use crate::worker::connection::order::Sent;
use crate::worker::deferred::Deferred;
use crate::worker::env::Env;
use crate::worker::peer::PeerLinks;
use crate::worker::request::{
    Invocation, Outcome, is_ordered, meta_of, only_reads, orders_by_commit, partitions_of, refuse,
};
use crate::worker::route::attempt;
use crate::worker::route::metadata::answer_follow;
use crate::worker::route::notes::charge_wait;
use crate::worker::route::order::{path_of, path_to};
use crate::worker::route::outcome::deliver_gated;
use crate::worker::route::peer_requests::{joins_transaction, retry_for_link};
use crate::worker::route::site::late_refusal;
use commands::Args;
use smallvec::SmallVec;
use std::collections::{HashMap, HashSet};
use stdx::{Mono, NodeId, planted};

/// Retries deferred commands in order. A client's later commands wait behind one that stays deferred.
pub(crate) fn retry_deferred(worker: &mut Worker) {
    worker.deferred.restore_order(&worker.fan_outs);
    // Per client: whether its commands may proceed in this pass.
    let mut may_go: HashMap<(Owner, u32), bool> = HashMap::new();
    let mut blocked: HashSet<(Owner, u32)> = HashSet::new();
    // The clients of which a command has become a transaction: the timeouts of those behind it begin again.
    let mut advancing: HashSet<(Owner, u32)> = HashSet::new();
    let (mut replied, mut awaited_indexes) = (HashMap::<Owner, usize>::new(), AwaitedIndexes::default());
    for _ in 0..worker.deferred.commands.len() {
        let Some(mut deferred) = worker.deferred.commands.pop_front() else { break };
        if deferred.blocker.is_some_and(Blocker::makes_progress) {
            deferred.deadline = deferred.deadline.max(worker.env.deadline_for_link());
        }
        if awaited_indexes.hold_back(&worker.queues.searches, &deferred) {
            worker.deferred.commands.push_back(deferred);
            continue;
        }
        let root = worker.fan_outs.root(deferred.reply_to);
        let client = (root.owner, worker.peers.client_on_link(root));
        if blocked.contains(&client) {
            deferred.deadline = deferred.deadline.max(worker.env.deadline_for_link());
        }
        if let Owner::Link(link) = root.owner
            && (blocked.contains(&client) || waits_for_transaction(worker, link, client.1, &deferred))
        {
            blocked.insert(client);
            // Its timeout starts once the requests before it have stopped waiting for a transaction.
            deferred.deadline = worker.env.deadline_for_link();
            worker.deferred.commands.push_back(deferred);
            continue;
        }
        if worker.env.node.is_paused() && is_held_by_pause(&worker.env, &deferred) {
            // Its timeout starts when the pause ends, and nothing of its client may overtake it.
            deferred.deadline = worker.env.deadline();
            may_go.insert(client, false);
            worker.deferred.commands.push_back(deferred);
            continue;
        }
        let goes =
            may_go.entry(client).or_insert_with(|| is_quiet(&worker.clients, &worker.peers, root.owner));
        *goes = *goes && !waits_for_its_client(worker, root, &deferred);
        if !*goes && (worker.clients.is_throttled(root) || advancing.contains(&client)) {
            // It waits for its own client, not for the cluster.
            deferred.deadline = worker.env.deadline();
        }
        if !*goes && deferred.deadline > worker.env.now {
            worker.deferred.commands.push_back(deferred);
            continue;
        }
        let (count, transactions) = (worker.deferred.commands.len(), worker.transactions.count());
        let reply_bytes = replied.entry(root.owner).or_default();
        let kept = retry(worker, deferred, reply_bytes);
        let room = std::mem::take(&mut worker.queues.reply_room);
        if let Some(deferred) = kept {
            blocked.extend(deferred.blocker.map(|_| client));
            awaited_indexes.note(&worker.queues.searches, &deferred);
            note_room(worker, root, room);
            worker.deferred.commands.push_back(deferred);
        }
        advancing.extend((worker.transactions.count() > transactions).then_some(client));
        if worker.deferred.commands.len() > count {
            // It, or one of its parts, is deferred: nothing may overtake it.
            may_go.insert(client, false);
        } else if *reply_bytes > LARGE_BYTES && !planted("answer-all-deferred-reads-at-once") {
            // Back-pressure sees these replies only once they are delivered.
            worker.clients.note_throttled(&worker.env, &mut worker.queues, root, None);
            may_go.insert(client, false);
        }
    }
}

/// Whether a command has to wait for earlier ones of its client, or until that has read its replies.
fn waits_for_its_client(worker: &Worker, client: ReplyTo, deferred: &Deferred) -> bool {
    worker.clients.is_barred(client.owner, client.slot)
        || would_overtake_again(&worker.clients, &worker.env, &worker.peers, deferred)
        || worker.clients.awaits_room(&worker.env, client)
}

/// Whether a request of a link has to wait for an earlier one of its client that is in a transaction.
fn waits_for_transaction(worker: &Worker, link: SlabId, client: u32, deferred: &Deferred) -> bool {
    worker.peers.link(link).is_some_and(|link| link.waiting.in_transaction(client) > 0)
        && !matches!(&deferred.message, Message::Command(it) if joins_transaction(worker, link, client, &it.as_ref()))
}

/// Throttles the client of a command that stays deferred if its reply has found no room.
fn note_room(worker: &mut Worker, client: ReplyTo, room: ReplyRoom) {
    if let ReplyRoom::Missing(bytes) = room {
        worker.clients.note_throttled(&worker.env, &mut worker.queues, client, Some(bytes as u64));
    } else {
        worker.clients.end_throttle(client);
    }
}

/// Returns the command if it stays deferred. Adds the size of a reply for a local client to `reply_bytes`.
fn retry(worker: &mut Worker, deferred: Deferred, reply_bytes: &mut usize) -> Option<Deferred> {
    if let Owner::Link(link) = deferred.reply_to.owner {
        return retry_for_link(worker, link, deferred);
    }
    let Deferred { mut message, reply_to, deadline, blocker } = deferred;
    let mut out = Vec::new();
    let for_node = || unreachable_primary(worker, &message).map_or(Cause::CLUSTER, Cause::node);
    let cause = blocker.map_or_else(for_node, Blocker::cause);
    charge_wait(worker, reply_to, cause);
    let outcome = if worker.env.now >= deadline || blocker == Some(Blocker::Busy) {
        worker.peers.note_missed_part(&worker.env, &worker.fan_outs, reply_to, &message);
        let error = blocker
            .map_or(CLUSTER_DOWN, |blocker| locked_out(blocker, worker.env.routing.reports_activity()));
        out.extend_from_slice(if worker.env.shared.is_fenced() { FENCED } else { error });
        Some(Outcome::Ready)
    } else {
        match &mut message {
            Message::Command(request) => retry_command(worker, request, reply_to, deadline, &mut out),
            Message::Follow { subject, version } => answer_follow(&worker.env, *subject, *version, &mut out),
            _ => unreachable!("other messages are deferred only for links"),
        }
    };
    *reply_bytes += out.len();
    match outcome {
        None if worker.env.node.serving.is_cut_off() => {
            worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(NO_QUORUM.to_vec())));
        }
        None if worker.env.is_long_outage()
            && primaries_of(&worker.env, &message).is_some_and(|all| all.contains(&None)) =>
        {
            worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(CLUSTER_DOWN.to_vec())));
        }
        None => {
            return Some(Deferred { message, reply_to, deadline, blocker: worker.queues.blocker.take() });
        }
        Some(Outcome::Ready) => worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(out))),
        Some(Outcome::Gated(gates)) => {
            deliver_gated(worker, reply_to, out, gates);
            worker.clients.wake_connection(&mut worker.queues, reply_to);
        }
        // It was split, and a part is deferred: its slot stays deferred until all parts are done.
        Some(Outcome::Deferred) => {
            if let ReplyTo { owner: Owner::Connection(key), slot, .. } = worker.fan_outs.root(reply_to)
                && let Some(connection) = worker.clients.get_mut(key)
            {
                connection.barrier = Some(slot);
            }
        }
        Some(Outcome::Elsewhere) => {
            let request = message.as_command().expect("only a command is routed");
            let version = worker.peers.order_version(&worker.env);
            let (_, path) = order_of(&worker.peers, &worker.env, request);
            let sent = match request.scope {
                Scope::Multi => Sent::Script,
                _ => request.command().map_or(Sent::Plain, Sent::of),
            };
            if let Owner::Connection(key) = reply_to.owner
                && let Some(connection) = worker.clients.get_mut(key)
            {
                connection.note_sent(path, sent);
                connection.set_deferred(reply_to.slot, false);
                connection.in_flight_version = version;
            }
            worker.clients.wake_connection(&mut worker.queues, reply_to);
        }
    }
    None
}

/// Another attempt at a command of this node, whose user may have lost its permissions meanwhile.
fn retry_command(
    worker: &mut Worker,
    request: &mut Request,
    reply_to: ReplyTo,
    deadline: Mono,
    out: &mut Vec<u8>,
) -> Option<Outcome> {
    route_again(&worker.env, request);
    let meta = meta_of(request, deadline);
    if let Some(error) = refusal_without_auth(worker, reply_to) {
        return Some(refuse(error, &meta, out));
    }
    // It was admitted before the node had a map.
    if worker.env.shared.sites.may_be_replaced() && super::site::writes(request) {
        return None;
    }
    if worker.env.routing.site.has_stopped_writes()
        && let Some(error) = late_refusal(worker, request, reply_to)
    {
        return Some(refuse(error, &meta, out));
    }
    let argv = request.argv.slices();
    let args = Args::new(&argv);
    let Some(command) = meta.scope.command(args) else { return Some(Outcome::Ready) };
    if only_reads(command)
        && worker.clients.is_unreserved(reply_to)
        && !planted("answer-deferred-reads-without-room")
    {
        worker.queues.reply_room = ReplyRoom::Unreserved;
    }
    match refusal_of_deferred(&worker.clients, &worker.env, reply_to, meta.scope, meta.db, command, args) {
        Some(error) => Some(refuse(&error, &meta, out)),
        None => attempt(worker, &Invocation { command, args, meta: &meta, reply_to }, out),
    }
}

/// Retries what has waited for locks that are free now; false if there is nothing.
pub(crate) fn retry_unlocked(worker: &mut Worker) -> bool {
    if worker.queues.unlocked.is_empty() && !std::mem::take(&mut worker.queues.should_retry) {
        return false;
    }
    let me = worker.env.worker();
    let mut followers = Vec::new();
    for partition in std::mem::take(&mut worker.queues.unlocked) {
        if let Some(handle) = worker.env.partition_locks.get(partition) {
            handle.state.lock().branches.locks.unmark(me, |index| followers.push((index, partition)));
        }
    }
    retry_deferred(worker);
    worker.transaction_runner().retry_steps();
    worker.queues.wake_workers(&worker.env, followers);
    true
}

/// NOAUTH for a command deferred before the cluster's users were known, if its client must authenticate.
fn refusal_without_auth(worker: &mut Worker, reply_to: ReplyTo) -> Option<&'static str> {
    refresh_users(&mut worker.clients, &worker.env, &mut worker.queues, &worker.blocking);
    let Owner::Connection(key) = worker.fan_outs.root(reply_to).owner else { return None };
    let connection = worker.clients.get(key)?;
    (!connection.session.authenticated).then_some(commands::connection::NOAUTH)
}

/// Whether a returned command must wait for earlier ones of its connection that are in flight again.
fn would_overtake_again(clients: &Clients, env: &Env, peers: &PeerLinks, deferred: &Deferred) -> bool {
    let Owner::Connection(key) = deferred.reply_to.owner else { return false };
    let Some(connection) = clients.get(key) else { return false };
    let is_unconfirmed = connection.gated > 0 && orders_by_commit(env);
    if connection.in_flight == 0 && !is_unconfirmed {
        return false;
    }
    let Message::Command(request) = &deferred.message else { return false };
    let (is_ordered, path) = order_of(peers, env, request);
    is_ordered && is_unconfirmed
        || connection.pending().holds_writes_back()
            && (request.scope == Scope::Multi || request.command().is_some_and(writes))
        || !connection.pending().admits(is_ordered, || path)
}

/// Whether a connection has nothing in flight. A returned command waits for those sent after it: they are
/// returned too, and then all proceed in order.
fn is_quiet(clients: &Clients, peers: &PeerLinks, owner: Owner) -> bool {
    let Owner::Connection(key) = owner else { return true };
    let in_flight = clients.get(key).is_some_and(|connection| connection.in_flight > 0);
    !in_flight && !peers.has_parts_of(key)
}

/// Whether a request must not overtake others, and where it goes.
fn order_of(peers: &PeerLinks, env: &Env, request: &Request) -> (bool, Path) {
    let argv = request.argv.slices();
    match request.scope.command(Args::new(&argv)).filter(|_| request.scope != Scope::Multi) {
        Some(command) => (
            is_ordered(env, command, Args::new(&argv)),
            path_of(peers, env, request.db, command, Args::new(&argv)),
        ),
        None => (true, path_to(peers, env, &request.partitions)),
    }
}

/// The primary of a command's keys, if there is no link to it.
fn unreachable_primary(worker: &Worker, message: &Message) -> Option<NodeId> {
    primaries_of(&worker.env, message)?
        .into_iter()
        .flatten()
        .find(|node| *node != worker.env.routing.me && worker.peers.link_to(*node).is_none())
}

/// The live primary, if any, of each partition of a command.
fn primaries_of(env: &Env, message: &Message) -> Option<SmallVec<Option<NodeId>, 2>> {
    let request = message.as_command()?;
    let argv = request.argv.slices();
    let args = Args::new(&argv);
    let partitions = partitions_of(env, request.scope.command(args)?, args, &meta_of(request, env.now))?;
    // That of a closed database does not exist.
    let existing = partitions.iter().filter(|partition| partition.0 < env.routing.partitions());
    Some(existing.map(|partition| env.routing.primary(*partition)).collect())
}
