//! Which commands `CLIENT PAUSE` holds back.

use super::script_flags::{declares_no_writes, may_write};
use super::{Entrance, NodeView, Source};
use crate::base::Queued;
use commands::host::Pause;
use commands::{Args, Command, Flags, Properties};

/// Whether a pause of writes applies to this command, or to one that it would run as an EXEC.
pub(super) fn writes(view: NodeView<'_>, source: Source<'_>, command: &Command, args: Args<'_>) -> bool {
    let is_write = |command: &Command, args: Args<'_>| {
        command.flags.has_any(Flags::WRITE.with(Flags::MAY_REPLICATE))
            || (may_write(command) && !declares_no_writes(view, command, args))
    };
    let is_queued_write =
        |queued: &Queued| is_write(queued.command, Args::new(&queued.argv.iter().collect::<Vec<_>>()));
    is_write(command, args)
        || source.queue_run_by(command).is_some_and(|queue| queue.iter().any(is_queued_write))
}

/// Whether a pause suspends this command, or one that it would run as an EXEC. If so, its connection counts
/// as blocked.
#[cold]
pub(crate) fn holds(view: NodeView<'_>, source: Source<'_>, command: &Command, args: Args<'_>) -> bool {
    let queue = source.queue_run_by(command);
    let writes = writes(view, source, command, args);
    let mut pauses = view.shared.clients.pauses.lock();
    let holds = match pauses.in_force(view.now) {
        _ if command.has(Properties::ENDS_PAUSE) => false,
        Some(Pause::All) => true,
        // Health checks and handshakes need not wait until the node has learned of the cluster's pause.
        _ if pauses.unknown_since().is_some() => writes || command.uses_database() || queue.is_some(),
        Some(Pause::Write) => writes,
        None => false,
    };
    if holds && let Entrance::Connection(client) = source.entrance {
        pauses.clients.insert((view.worker, client.id));
    }
    holds
}
