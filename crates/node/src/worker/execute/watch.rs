//! WATCH at the primary: the tokens that EXEC compares, and their renewal.

use crate::base::ReplyTo;
use crate::execute::Executed;
use crate::partition::LockName;
use crate::partition::serving::check_available;
use crate::partition::{Refusal, State, WatchToken};
use crate::transaction::encode_token;
use crate::transaction::locks::Mode;
use crate::wire::Route;
use crate::wire::query::WatchRenewal;
use crate::worker::env::Env;
use crate::worker::execute::LocalRunner;
use crate::worker::request::Invocation;
use cluster::FeatureLevel;
use protocol::{Reply, Version};

impl LocalRunner<'_> {
    /// The tokens of `keys`, if this node is the primary of all of them and may serve them now.
    pub(crate) fn tokens_here(&mut self, keys: &[(u8, Vec<u8>)]) -> Option<Vec<WatchToken>> {
        let token = |(db, key): &(u8, Vec<u8>)| {
            let id = self.env.routing.layout().open_partition_of(*db, key);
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
        check_available(state.is_handing_over, env.node.may_serve(env.now))?;
        let hash = state.store.hash(key);
        state
            .branches
            .locks
            .check(LockName::in_database(db, hash), Mode::Shared, env.worker(), env.now)
            .map_err(Refusal::Locked)?;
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

/// At the primary: keeps the watches that a worker renews.
pub(crate) fn renew_watches(env: &Env, renewals: &[WatchRenewal]) {
    for &WatchRenewal { partition, db, key_hash } in renewals {
        if let Some(handle) = env.partition_locks.get(partition) {
            handle.state.lock().watches.renew((db, key_hash));
        }
    }
}
