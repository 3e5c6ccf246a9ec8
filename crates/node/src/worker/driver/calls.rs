//! Commands of callers inside the process, which have no connection.

use crate::admit::{Entrance, NotAdmitted, Source};
use crate::base::local_call::PostedCall;
use crate::base::{Delivery, Owner, SlabId};
use crate::observation::worker as observe;
use crate::observation::worker::{Progress, Ran, Shown, Timeline};
use crate::shared::LARGE_BYTES;
use crate::wire::Request;
use crate::worker::Worker;
use crate::worker::admit::{admit_command, find_command};
use crate::worker::clients::Caller;
use crate::worker::reply::deliver;
use crate::worker::request::{Invocation, Outcome, new_meta, only_reads};
use crate::worker::route::replica_reads::call_nearby;
use crate::worker::route::submit;
use commands::Args;
use commands::acl::without_token;
use protocol::Reply;
use stdx::Mono;

/// Runs a call from outside the workers.
pub(crate) fn run_call(worker: &mut Worker, posted: PostedCall) {
    let PostedCall { call, addr, arrived } = posted;
    let argv: Vec<&[u8]> = call.words.iter().collect();
    let args = Args::new(&argv);
    let source = Source { entrance: Entrance::Call, user: call.user.as_deref(), db: call.db };
    let admitted = find_command(&worker.env, args, false).and_then(|command| {
        admit_command(&worker.env, &mut worker.queues, &mut worker.enforcer, source, command, args)
            .map(|()| command)
    });
    let command = match admitted {
        Ok(command) => command,
        Err(NotAdmitted::Wait) => {
            return worker.clients.paused_calls.push(PostedCall { call, addr, arrived });
        }
        Err(NotAdmitted::Rejected { error, .. }) => {
            let mut bytes = Vec::new();
            Reply::new(&mut bytes, call.version).error(&error);
            observe::error(&worker.env, &bytes);
            return (call.respond)(bytes);
        }
    };
    let reduced = call.user.as_ref().and_then(|user| without_token(user, call.db, command, args));
    let args = reduced.as_deref().map_or(args, Args::new);
    let shown = Shown { time: worker.env.wall, db: call.db, command, args };
    let mut monitor_line = worker.env.node.is_monitored().then(|| shown.line(&addr)).flatten();
    if let Some(line) = monitor_line.take_if(|_| !observe::may_be_refused(command)) {
        worker.env.shared.telemetry.show_to_all(line);
    }
    let mut timeline = Timeline::default();
    timeline.begin(0, arrived);
    let caller = Caller {
        addr,
        timeline,
        monitor_line,
        reply: Vec::new(),
        gates: 0,
        respond: call.respond,
        has_room: call.has_room,
        reservation: None,
    };
    let key = worker.clients.callers.insert(caller);
    let reply_to = worker.env.reply_to(Owner::Call(key), 0);
    let meta = new_meta(&worker.env, call.db, call.version);
    let mut out = Vec::new();
    let started = worker.env.now;
    let invocation = Invocation { command, args, meta: &meta, reply_to };
    let outcome = call_nearby(worker, &invocation).unwrap_or_else(|| submit(worker, &invocation, &mut out));
    observe_call(worker, key, &invocation, started, outcome, &out);
    match outcome {
        Outcome::Ready => deliver(worker, reply_to, Delivery::Bytes(out)),
        Outcome::Gated(_)
            if out.len() > LARGE_BYTES
                && only_reads(command)
                && !call.has_room
                && worker.env.refresh_pressure() =>
        {
            read_again_with_room(worker, key, meta.request(args), out.len());
        }
        Outcome::Gated(gates) => worker.clients.gate_call(key, out, gates),
        Outcome::Elsewhere | Outcome::Deferred => {}
    }
}

fn observe_call(
    worker: &mut Worker,
    key: SlabId,
    call: &Invocation<'_>,
    started: Mono,
    outcome: Outcome,
    out: &[u8],
) {
    let Invocation { command, args, reply_to, .. } = *call;
    let Some(caller) = worker.clients.callers.get_mut(key) else { return };
    let (progress, reply) = match outcome {
        Outcome::Ready => (Progress::Ready, Some(out)),
        Outcome::Gated(_) => (Progress::Gated, Some(out)),
        Outcome::Elsewhere | Outcome::Deferred => (Progress::Unknown, None),
    };
    let has_failed = reply.is_some_and(|reply| observe::routed_error(&worker.env, command, reply));
    let client = caller.observed(progress == Progress::Ready);
    observe::sizes(
        &worker.env,
        &client,
        command,
        args,
        args.iter().map(<[u8]>::len).sum(),
        reply.map(<[u8]>::len),
    );
    worker.queues.observer.ran(
        &mut worker.env,
        client,
        reply_to,
        Ran { command, args, started, progress, has_failed },
    );
}

/// Defers a read until memory is reserved for its reply, rather than keep the reply until a commit.
fn read_again_with_room(worker: &mut Worker, key: SlabId, request: Request, reply_bytes: usize) {
    // Use a new id: the commit notification will arrive for the old one.
    let Some(caller) = worker.clients.callers.remove(key) else { return };
    let key = worker.clients.callers.insert(caller);
    let reply_to = worker.env.reply_to(Owner::Call(key), 0);
    worker.clients.note_throttled(&worker.env, &mut worker.queues, reply_to, Some(reply_bytes as u64));
    worker.deferred.defer(&worker.env, &mut worker.queues, request, reply_to, worker.env.deadline());
}

pub(crate) fn resume_calls(worker: &mut Worker) {
    std::mem::take(&mut worker.clients.paused_calls).into_iter().for_each(|call| run_call(worker, call));
}
