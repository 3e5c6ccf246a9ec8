//! Connections whose store was dropped or emptied.

use super::connection::Connection;
use crate::partition::WatchToken;
use crate::worker::{Clients, Env};
use commands::session::Selection;
use stdx::stores::{DEFAULT_STORE, Stores};
use stdx::{DatabaseSet, SlotMap};

impl Env {
    /// Where the fast path finds a connection's keys.
    #[inline(always)]
    pub(crate) fn slot_map_of(&self, connection: &Connection) -> SlotMap {
        if self.is_configuring || matches!(connection.session.selection, Selection::Dropped) {
            return SlotMap::NOWHERE;
        }
        self.routing.layout().slot_map(connection.session.db)
    }
}

impl Clients {
    /// Takes connections out of dropped stores, and ends their watches in databases that have begun empty.
    pub(crate) fn follow_stores(&mut self, former: &Stores, stores: &Stores) {
        let is_gone = |db, id| stores.of_db(db).is_none_or(|store| store.id != id);
        let dropped = former.iter().filter(|it| it.name != DEFAULT_STORE && is_gone(it.db, it.id));
        let dropped: DatabaseSet = dropped.map(|store| store.db).collect();
        for key in self.connections.keys() {
            let Some(Connection { session, transaction, watches, .. }) = self.get_mut(key) else { continue };
            if matches!(session.selection, Selection::Store(id) if is_gone(session.db, id)) {
                session.selection = Selection::Dropped;
            }
            if let Some(multi) = transaction {
                multi.spoiled |=
                    dropped.contains(multi.db) || multi.queue.iter().any(|it| dropped.contains(it.db));
            }
            for watched in
                watches.iter_mut().filter(|it| stores.emptied_at(it.db) != former.emptied_at(it.db))
            {
                watched.token = WatchToken::CHANGED;
            }
        }
    }
}
