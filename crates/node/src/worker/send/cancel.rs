//! Cancels forwarded requests, for clients that were unblocked or killed.

use crate::base::{Delivery, IN_DOUBT, Owner, ReplyTo, SlabId};
use crate::wire::{Message, Scope};
use crate::worker::peer::Forward;
use crate::worker::request::Routes;
use crate::worker::send::Sender;
use commands::Run;

impl Sender<'_> {
    /// Cancels a forwarded request at the node that holds it.
    pub(crate) fn cancel_forward(&mut self, id: SlabId, forward: &Forward) {
        self.cancel_request(
            forward.link,
            id,
            forward.message.clone(),
            forward.routes.clone(),
            forward.reply_to,
        );
    }

    pub(crate) fn cancel_request(
        &mut self,
        link: SlabId,
        id: SlabId,
        original: Message,
        routes: Routes,
        reply_to: ReplyTo,
    ) {
        let cancel = Message::Cancel { id: id.to_bits(), original: Box::new(original) };
        // The cancel is ordered with the client's other requests; its reply is discarded.
        let discarded_reply = match reply_to.owner {
            Owner::Blocked(_) => ReplyTo { slot: 0, ..reply_to },
            _ => self.env.discarded_reply(),
        };
        self.forward(link, routes, cancel, discarded_reply, self.env.deadline());
    }

    /// Cancels a killed client's in-flight requests if they may include a script.
    pub(crate) fn cancel_scripts_of(&mut self, connection: SlabId) {
        let is_theirs = |forward: &&Forward| {
            forward.message.as_command().is_some()
                && self.fan_outs.root(forward.reply_to).owner == Owner::Connection(connection)
        };
        let mut theirs: Vec<(u64, SlabId, bool)> = Vec::new();
        for key in self.peers.forwards.keys() {
            if let Some(forward) = self.peers.forwards.get(key).filter(is_theirs) {
                theirs.push((self.fan_outs.root(forward.reply_to).slot, key, may_run_script(forward)));
            }
        }
        if !theirs.iter().any(|(.., is_script)| *is_script) {
            return;
        }
        // Last first, or ending the script would let later ones run.
        theirs.sort_unstable_by_key(|(slot, ..)| std::cmp::Reverse(*slot));
        for (_, key, _) in theirs {
            if let Some(forward) = self.peers.take_forward(key) {
                self.cancel_forward(key, &forward);
                self.queues.deliveries.push_back((forward.reply_to, Delivery::Bytes(IN_DOUBT.to_vec())));
            }
        }
    }
}

fn may_run_script(forward: &Forward) -> bool {
    forward.message.as_command().is_some_and(|request| {
        request.scope == Scope::Multi || request.command().is_some_and(|it| matches!(it.run, Run::Script(_)))
    })
}
