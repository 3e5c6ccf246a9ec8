//! Connections and stores: names that are not known yet, and connections whose store was dropped.

use super::connection::{Connection, Queued};
use crate::partition::WatchToken;
use crate::worker::{Clients, Env};
use commands::session::Selection;
use commands::stores::{DROPPED, no_such_store};
use commands::{Args, Command, Properties};
use stdx::stores::{DEFAULT_STORE, Stores, is_store_name};
use stdx::{DatabaseSet, SlotMap};

const UNKNOWN_YET: &str = "LOADING this node does not know the stores of its cluster yet";

impl Env {
    /// Where the fast path finds a connection's keys.
    #[inline(always)]
    pub(crate) fn slot_map_of(&self, connection: &Connection) -> SlotMap {
        if self.is_configuring || matches!(connection.session.selection, Selection::Dropped) {
            return SlotMap::NOWHERE;
        }
        self.routing.layout().slot_map(connection.session.db)
    }

    #[inline]
    fn knows_stores(&self) -> bool {
        self.routing.partitions() > 0 && !self.is_configuring
    }

    /// Whether a command should wait for names of stores that are about to be known.
    #[inline]
    pub(super) fn awaits_stores(&self, connection: &Connection, command: &Command, args: Args<'_>) -> bool {
        if self.knows_stores() {
            // Another node may have answered STORE CREATE already.
            let next = self.routing.map.closed_database().and_then(|closed| closed.next.as_ref());
            return next.is_some_and(|next| {
                command.has(Properties::NEEDS_STORES)
                    || selected_name(command, args) == Some(next.name.as_bytes())
            }) && !self.shared.is_cut_off();
        }
        // A number that is out of range may be that of a store.
        let selects_unknown = command.has(Properties::SELECTS_DB) && args.at(1).starts_with(b"-");
        (selects_unknown || needs_names(connection, command, args))
            && self.now.since(self.shared.started) < self.shared.config.forward_timeout
    }

    /// Why a command cannot run for want of a store.
    #[inline]
    pub(super) fn refusal_by_stores(
        &self,
        connection: &Connection,
        command: &Command,
        args: Args<'_>,
    ) -> Option<String> {
        if !self.knows_stores() && needs_names(connection, command, args) {
            return Some(UNKNOWN_YET.to_owned());
        }
        let queue = connection.transaction.as_ref().map(|transaction| &transaction.queue);
        if let Some((queue, name)) = queue.zip(selected_name(command, args)) {
            // The commands behind it would go to the wrong store. Without stores, it fails as in Redis.
            let stores = self.shared.stores();
            let has_stores = stores.version() > 0 || queue.iter().any(Queued::changes_store);
            return (has_stores && stores.named(name).is_none()).then(|| no_such_store(name));
        }
        let is_elsewhere =
            || connection.transaction.as_ref().is_some_and(|it| it.db != connection.session.db);
        (connection.session.selection == Selection::Dropped && command.uses_database() && !is_elsewhere())
            .then(|| DROPPED.to_owned())
    }
}

fn selected_name<'a>(command: &Command, args: Args<'a>) -> Option<&'a [u8]> {
    args.get(1).filter(|name| command.has(Properties::SELECTS_DB) && is_store_name(name))
}

fn needs_names(connection: &Connection, command: &Command, args: Args<'_>) -> bool {
    let is_checked = command.uses_database() || command.has(Properties::SELECTS_DB);
    command.has(Properties::NEEDS_STORES)
        || selected_name(command, args).is_some()
        || (is_checked && connection.session.user.names_stores())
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
