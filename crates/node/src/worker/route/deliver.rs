//! Deliveries: a reply, a commit notification or a wake-up goes to its recipient.

use crate::base::Cause;
use crate::base::{Counter, Delivery, Owner, ReplyTo};
use crate::shared::Mail;
use crate::worker::observe;
use crate::worker::{PendingReply, Worker};

impl Worker {
    /// Processes deliveries and ready connections until none is left.
    pub(crate) fn settle(&mut self) {
        loop {
            if let Some((reply_to, delivery)) = self.queues.deliveries.pop_front() {
                self.deliver(reply_to, delivery);
            } else if !self.queues.ended_fan_outs.is_empty() {
                self.finish_ended_fan_outs();
            } else if !self.queues.outgoing.is_empty() {
                self.clients.show_messages(&self.env, &mut self.queues);
            } else if let Some(key) = self.queues.killed.pop() {
                self.sender().cancel_scripts_of(key);
            } else if !self.queues.denials.is_empty() {
                for (link, refused) in std::mem::take(&mut self.queues.denials) {
                    self.sender().report_denial(link, refused);
                }
            } else if !self.queues.fan_outs.is_empty() {
                self.start_queued_fan_outs();
            } else if self.retry_unlocked() {
                // This runs before connections resume and take the same locks again.
            } else if let Some(key) = self.queues.ready.pop() {
                self.process(key);
            } else if self.transaction_runner().start_ready() {
                // Its replies and messages may be ready at once.
            } else if self.notify.has_unsent_messages() {
                self.sender().send_messages();
            } else {
                return self.pass_notes();
            }
        }
    }

    /// Hands a delivery to its owner.
    pub(crate) fn deliver(&mut self, reply_to: ReplyTo, delivery: Delivery) {
        if usize::from(reply_to.worker) != self.env.index {
            self.env.shared.post(usize::from(reply_to.worker), Mail::Deliver(vec![(reply_to, delivery)]));
            return;
        }
        if matches!(delivery, Delivery::Unconfirmed { wrote: true }) {
            self.env.stat(Counter::InDoubt, 1);
        }
        self.pass_notes();
        if let (Owner::FanOut(_) | Owner::Blocked(_), Delivery::Released(by)) = (reply_to.owner, &delivery) {
            self.charge(reply_to, (*by).into());
        }
        match reply_to.owner {
            Owner::Connection(key) => {
                self.clients.deliver_to_connection(&self.env, &mut self.queues, key, reply_to.slot, delivery);
            }
            Owner::Link(key) => {
                self.peers.deliver_to_link(&self.env, &mut self.queues, key, reply_to.slot, delivery);
            }
            Owner::FanOut(key) => self.deliver_to_fan_out(key, reply_to.slot, delivery),
            Owner::Call(key) => self.clients.deliver_to_caller(&self.env, &mut self.queues, key, delivery),
            Owner::Blocked(key) => self.deliver_to_blocked(key, reply_to.slot, delivery),
            Owner::Retry => self.queues.should_retry = true,
        }
    }

    /// A reply is known but waits for `gates` commits.
    pub(crate) fn deliver_gated(&mut self, reply_to: ReplyTo, reply: Vec<u8>, gates: u32) {
        self.charge(reply_to, Cause::EXECUTION);
        if let Some(client) = self.clients.observed(reply_to.owner) {
            observe::late::reply(&self.env, client, reply_to.slot, &reply);
        }
        match reply_to.owner {
            Owner::Connection(key) => {
                if let Some(connection) = self.clients.get_mut(key) {
                    connection.fill(reply_to.slot, PendingReply::from_vec(reply), gates);
                }
            }
            Owner::Link(key) => {
                self.peers.gate_reply(&self.env, key, reply_to.slot, PendingReply::from_vec(reply), gates);
            }
            Owner::FanOut(key) => self.fan_outs.gate_part(key, reply_to.slot, reply, gates),
            Owner::Blocked(key) => self.blocking.gate_blocked(&self.env, &mut self.queues, key, reply, gates),
            Owner::Call(key) => self.clients.gate_call(key, reply, gates),
            Owner::Retry => {}
        }
    }
}
