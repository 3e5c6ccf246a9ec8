//! Primaries ask their replicas how much memory they may use.

use crate::base::SlabId;
use crate::shared::Mail;
use crate::wire::memory_budget::Message;
use crate::worker::env::Env;
use crate::worker::peer::PeerLinks;
use crate::worker::queues::Queues;
use std::sync::atomic::Ordering;
use stdx::NodeId;

impl PeerLinks {
    /// Asks the replicas how much memory this node may use. One worker is enough for that.
    pub(crate) fn ask_for_memory_budget(&mut self, env: &Env, queues: &mut Queues) {
        if env.index != 0 {
            return;
        }
        let evicts = env.limits.memory_bytes_max > 0 && env.shared.eviction.evicts();
        let peers: Vec<(NodeId, SlabId)> = self.outbound().iter().map(|(node, key)| (*node, *key)).collect();
        for (node, key) in peers {
            let Some(link) = self.link_mut(key) else { continue };
            if !evicts || !env.routing.followers.contains(&node) {
                link.allowed_bytes = u64::MAX;
            } else if link.outbox.starved.is_empty() {
                // On a full link it would overtake records.
                Message::Uses(env.shared.memory_kept()).encode(&mut link.output);
                self.queue_link_flush(queues, key);
            }
        }
        self.keep_to_memory_budget(env);
    }

    /// Notifies the nodes that replicate from this one that it wants to shut down.
    pub(crate) fn ask_for_copies(&mut self, env: &Env, queues: &mut Queues) {
        let keys: Vec<SlabId> = env.routing.followers.iter().filter_map(|node| self.link_to(*node)).collect();
        for key in keys {
            if let Some(link) = self.link_mut(key) {
                Message::WantsToStop.encode(&mut link.output);
            }
            self.queue_link_flush(queues, key);
        }
    }

    /// Handles another node's message about memory.
    pub(crate) fn take_memory_budget(&mut self, env: &Env, link_id: SlabId, message: Message) {
        let Some(link) = self.link_mut(link_id) else { return };
        match message {
            Message::Uses(bytes) => {
                if let Some(allowed) = env.shared.memory_budget(bytes, &env.limits) {
                    Message::MayUse(allowed).encode(&mut link.output);
                }
            }
            Message::WantsToStop => {
                (0..env.shared.config.workers).for_each(|worker| env.shared.post(worker, Mail::TakeCopies));
            }
            Message::MayUse(bytes) => {
                link.allowed_bytes = bytes;
                self.keep_to_memory_budget(env);
            }
        }
    }

    fn keep_to_memory_budget(&self, env: &Env) {
        let links = self.outbound().values().filter_map(|key| self.link(*key));
        let allowed = match links.map(|link| link.allowed_bytes).min() {
            Some(least) if least < env.limits.memory_bytes_max => {
                let Some(floor) = env.shared.memory_at_reserve(&env.limits) else { return };
                least.max(floor)
            }
            _ => u64::MAX,
        };
        env.shared.eviction.allowed_bytes.store(allowed, Ordering::Relaxed);
    }
}
