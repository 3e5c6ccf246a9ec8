//! Credit for the memory of replicas, on links ([`crate::memory::credit`]).

use cluster::FeatureLevel;

use crate::base::SlabId;
use crate::memory::wire::Message;
use crate::shared::Mail;
use crate::worker::env::Env;
use crate::worker::peer::PeerLinks;
use crate::worker::queues::Queues;

impl PeerLinks {
    /// Asks the replicas how much their partitions may grow.
    pub(crate) fn ask_for_credit(&mut self, env: &Env, queues: &mut Queues) {
        for node in env.routing.followers.iter().filter(|_| env.limits.memory_bytes_max > 0) {
            if let Some(key) = self.link_to(*node) {
                self.report_usage(env, key);
                self.queue_link_flush(queues, key);
            }
        }
    }

    fn report_usage(&mut self, env: &Env, key: SlabId) {
        // On a full link it would overtake records.
        if let Some(link) = self.link_mut(key).filter(|link| link.outbox.starved.is_empty())
            && let Some((bytes, victims)) = env.memory.credits.usage_at(link.peer.node)
        {
            let victims = (env.routing.map.feature_level() >= FeatureLevel::V0_2).then_some(victims);
            Message::Uses { bytes, victims }.encode(&mut link.output);
        }
    }

    /// Has the primaries ask again at once.
    #[cold]
    pub(crate) fn report_growth(&mut self, env: &Env, queues: &mut Queues) {
        for key in self.links.keys() {
            if let Some(link) = self
                .link_mut(key)
                .filter(|it| !it.peer.outbound && env.memory.credits.is_asked_by(it.peer.node))
            {
                Message::HasGrown.encode(&mut link.output);
                self.queue_link_flush(queues, key);
            }
        }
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
    pub(crate) fn take_credit(&mut self, env: &Env, link_id: SlabId, message: Message) {
        let Some(link) = self.link_mut(link_id) else { return };
        match message {
            Message::Uses { bytes, victims } => env
                .memory
                .credits
                .grant(link.peer.node, bytes, victims, env.limits.memory_bytes_max, env.now)
                .encode(&mut link.output),
            Message::MayUse { evict_above, refuse_above } => {
                env.memory.credits.take(link.peer.node, evict_above, refuse_above.unwrap_or(u64::MAX));
            }
            Message::HasGrown => {
                // The last survey may have come before the first keys.
                if env.memory.eviction.evicts()
                    && env
                        .memory
                        .credits
                        .usage_at(link.peer.node)
                        .is_some_and(|(_, victims)| victims.bytes == 0)
                {
                    env.memory.credits.survey_victims(&env.routing, &env.limits, env.now);
                }
                self.report_usage(env, link_id);
            }
            Message::WantsToStop => {
                (0..env.node.config.workers).for_each(|worker| env.node.post(worker, Mail::TakeCopies));
            }
        }
    }
}
