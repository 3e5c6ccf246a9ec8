//! Which commands may take the fast path. The rest take the general path, which refuses or reports them.

use crate::worker::connection::Connection;
use crate::worker::connection::order::Grouping;
use crate::worker::fast_path::FastPath;
use crate::worker::parse::{Argv, ParsedBatch};
use commands::acl::{User, check_command};
use commands::session::ReplyMode;
use commands::{Args, Flags, Shortcut};
use std::ops::Range;

impl FastPath<'_> {
    /// The leading `steps` that neither the client's nor the node's state excludes from the fast path.
    #[inline]
    pub(super) fn admitted(
        &mut self,
        connection: &Connection,
        batch: &ParsedBatch,
        input: &[u8],
        steps: Range<usize>,
    ) -> Range<usize> {
        if batch.step(steps.start).is_none_or(|step| step.shortcut == Shortcut::None)
            || !self.is_fast_path_open(connection)
        {
            return steps.start..steps.start;
        }
        let user = &connection.session.user;
        let reads_only = !self.env.node.shortcuts.are_open();
        if user.is_unrestricted() && !reads_only {
            return steps;
        }
        steps.start..first_left_out(user, connection.session.db, reads_only, batch, input, steps)
    }

    /// Whether this connection may use the fast path: it is in no special state, and nothing needs to observe
    /// each command individually.
    #[inline(always)]
    pub(crate) fn is_fast_path_open(&mut self, connection: &Connection) -> bool {
        let session = &connection.session;
        session.authenticated
            && session.users_seen == self.env.shared.users.generation()
            && connection.transaction.is_none()
            && connection.deferred == 0
            && connection.grouping != Grouping::On
            && matches!(session.reply_mode, ReplyMode::On)
            && !session.restricted_by_subscription()
            && session.tracking.is_none()
            && self.env.node.shortcuts.are_open_to_reads()
            && self.enforcer.has_room(self.env, self.queues)
            && self.env.node.may_serve(self.env.now)
    }
}

/// The first of `steps` that `user` may not run as it is, or that writes while shortcuts take `reads_only`; else
/// their end.
#[inline(never)]
fn first_left_out(
    user: &User,
    db: u8,
    reads_only: bool,
    batch: &ParsedBatch,
    input: &[u8],
    steps: Range<usize>,
) -> usize {
    let mut argv = Argv::new();
    for index in steps.clone() {
        let command =
            batch.step(index).filter(|step| step.shortcut != Shortcut::None).and_then(|step| step.command);
        let Some(command) = command.filter(|command| !(reads_only && command.flags.has(Flags::WRITE))) else {
            return index;
        };
        if !user.is_unrestricted() {
            batch.argv(index, input, &mut argv);
            let args = Args::new(&argv);
            if check_command(user, db, command, args).is_err()
                || commands::acl::without_token(user, db, command, args).is_some()
            {
                return index;
            }
        }
    }
    steps.end
}
