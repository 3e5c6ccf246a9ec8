//! On a standby only the link from its source writes. During a planned switch or a promotion, commands wait.
//! So do writes at a source that has just started, until it has asked its standbys.

use super::{Entrance, LOADING, NodeView, NotAdmitted, Source, pause, reject, script_flags};
use crate::followers::sites::Sites;
use commands::server::standby::READ_ONLY;
use commands::session::Session;
use commands::site::Site;
use commands::{Args, Command, ConnectionOp, Flags, Run};

#[cold]
pub(super) fn check(
    view: NodeView<'_>,
    source: Source<'_>,
    command: &Command,
    args: Args<'_>,
) -> Result<(), NotAdmitted> {
    let site = &view.routing.site;
    let queue = source.queue_run_by(command).unwrap_or_default();
    let has = |flag| command.flags.has(flag) || queue.iter().any(|it| it.command.flags.has(flag));
    let needs_data = !queue.is_empty()
        || !command.flags.has(Flags::LOADING)
            && !command.flags.has(Flags::ADMIN.with(Flags::STALE))
            && command.name != "ping";
    let changes_stores = matches!(command.run, Run::Agree(_))
        && ["store", "placement"].iter().any(|it| command.name.starts_with(it));
    let may_write = match source.entrance {
        Entrance::Peer => true,
        Entrance::Connection(client) if client.session.is_loader => {
            view.shared.node.is_loading() || is_current_link(&view.shared.sites, site, client.session)
        }
        Entrance::Script { .. } => !view.shared.node.is_standby(),
        _ if site.is_promoting && (needs_data || command.name == "role") => return Err(NotAdmitted::Wait),
        _ if (site.switch.is_some() || view.shared.sites.may_be_replaced())
            && (changes_stores || pause::writes(view, source, command, args)) =>
        {
            return Err(NotAdmitted::Wait);
        }
        _ if site.is_syncing && needs_data && !has(Flags::WRITE) => return reject(LOADING),
        _ => !view.shared.node.is_standby() && site.source.is_none(),
    };
    if (has(Flags::WRITE) || changes_stores) && !may_write { reject(READ_ONLY) } else { Ok(()) }
}

/// Whether a connection is the standby's link. A node that has hung must not go on with one that another has taken over.
pub(crate) fn is_current_link(sites: &Sites, site: &Site, session: &Session) -> bool {
    session.is_loader
        && session.loader_generation >= site.generation
        && site.source.is_some()
        && sites.runs_site_tasks()
}

/// Whether a client's command that was admitted earlier would change keys that may no longer change.
pub(crate) fn must_not_run(site: &Site, command: &Command) -> bool {
    // On a standby, a script is checked call by call.
    let writes = command.flags.has(Flags::WRITE) || site.source.is_none() && script_flags::may_write(command);
    writes && site.has_stopped_writes() && !stdx::planted("retry-a-write-on-a-standby")
}

/// Whether a client's command that was admitted earlier would read a standby that now has only a part of its keys.
pub(crate) fn must_not_read(site: &Site, command: &Command) -> bool {
    let reads = command.flags.has(Flags::READONLY)
        || matches!(command.run, Run::Script(_) | Run::Connection(ConnectionOp::Sync));
    reads && site.is_syncing && !stdx::planted("retry-a-read-on-a-partial-standby")
}
