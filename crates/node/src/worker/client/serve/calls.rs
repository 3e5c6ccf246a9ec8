//! Commands of callers inside the process, which have no connection.

use crate::admit::{Entrance, NotAdmitted, Source};
use crate::base::{Counter, Delivery, Owner, SlabId, unconfirmed};
use crate::shared::LARGE_BYTES;
use crate::wire::Request;
use crate::worker::admit::{admit_command, find_command};
use crate::worker::{Caller, Clients, Invocation, Outcome, Worker, only_reads};
use commands::Args;
use commands::acl::without_token;
use protocol::Reply;

impl Worker {
    /// Runs a call from outside the workers.
    pub(crate) fn run_call(&mut self, call: crate::base::local_call::Call) {
        let argv: Vec<&[u8]> = call.words.iter().collect();
        let args = Args::new(&argv);
        let source = Source { entrance: Entrance::Call, user: call.user.as_deref(), db: call.db };
        let admitted = find_command(&self.env, args, false).and_then(|command| {
            admit_command(&self.env, &mut self.queues, &mut self.cron, source, command, args)
                .map(|()| command)
        });
        let command = match admitted {
            Ok(command) => command,
            Err(NotAdmitted::Wait) => return self.clients.paused_calls.push(call),
            Err(NotAdmitted::Rejected { error, .. }) => {
                let mut bytes = Vec::new();
                Reply::new(&mut bytes, call.version).error(&error);
                return (call.respond)(bytes);
            }
        };
        let reduced = call.user.as_ref().and_then(|user| without_token(user, call.db, command, args));
        let args = reduced.as_deref().map_or(args, Args::new);
        self.sampler.sample_command(&mut self.env, command, args);
        let caller = Caller {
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
        let outcome = self.submit(&Invocation { command, args, meta: &meta, reply_to }, &mut out);
        self.env.stat(Counter::Commands, 1);
        self.env.now = self.env.shared.clock.mono();
        let failed = matches!(outcome, Outcome::Ready) && out.first() == Some(&b'-');
        let nanos = self.env.now.0 - started.0;
        self.env.shared.stats.of(self.env.index).ran(command.index(), 1, nanos, u64::from(failed));
        match outcome {
            Outcome::Ready => {
                self.clients.deliver_to_caller(key, crate::base::reply_to::Delivery::Bytes(out));
            }
            Outcome::Gated(_)
                if out.len() > LARGE_BYTES
                    && only_reads(command)
                    && !call.has_room
                    && self.env.refresh_pressure() =>
            {
                self.read_again_with_room(key, meta.request(args), out.len());
            }
            Outcome::Gated(gates) => self.deliver_gated(reply_to, out, gates),
            Outcome::Elsewhere | Outcome::Deferred => {}
        }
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

impl Clients {
    pub(crate) fn deliver_to_caller(&mut self, key: SlabId, delivery: Delivery) {
        let reply = match delivery {
            Delivery::Bytes(bytes) => bytes,
            Delivery::Unconfirmed { wrote } => unconfirmed(wrote).to_vec(),
            Delivery::Released => {
                let Some(caller) = self.callers.get_mut(key) else { return };
                caller.gates = caller.gates.saturating_sub(1);
                if caller.gates > 0 {
                    return;
                }
                std::mem::take(&mut caller.reply)
            }
        };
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
