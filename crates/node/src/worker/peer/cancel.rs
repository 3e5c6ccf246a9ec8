//! `CLIENT KILL` stops the client's script on whichever node it runs, and the commands pipelined after it.

use crate::base::{Owner, SlabId, TRY_AGAIN};
use crate::wire::{Message, Status};
use crate::worker::deferred::{Deferred, DeferredCommands};
use crate::worker::env::Env;
use crate::worker::peer::PeerLinks;
use crate::worker::queues::Queues;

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
        let is_it = |deferred: &Deferred| {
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
