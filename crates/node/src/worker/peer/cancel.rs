//! `CLIENT KILL` stops the client's script on whichever node it runs, and the commands pipelined after it.

use crate::base::{Delivery, IN_DOUBT, Owner, SlabId, TRY_AGAIN};
use crate::wire::{RequestRef, Scope, Status};
use crate::worker::peer::rows::find;
use crate::worker::{DeferredCommands, Env, Forward, PeerLinks, Queues, Sender};
use commands::{Args, Run};
use smallvec::SmallVec;

impl Sender<'_> {
    /// Cancels a killed client's in-flight requests if they may include a script.
    pub(crate) fn cancel_scripts_of(&mut self, connection: SlabId) {
        let is_theirs = |forward: &&Forward| {
            let is_request =
                !forward.request.scope.is_never_resent() && forward.request.scope != Scope::Transact;
            is_request && self.multi_node_ops.root(forward.reply_to).owner == Owner::Connection(connection)
        };
        let mut theirs: Vec<(u64, SlabId, bool)> = Vec::new();
        for key in self.peers.forwards.keys() {
            if let Some(forward) = self.peers.forwards.get(key).filter(is_theirs) {
                theirs.push((self.multi_node_ops.root(forward.reply_to).slot, key, may_run_script(forward)));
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
    /// Handles a peer's [`Scope::Cancel`]; false if the request is neither deferred nor in a transaction.
    pub(crate) fn take_cancel(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        deferred: &mut DeferredCommands,
        link_id: SlabId,
        request: RequestRef<'_>,
    ) -> bool {
        let Some(id) = request.argv().last().and_then(|arg| arg.try_into().ok()).map(u64::from_le_bytes)
        else {
            return false;
        };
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
            deferred.reply_to == reply_to && deferred.request.scope != Scope::Await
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
    let argv: SmallVec<[&[u8]; 16]> = forward.request.argv.iter().collect();
    let command = find(forward.request.scope, Args::new(&argv));
    forward.request.scope == Scope::Transaction || command.is_some_and(|it| matches!(it.run, Run::Script(_)))
}
