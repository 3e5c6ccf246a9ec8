//! Takes news of a request to where its latency is recorded: to its client, or to the node that sent it.

use crate::base::{Cause, Owner, ReplyTo};
use crate::worker::Worker;
use crate::worker::observe::Note;

impl Worker {
    /// Passes on the queued notes. That comes before each delivery, which may end their request.
    #[inline(always)]
    pub(crate) fn pass_notes(&mut self) {
        if self.queues.observer.has_notes() {
            self.pass_all_notes();
        }
    }

    #[inline(never)]
    fn pass_all_notes(&mut self) {
        for (part, note) in self.queues.observer.take_notes() {
            self.pass_note(part, &note);
        }
    }

    /// Charges the request of which this is a part with its time up to now.
    pub(crate) fn charge(&mut self, part: ReplyTo, cause: Cause) {
        self.pass_notes();
        self.pass_note(part, &Note::Until(self.env.now, cause));
    }

    fn pass_note(&mut self, part: ReplyTo, note: &Note) {
        let request = self.fan_outs.root(self.blocking.client_of(self.fan_outs.root(part)));
        if let Owner::Link(link_id) = request.owner {
            self.peers.pass_note(&self.env, &self.queues.observer, link_id, request.slot, note);
        } else if let Some(mut client) = self.clients.observed(request.owner) {
            self.queues.observer.apply(&self.env, &mut client, request.slot, note);
        }
    }
}
