//! On a standby only the link from its source writes.

use super::{Entrance, LOADING, NodeView, NotAdmitted, Source, reject};
use commands::server::standby::READ_ONLY;
use commands::{Command, Flags};

#[cold]
pub(super) fn check(node: NodeView<'_>, source: Source<'_>, command: &Command) -> Result<(), NotAdmitted> {
    let site = &node.routing.site;
    let queue = source.queue_run_by(command).unwrap_or_default();
    let has = |flag| command.flags.has(flag) || queue.iter().any(|it| it.command.flags.has(flag));
    let needs_data = !queue.is_empty()
        || !command.flags.has(Flags::LOADING)
            && !command.flags.has(Flags::ADMIN.with(Flags::STALE))
            && command.name != "ping";
    let may_write = match source.entrance {
        Entrance::Peer => true,
        // A node that has hung must not go on with a link that another has taken over.
        Entrance::Connection(client) if client.session.is_loader => {
            node.shared.is_loading() || site.source.is_some() && node.shared.runs_site_tasks()
        }
        Entrance::Script { .. } => false,
        _ if site.is_promoting && (needs_data || command.name == "role") => return Err(NotAdmitted::Wait),
        _ if site.is_syncing && needs_data && !has(Flags::WRITE) => return reject(LOADING),
        _ => false,
    };
    let changes_stores = matches!(command.run, commands::Run::Agree(_)) && command.name.starts_with("store");
    if (has(Flags::WRITE) || changes_stores) && !may_write { reject(READ_ONLY) } else { Ok(()) }
}
