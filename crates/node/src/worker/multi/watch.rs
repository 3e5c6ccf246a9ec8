//! WATCH: the primaries of keys give tokens, by which EXEC finds out whether the keys have changed. They keep
//! a watch for as long as its client's worker renews it (`partition::watched_keys`).

use crate::base::transaction_id::Mode;
use crate::base::{ReplyTo, SlabId};
use crate::execute::Executed;
use crate::partition::serving::check_available;
use crate::partition::{Refusal, State, WatchToken};
use crate::transaction::{Watched, encode_token};
use crate::wire::query::{Query, WatchRenewal};
use crate::wire::{Message, Route};
use crate::worker::{Clients, Env, Invocation, LocalRunner, Queues, Worker};
use cluster::FeatureLevel;
use protocol::{Reply, Version};
use std::collections::{BTreeMap, BTreeSet};
use stdx::crc16::slot_of;
use stdx::{NodeId, PartitionId};

/// Most watches in one query.
const QUERY_RENEWALS_MAX: usize = 4_096;

impl Worker {
    /// Once a second: renews the watches of this worker's clients, and sweeps those of its partitions.
    pub(crate) fn maintain_watches(&mut self) {
        let mut by_primary: BTreeMap<NodeId, BTreeSet<WatchRenewal>> = BTreeMap::new();
        for watched in self.clients.watched_keys() {
            let partition = self.env.routing.layout().partition_of(watched.db, &watched.key);
            let Some(primary) = self.env.routing.primary(partition) else { continue };
            let renewal =
                WatchRenewal { partition, db: watched.db, key_hash: self.env.shared.hash(&watched.key) };
            by_primary.entry(primary).or_default().insert(renewal);
        }
        for (primary, renewals) in by_primary {
            let renewals: Vec<WatchRenewal> = renewals.into_iter().collect();
            for some in renewals.chunks(QUERY_RENEWALS_MAX) {
                self.send_renewals(primary, some);
            }
        }
        for handle in
            self.env.partition_locks.iter().skip(self.env.index).step_by(self.env.shared.config.workers)
        {
            // A partition that is busy is swept a second later.
            if let Some(mut state) = handle.state.try_lock() {
                self.queues.replicating(handle.id, &mut state, |state| state.sweep_watches(self.env.now));
            }
        }
    }

    /// A renewal that is lost is made up for by the next.
    fn send_renewals(&mut self, primary: NodeId, renewals: &[WatchRenewal]) {
        let discarded = self.env.discarded_reply();
        if primary == self.env.routing.me {
            self.env.renew_watches(renewals);
        } else if self.env.routing.map.feature_level() >= FeatureLevel::V0_2
            && let Some(hop) = self.sender().next_hop(primary, discarded)
        {
            self.sender().tell(hop, Message::Query(Query::Watches(renewals.to_vec())));
        }
    }
}

impl Clients {
    /// Keeps the tokens that the primaries have given, and answers the WATCH.
    pub(crate) fn finish_watch(
        &mut self,
        connection: SlabId,
        keys: Vec<(u8, Vec<u8>)>,
        parts: &[Vec<u8>],
        reply: &mut Reply<'_>,
    ) {
        if let Some(connection) = self.get_mut(connection) {
            connection.watches_to_come -= 1;
        }
        let mut watched = Vec::new();
        for ((db, key), part) in keys.into_iter().zip(parts) {
            match crate::transaction::multi::decode_token(part) {
                Some(token) => watched.push(Watched { db, key, token }),
                None => {
                    reply.raw(part);
                    return;
                }
            }
        }
        if let Some(connection) = self.get_mut(connection) {
            connection.watches.extend(watched);
            connection.session.watching = connection.watches.len();
        }
        reply.ok();
    }
}

impl Env {
    /// At the primary: keeps the watches that a worker renews.
    pub(crate) fn renew_watches(&self, renewals: &[WatchRenewal]) {
        for &WatchRenewal { partition, db, key_hash } in renewals {
            if let Some(handle) = self.partition_locks.get(partition) {
                handle.state.lock().watches.renew((db, key_hash));
            }
        }
    }
}

impl Queues {
    /// Runs `body`, and has any record that it logs sent to the replicas when the turn ends.
    fn replicating<T>(
        &mut self,
        id: PartitionId,
        state: &mut State,
        body: impl FnOnce(&mut State) -> T,
    ) -> T {
        let before = state.last();
        let result = body(state);
        if state.last() != before && !std::mem::replace(&mut state.is_replication_queued, true) {
            self.to_replicate.push(id);
        }
        result
    }
}

impl LocalRunner<'_> {
    /// The tokens of `keys`, if this node is the primary of all of them and may serve them now.
    pub(super) fn tokens_here(&mut self, keys: &[(u8, Vec<u8>)]) -> Option<Vec<WatchToken>> {
        let token = |(db, key): &(u8, Vec<u8>)| {
            let id = self.env.routing.layout().slot_map(*db).partition_of(slot_of(key));
            self.env.routing.own_primary_epoch(id)?;
            let route = self.env.routing.route(id);
            self.token_of(*db, key, route, None).ok().map(|(token, _)| token)
        };
        keys.iter().map(token).collect()
    }

    /// At the primary: registers a watched key and answers with its token.
    pub(crate) fn run_watch(
        &mut self,
        call: &Invocation<'_>,
        routes: &[Route],
        out: &mut Vec<u8>,
    ) -> Result<Executed, Refusal> {
        let [route] = routes else { return Err(Refusal::Stale) };
        let (token, waits) = self.token_of(call.meta.db, call.args.at(1), *route, Some(call.reply_to))?;
        Reply::new(out, Version::Resp2).bulk(&encode_token(&token));
        Ok(Executed { gates: u32::from(waits), ..Executed::default() })
    }

    /// A token, and whether `reply_to` waits for a commit: no later read at a replica may be older than it.
    fn token_of(
        &mut self,
        db: u8,
        key: &[u8],
        route: Route,
        reply_to: Option<ReplyTo>,
    ) -> Result<(WatchToken, bool), Refusal> {
        let env = &*self.env;
        let handle = env.partition_locks.get(route.partition).ok_or(Refusal::Behind)?;
        let mut state = handle.state.lock();
        state.check_primary(route.primary_epoch)?;
        check_available(state.is_handing_over, env.shared.may_serve(env.now))?;
        let hash = state.store.hash(key);
        state.branches.locks.check(hash, Mode::Shared, env.worker(), env.now).map_err(Refusal::Locked)?;
        let waits = match state.unseen_write(hash, env.now) {
            Some(counter) => state.wait_for(counter, reply_to.ok_or(Refusal::NotNow)?, false),
            None => false,
        };
        if env.routing.map.feature_level() >= FeatureLevel::V0_2 {
            state.replicate_watches();
        }
        // The reply does not wait for the replicas: if they miss the watch, the worst is an EXEC that aborts.
        let watch = |state: &mut State| state.watch(db, key, env.now, env.wall);
        Ok((self.queues.replicating(route.partition, &mut state, watch), waits))
    }
}
