//! ACL checks: whether a user may run a command on its keys, channels and database.

use crate::admit::{Client, Entrance, NotAdmitted, Source};
use crate::base::local_call::CALLER;
use commands::acl::{Denial, LogContext, Reason, Refused, User, check_command};
use commands::session::Session;
use commands::{Args, Command, ConnectionOp, Properties};
use stdx::Mono;

#[inline(always)]
pub(crate) fn check(
    source: Source<'_>,
    command: &Command,
    args: Args<'_>,
    now: Mono,
) -> Result<(), NotAdmitted> {
    let Some(user) = source.user else { return Ok(()) };
    check_command(user, source.db, command, args)
        .or_else(|denial| deny(source.entrance, user, command, &denial, now))
}

/// The entry of `ACL LOG` for a command of this session.
pub(crate) fn log_entry(session: &Session, denial: &Denial, context: LogContext, now: Mono) -> Refused {
    let client = commands::client::list::line(&session.describe(now));
    Refused::command(denial, session.user.name(), context, client.trim_end().to_owned())
}

#[cold]
fn deny(
    entrance: Entrance<'_>,
    user: &User,
    command: &Command,
    denial: &Denial,
    now: Mono,
) -> Result<(), NotAdmitted> {
    let entry = match entrance {
        Entrance::Connection(client) if is_waived(client, command, denial) => return Ok(()),
        Entrance::Connection(client) if client.multi.is_some() && denial.is_found_late() => return Ok(()),
        Entrance::Connection(Client { session, multi, .. }) => {
            let context = if multi.is_some() { LogContext::Multi } else { LogContext::Toplevel };
            log_entry(session, denial, context, now)
        }
        Entrance::Script { client, .. } => {
            Refused::command(denial, user.name(), LogContext::Lua, client.to_owned())
        }
        Entrance::Call | Entrance::Peer => {
            Refused::command(denial, user.name(), LogContext::Toplevel, CALLER.to_owned())
        }
    };
    let error = match entrance {
        Entrance::Script { .. } => denial.error_in_script(user),
        _ => denial.error(user),
    };
    Err(NotAdmitted::Rejected { error, denial: Some(Box::new(entry)) })
}

/// An HTTP route frames its commands with SELECT, MULTI and WATCH, which its user did not ask for.
fn is_waived(client: Client<'_>, command: &Command, denial: &Denial) -> bool {
    use ConnectionOp::{Exec, Multi, Unwatch, Watch};
    // Without `db=`, it is `-select` or `+select|3` that keeps a user out of other databases.
    let is_framing = (command.has(Properties::SELECTS_DB) && client.session.user.lists_databases())
        || [Multi, Exec, Watch, Unwatch].into_iter().any(|op| command.is(op));
    client.is_pipe && is_framing && denial.reason == Reason::Command
}
