//! WATCH: the primaries of keys give tokens, by which EXEC finds out whether the keys have changed.

use crate::base::ReplyTo;
use crate::base::transaction_id::Mode;
use crate::execute::Executed;
use crate::partition::serving::check_available;
use crate::partition::{Refusal, WatchToken};
use crate::transaction::encode_token;
use crate::wire::Route;
use crate::worker::{Env, Invocation};
use protocol::{Reply, Version};
use stdx::crc16::slot_of;

impl Env {
    /// The tokens of `keys`, if this node is the primary of all of them and may serve them now.
    pub(super) fn tokens_here(&self, keys: &[(u8, Vec<u8>)]) -> Option<Vec<WatchToken>> {
        let token = |(db, key): &(u8, Vec<u8>)| {
            let id = self.routing.layout().slot_map(*db).partition_of(slot_of(key));
            self.routing.own_primary_epoch(id)?;
            self.token_of((*db, key), &self.routing.route(id), None).ok().map(|(token, _)| token)
        };
        keys.iter().map(token).collect()
    }

    /// At the primary: registers a watched key and answers with its token.
    pub(crate) fn run_watch(
        &self,
        call: &Invocation<'_>,
        routes: &[Route],
        out: &mut Vec<u8>,
    ) -> Result<Executed, Refusal> {
        let [route] = routes else { return Err(Refusal::Stale) };
        let (token, waits) = self.token_of((call.meta.db, call.args.at(1)), route, Some(call.reply_to))?;
        Reply::new(out, Version::Resp2).bulk(&encode_token(&token));
        Ok(Executed { gates: u32::from(waits), ..Executed::default() })
    }

    /// A token, and whether `reply_to` waits for a commit: no later read at a replica may be older than it.
    fn token_of(
        &self,
        (db, key): (u8, &[u8]),
        route: &Route,
        reply_to: Option<ReplyTo>,
    ) -> Result<(WatchToken, bool), Refusal> {
        let cell = self.cells.get(route.partition).ok_or(Refusal::Behind)?;
        let mut state = cell.state.lock();
        state.check_primary(route.primary_epoch)?;
        check_available(state.is_handing_over, self.shared.may_serve(self.now))?;
        let (hash, worker) = (state.store.hash(key), self.worker());
        state.branches.locks.check(hash, Mode::Shared, worker, self.now).map_err(Refusal::Locked)?;
        let waits = match state.unseen_write(hash, self.now) {
            Some(counter) => state.wait_for(counter, reply_to.ok_or(Refusal::NotNow)?, false),
            None => false,
        };
        Ok((state.watch(db, key, self.wall), waits))
    }
}
