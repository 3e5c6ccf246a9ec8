//! WATCH: the primaries of keys give tokens, by which EXEC finds out whether the keys have changed.

use crate::base::reply_to::Owner;
use crate::base::slab::SlabId;
use crate::base::transaction_id::Mode;
use crate::execute::{Executed, Refusal};
use crate::partition::WatchToken;
use crate::transaction::multi::{Watched, encode_token};
use crate::wire::frame::{Argv, Request, Route, Scope};
use crate::worker::Worker;
use crate::worker::client::connection::Connection;
use crate::worker::client::order::Path;
use crate::worker::env::Env;
use crate::worker::multi_node::scatter_gather::{Kind, MultiNodeOp};
use crate::worker::route::dispatch::Meta;
use commands::Args;
use commands::session::ReplyMode;
use commands::table::lookup;
use protocol::{Reply, Version};
use stdx::PartitionId;

impl Worker {
    pub(super) fn watch(
        &mut self,
        key: SlabId,
        connection: &mut Connection,
        args: Args<'_>,
        mode: ReplyMode,
    ) -> Option<bool> {
        let db = connection.session.db;
        let keys: Vec<(u8, Vec<u8>)> = args.tail(1).iter().map(|word| (db, word.to_vec())).collect();
        if let Some(tokens) = self.env.tokens_here(&keys) {
            let watched = keys.into_iter().zip(tokens).map(|((db, key), token)| Watched { db, key, token });
            connection.watches.extend(watched);
            connection.session.watching = connection.watches.len();
            return self.env.answer(connection, Ok(()), mode);
        }
        let reply_to = self.env.reply_to(Owner::Connection(key), connection.next_slot());
        connection.in_flight_version = self.peers.in_flight_version(&self.env, connection);
        connection.watches_to_come += 1;
        let discard = connection.discards(mode);
        connection.note_sent(Path::Other, false);
        connection.await_reply(false, discard);
        let parts = keys.len();
        let words: Vec<Argv> = keys.iter().map(|(_, name)| Argv::copy_of(&[b"watch", name])).collect();
        let kind = Kind::Watch { connection: key, keys };
        let op = MultiNodeOp::new(reply_to, connection.session.version, kind, parts);
        let op = self.multi_node_ops.ops.insert(op);
        let command = lookup(b"watch").expect("WATCH is in the table");
        let deadline = self.env.deadline();
        for (part, words) in words.into_iter().enumerate() {
            let request = Request {
                scope: Scope::Watch,
                db,
                version: Version::Resp2,
                touch: false,
                partitions: Vec::new(),
                words,
            };
            if self.start_part(op, part, command, request, deadline) {
                connection.set_deferred(reply_to.slot, true);
            }
        }
        Some(false)
    }
}

impl Env {
    /// The tokens of `keys`, if this node is the primary of all of them and may serve them now.
    fn tokens_here(&self, keys: &[(u8, Vec<u8>)]) -> Option<Vec<WatchToken>> {
        let count = self.routing.partitions();
        let token = |(db, key): &(u8, Vec<u8>)| {
            let id = Some(count).filter(|count| *count > 0).map(|count| PartitionId::of_key(key, count))?;
            self.routing.own_primary_epoch(id)?;
            self.token_of(*db, key, &self.routing.route(id)).ok()
        };
        keys.iter().map(token).collect()
    }

    /// At the primary: registers a watched key and answers with its token.
    pub(crate) fn run_watch(
        &self,
        args: Args<'_>,
        meta: &Meta<'_>,
        routes: &[Route],
        out: &mut Vec<u8>,
    ) -> Result<Executed, Refusal> {
        let [route] = routes else { return Err(Refusal::Stale) };
        let token = self.token_of(meta.db, args.at(1), route)?;
        Reply::new(out, Version::Resp2).bulk(&encode_token(&token));
        Ok(Executed::default())
    }

    fn token_of(&self, db: u8, key: &[u8], route: &Route) -> Result<WatchToken, Refusal> {
        let cell = self.cells.get(route.partition).ok_or(Refusal::Behind)?;
        let mut state = cell.state.lock();
        if state.primary_epoch < route.primary_epoch {
            return Err(Refusal::Behind);
        }
        if state.primary_epoch > route.primary_epoch || state.primary().is_none() {
            return Err(Refusal::Stale);
        }
        if state.is_handing_over || !self.shared.may_serve(self.now) {
            return Err(Refusal::NotNow);
        }
        let (hash, worker) = (state.store.hash(key), self.discarded_reply().worker);
        state.branches.locks.check(hash, Mode::Shared, worker, self.now).map_err(Refusal::Locked)?;
        Ok(state.watch(db, key, self.wall))
    }
}
