//! Commands of callers inside the process, which have no connection.

use crate::admit::{Entrance, NotAdmitted, Source};
use crate::base::local_call::{self, PostedCall};
use crate::base::{Delivery, Owner, SlabId, unconfirmed};
use crate::shared::LARGE_BYTES;
use crate::wire::Request;
use crate::worker::admit::{admit_command, find_command};
use crate::worker::observe::{self, Progress, Ran, Shown, Timeline};
use crate::worker::{Caller, Clients, Invocation, Outcome, Worker, only_reads};
use crate::worker::{Env, Queues};
use commands::Args;
use commands::acl::without_token;
use protocol::Reply;
use stdx::Mono;

impl Worker {
    /// Runs a call from outside the workers.
    pub(crate) fn run_call(&mut self, posted: PostedCall) {
        let PostedCall { call, addr, arrived } = posted;
        let argv: Vec<&[u8]> = call.words.iter().collect();
        let args = Args::new(&argv);
        let source = Source { entrance: Entrance::Call, user: call.user.as_deref(), db: call.db };
        let admitted = find_command(&self.env, args, false).and_then(|command| {
            admit_command(&self.env, &mut self.queues, &mut self.eviction, source, command, args)
                .map(|()| command)
        });
        let command = match admitted {
            Ok(command) => command,
            Err(NotAdmitted::Wait) => {
                return self.clients.paused_calls.push(PostedCall { call, addr, arrived });
            }
            Err(NotAdmitted::Rejected { error, .. }) => {
                let mut bytes = Vec::new();
                Reply::new(&mut bytes, call.version).error(&error);
                observe::error(&self.env, &bytes);
                return (call.respond)(bytes);
            }
        };
        let reduced = call.user.as_ref().and_then(|user| without_token(user, call.db, command, args));
        let args = reduced.as_deref().map_or(args, Args::new);
        if self.env.shared.is_monitored()
            && let Some(line) = (Shown { time: self.env.wall, db: call.db, command, args }).line(&addr)
        {
            self.env.shared.show_to_all(line);
        }
        let mut timeline = Timeline::default();
        timeline.begin(0, arrived);
        let caller = Caller {
            addr,
            timeline,
            reply: Vec::new(),
            gates: 0,
            respond: call.respond,
            has_room: call.has_room,
            reservation: None,
        };
        let key = self.clients.callers.insert(caller);
        let reply_to = self.env.reply_to(Owner::Call(key), 0);
        let meta = self.env.new_meta(call.db, call.version);
        let mut out = Vec::new();
        let started = self.env.now;
        let invocation = Invocation { command, args, meta: &meta, reply_to };
        let outcome = self.submit(&invocation, &mut out);
        self.observe_call(key, &invocation, started, outcome, &out);
        match outcome {
            Outcome::Ready => self.deliver(reply_to, Delivery::Bytes(out)),
            Outcome::Gated(_)
                if out.len() > LARGE_BYTES
                    && only_reads(command)
                    && !call.has_room
                    && self.env.refresh_pressure() =>
            {
                self.read_again_with_room(key, meta.request(args), out.len());
            }
            Outcome::Gated(gates) => self.clients.gate_call(key, out, gates),
            Outcome::Elsewhere | Outcome::Deferred => {}
        }
    }

    fn observe_call(
        &mut self,
        key: SlabId,
        call: &Invocation<'_>,
        started: Mono,
        outcome: Outcome,
        out: &[u8],
    ) {
        let Invocation { command, args, reply_to, .. } = *call;
        let Some(caller) = self.clients.callers.get_mut(key) else { return };
        let (progress, reply) = match outcome {
            Outcome::Ready => (Progress::Ready, Some(out)),
            Outcome::Gated(_) => (Progress::Gated, Some(out)),
            Outcome::Elsewhere | Outcome::Deferred => (Progress::Unknown, None),
        };
        let has_failed = reply.is_some_and(|reply| observe::error(&self.env, reply));
        let client = caller.observed(progress == Progress::Ready);
        observe::sizes(
            &self.env,
            &client,
            command,
            args,
            args.iter().map(<[u8]>::len).sum(),
            reply.map(<[u8]>::len),
        );
        self.queues.observer.ran(
            &mut self.env,
            client,
            reply_to,
            Ran { command, args, started, progress, has_failed },
        );
    }

    /// Defers a read until memory is reserved for its reply, rather than keep the reply until a commit.
    fn read_again_with_room(&mut self, key: SlabId, request: Request, reply_bytes: usize) {
        // Use a new id: the commit notification will arrive for the old one.
        let Some(caller) = self.clients.callers.remove(key) else { return };
        let key = self.clients.callers.insert(caller);
        let reply_to = self.env.reply_to(Owner::Call(key), 0);
        self.clients.note_throttled(&self.env, &mut self.queues, reply_to, Some(reply_bytes as u64));
        self.deferred.defer(&self.env, &mut self.queues, request, reply_to, self.env.deadline());
    }

    pub(crate) fn resume_calls(&mut self) {
        std::mem::take(&mut self.clients.paused_calls).into_iter().for_each(|call| self.run_call(call));
    }
}

impl Caller {
    /// What the observation of its request needs. That has slot 0.
    pub(crate) fn observed(&mut self, is_answered: bool) -> observe::Client<'_> {
        observe::Client {
            addr: &self.addr,
            name: local_call::NAME,
            slots: u64::from(is_answered)..1,
            timeline: &mut self.timeline,
        }
    }
}

impl Clients {
    pub(crate) fn deliver_to_caller(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        key: SlabId,
        delivery: Delivery,
    ) {
        let Some(caller) = self.callers.get_mut(key) else { return };
        queues.observer.delivered(env, caller.observed(false), 0, &delivery);
        let reply = match delivery {
            Delivery::Bytes(bytes) => bytes,
            Delivery::Unconfirmed { wrote } => unconfirmed(wrote).to_vec(),
            // Left over from a blocking command's attempt that found nothing.
            Delivery::Released(_) if caller.gates == 0 => return,
            Delivery::Released(_) => {
                caller.gates -= 1;
                if caller.gates > 0 {
                    return;
                }
                std::mem::take(&mut caller.reply)
            }
        };
        queues.observer.finish(env, &mut caller.observed(true));
        if let Some(caller) = self.callers.remove(key) {
            (caller.respond)(reply);
        }
    }

    /// Keeps the reply to a caller until `gates` commits have happened.
    pub(crate) fn gate_call(&mut self, key: SlabId, reply: Vec<u8>, gates: u32) {
        if let Some(caller) = self.callers.get_mut(key) {
            (caller.reply, caller.gates) = (reply, gates);
        }
    }
}
