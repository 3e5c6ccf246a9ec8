//! Commands on a store whose name is not known yet, or that has been dropped.

use super::{Client, NodeView};
use crate::base::Queued;
use crate::shared::Shared;
use commands::session::Selection;
use commands::stores::{DROPPED, no_such_store};
use commands::{Args, Command, Properties};
use stdx::stores::is_store_name;

const UNKNOWN_YET: &str = "LOADING this node does not know the stores of its cluster yet";

/// Whether a command should wait for names of stores that are about to be known.
#[inline(always)]
pub(super) fn are_awaited(view: NodeView<'_>, client: Client<'_>, command: &Command, args: Args<'_>) -> bool {
    if client.knows_stores {
        // Another node may have answered STORE CREATE already.
        let next = view.routing.map.closed_database().and_then(|closed| closed.next.as_ref());
        return next.is_some_and(|next| {
            command.has(Properties::NEEDS_STORES)
                || selected_name(command, args) == Some(next.name.as_bytes())
        }) && !view.shared.node.serving.is_cut_off();
    }
    // A number that is out of range may be that of a store.
    let selects_unknown = command.has(Properties::SELECTS_DB) && args.at(1).starts_with(b"-");
    (selects_unknown || needs_names(client, command, args))
        && view.now.since(view.shared.started) < view.shared.node.config.forward_timeout
}

/// Why a command cannot run in `db` for want of a store.
#[inline(always)]
pub(super) fn refusal(
    shared: &Shared,
    client: Client<'_>,
    db: u8,
    command: &Command,
    args: Args<'_>,
) -> Option<String> {
    if !client.knows_stores && needs_names(client, command, args) {
        return Some(UNKNOWN_YET.to_owned());
    }
    if let Some((queue, name)) = client.multi.zip(selected_name(command, args)) {
        // The commands behind it would go to the wrong store. Without stores, it fails as in Redis.
        let stores = shared.stores();
        let has_stores = stores.version() > 0 || queue.iter().any(Queued::changes_store);
        return (has_stores && stores.named(name).is_none()).then(|| no_such_store(name));
    }
    let is_dropped = client.session.selection == Selection::Dropped && client.session.db == db;
    (is_dropped && command.uses_database()).then(|| DROPPED.to_owned())
}

fn selected_name<'a>(command: &Command, args: Args<'a>) -> Option<&'a [u8]> {
    args.get(1).filter(|name| command.has(Properties::SELECTS_DB) && is_store_name(name))
}

fn needs_names(client: Client<'_>, command: &Command, args: Args<'_>) -> bool {
    let is_checked = command.uses_database() || command.has(Properties::SELECTS_DB);
    command.has(Properties::NEEDS_STORES)
        || selected_name(command, args).is_some()
        || (is_checked && client.session.user.names_stores())
}
