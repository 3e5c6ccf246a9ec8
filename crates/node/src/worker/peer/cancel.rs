//! `CLIENT KILL` stops the client's script on whichever node it runs, and the commands pipelined after it.

use crate::base::{Delivery, IN_DOUBT, Owner, SlabId, TRY_AGAIN};
use crate::wire::{Message, Scope, Status};
use crate::worker::{DeferredCommands, Env, Forward, PeerLinks, Queues, Sender};
use commands::Run;

impl Sender<'_> {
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

impl PeerLinks {
    /// Handles a peer's [`Message::Cancel`]; false if the request is neither deferred nor in a transaction.
    pub(crate) fn take_cancel(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        deferred: &mut DeferredCommands,
        link_id: SlabId,
        id: u64,
    ) -> bool {
        let reply_to = env.reply_to(Owner::Link(link_id), id);
        let Some(link) = self.links.get_mut(link_id) else { return false };
        if link.waiting.cancel(id) {
            return true;
        }
        // Nearly all cancels are for blocked clients and need no search.
        if !link.deferred_routes.contains_key(&id) {
            return false;
        }
        let is_it = |deferred: &crate::worker::Deferred| {
            deferred.reply_to == reply_to && !matches!(deferred.message, Message::Await { .. })
        };
        if deferred.remove(is_it).is_none() {
            return false;
        }
        let client = self.client_on_link(reply_to);
        if let Some(link) = self.links.get_mut(link_id) {
            link.deferred_routes.remove(&id);
            link.waiting.undefer(client);
        }
        self.respond(env, queues, link_id, id, Status::Done, TRY_AGAIN);
        true
    }
}

fn may_run_script(forward: &Forward) -> bool {
    forward.message.as_command().is_some_and(|request| {
        request.scope == Scope::Multi || request.command().is_some_and(|it| matches!(it.run, Run::Script(_)))
    })
}
