//! `CLIENT KILL` ends the script of its client wherever that runs, and what was sent behind it is not executed.

use crate::base::errors::{IN_DOUBT, TRY_AGAIN};
use crate::base::reply_to::{Delivery, Owner, Target};
use crate::base::slab::Key;
use crate::wire::frame::{RequestRef, Scope, Status};
use crate::worker::peer::rows::find;
use crate::worker::{Forward, Worker};
use commands::{Args, Run};
use smallvec::SmallVec;

impl Worker {
    /// A client was killed: cancels what it has under way to other nodes, if a script may be among it.
    pub(crate) fn cancel_scripts_of(&mut self, connection: Key) {
        let is_theirs = |forward: &&Forward| {
            let is_request = !forward.request.scope.is_fleeting() && forward.request.scope != Scope::Transact;
            is_request && self.root(forward.target).owner == Owner::Connection(connection)
        };
        let mut theirs: Vec<(u64, Key, bool)> = Vec::new();
        for key in self.forwards.keys() {
            if let Some(forward) = self.forwards.get(key).filter(is_theirs) {
                theirs.push((self.root(forward.target).slot, key, may_run_script(forward)));
            }
        }
        // The last first, or the end of the script would let it run. The first release knows this of scripts alone.
        theirs.sort_unstable_by_key(|(slot, ..)| std::cmp::Reverse(*slot));
        let cancels_all = self.shared.has_transactions() && theirs.iter().any(|(.., is_script)| *is_script);
        for (_, key, _) in theirs.into_iter().filter(|(.., is_script)| *is_script || cancels_all) {
            if let Some(forward) = self.take_forward(key) {
                self.cancel_forward(key, &forward);
                self.deliveries.push_back((forward.target, Delivery::Bytes(IN_DOUBT.to_vec())));
            }
        }
    }

    /// Takes a [`Scope::Cancel`] of another node; false if its request is neither held here nor part of a transaction.
    pub(crate) fn take_cancel(&mut self, key: Key, request: RequestRef<'_>) -> bool {
        let Some(id) = request.words().last().and_then(|word| word.try_into().ok()).map(u64::from_le_bytes)
        else {
            return false;
        };
        let target = self.target(Owner::Link(key), id);
        let Some(link) = self.links.get_mut(key) else { return false };
        if link.waiting.cancel(id) {
            return true;
        }
        // Nearly all are of blocked clients, and need no search.
        if !link.held_routes.contains_key(&id) {
            return false;
        }
        let is_it = |held: &crate::worker::Held| held.target == target && held.request.scope != Scope::Await;
        let Some(at) = self.held.iter().position(is_it) else { return false };
        let client = self.client_on_link(target);
        self.held.remove(at);
        if let Some(link) = self.links.get_mut(key) {
            link.held_routes.remove(&id);
            link.waiting.unhold(client);
        }
        self.respond(key, id, Status::Done, TRY_AGAIN);
        true
    }

    /// Whether the client that waits for `target` was killed. One that has merely gone stays until its commands have been run.
    pub(crate) fn is_killed(&self, target: Target) -> bool {
        match self.root(target) {
            Target { owner: Owner::Connection(key), .. } => self.connections.get(key).is_none(),
            Target { owner: Owner::Link(key), slot, .. } => {
                self.links.get(key).is_some_and(|link| link.waiting.is_cancelled(slot))
            }
            _ => false,
        }
    }
}

fn may_run_script(forward: &Forward) -> bool {
    let words: SmallVec<[&[u8]; 16]> = forward.request.words.iter().collect();
    let command = find(forward.request.scope, Args::new(&words));
    forward.request.scope == Scope::Transaction || command.is_some_and(|it| matches!(it.run, Run::Script(_)))
}
