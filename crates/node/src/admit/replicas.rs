//! `min-replicas-to-write`, as far as the map shows it. The primary also checks how far its replicas lag.

use super::NodeView;
use super::script_flags::declares_writes;
use crate::shared::shortcuts::Reason;
use commands::{Args, Command, Flags};

/// Whether this is a write that cannot have as many replicas as it must.
#[inline]
pub(super) fn are_missing(view: NodeView<'_>, db: u8, command: &Command, args: Args<'_>) -> bool {
    if !view.shared.node.shortcuts.has(Reason::MissingReplicas)
        || !(command.flags.has(Flags::WRITE) || declares_writes(view, command, args))
    {
        return false;
    }
    let named = view.routing.partitions_named(db, command, args);
    let partitions = if named.is_empty() { view.routing.all() } else { named.to_vec() };
    let mut assignments = partitions.into_iter().filter_map(|id| view.routing.map.assignment(id));
    assignments.any(|assignment| assignment.replicas().count() < view.limits.replicas_min)
}
