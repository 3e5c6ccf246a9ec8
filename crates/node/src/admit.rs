//! Admission: whether a command may run now.
//!
//! [`check`] is the one list of rules, in the order of Redis's `processCommand` and `scriptCall`. It serves
//! connections, HTTP, scripts and other nodes; the [`Entrance`] says which rules were applied before. A new
//! rule goes here, with a [`crate::shared::shortcuts::Reason`] that closes the shortcuts while it can refuse.
//!
//! Left out: what only the primary knows under the partition's lock, which is its lease, key locks and the
//! lag of its replicas (`execute::preconditions`). Making room by eviction is the worker's job.

pub(crate) mod pause;
mod replicas;
pub(crate) mod script_flags;
pub(crate) mod standby;
mod stores;

use crate::base::{Limits, OUT_OF_MEMORY, Queued, SlabId};
use crate::partition::NO_REPLICAS;
use crate::shared::{Routing, Shared};
use crate::users::admit::{acl, login};
use commands::acl::{Refused, User};
use commands::server::standby::announces_deletions;
use commands::server::{debug, monitor};
use commands::session::Session;
use commands::{Args, Command, ConnectionOp, Flags, Run, pubsub};
use scripting::Refusal;
use stdx::Mono;

pub(crate) const LOADING: &str = "LOADING Redis is loading the dataset in memory";
const NEEDS_CONNECTION: &str = "ERR this command needs a connection of its own";

/// The node as one worker sees it now.
#[derive(Clone, Copy)]
pub(crate) struct NodeView<'a> {
    pub(crate) shared: &'a Shared,
    pub(crate) routing: &'a Routing,
    pub(crate) limits: &'a Limits,
    pub(crate) worker: u16,
    pub(crate) now: Mono,
}

/// Where a command comes from, and whose permissions it has.
#[derive(Clone, Copy)]
pub(crate) struct Source<'a> {
    pub(crate) entrance: Entrance<'a>,
    /// `None` if all is permitted, or another node has checked that.
    pub(crate) user: Option<&'a User>,
    pub(crate) db: u8,
}

/// The way by which a command has reached this node.
#[derive(Clone, Copy)]
pub(crate) enum Entrance<'a> {
    /// A RESP connection, or the pipe of an HTTP request.
    Connection(Client<'a>),
    /// A single command without a connection, as from `/api/cache`.
    Call,
    /// A script that was itself admitted, and must not stop halfway.
    Script {
        /// The script's client as `CLIENT LIST` prints it.
        client: &'a str,
        is_read_only: bool,
        /// It has `allow-oom`, or has written already.
        ignores_memory: bool,
    },
    /// Another node, which has applied every rule but cannot know this node's memory.
    Peer,
}

/// What admission needs to know of a connection.
#[derive(Clone, Copy)]
pub(crate) struct Client<'a> {
    pub(crate) id: SlabId,
    pub(crate) session: &'a Session,
    /// The commands of its open MULTI.
    pub(crate) multi: Option<&'a [Queued]>,
    pub(crate) is_pipe: bool,
    /// Whether its worker has a map with the stores of the configuration.
    pub(crate) knows_stores: bool,
}

/// Why a command does not run now.
pub(crate) enum NotAdmitted {
    /// It must be offered again when a pause has ended or the stores are known.
    Wait,
    /// The error reply, and for an ACL denial the entry of `ACL LOG`.
    Rejected { error: String, denial: Option<Box<Refused>> },
}

impl<'a> Source<'a> {
    /// The partitions that a command names, or those that it runs as an EXEC.
    #[cold]
    pub(crate) fn partitions(
        &self,
        routing: &Routing,
        command: &Command,
        args: Args<'_>,
    ) -> Vec<stdx::PartitionId> {
        let mut partitions = routing.partitions_named(self.db, command, args).into_vec();
        for queued in self.queue_run_by(command).unwrap_or_default() {
            let argv: Vec<&[u8]> = queued.argv.iter().collect();
            partitions.extend(routing.partitions_named(queued.db, queued.command, Args::new(&argv)));
        }
        partitions
    }

    /// The commands that `command` runs if it is the EXEC of an open MULTI.
    fn queue_run_by(&self, command: &Command) -> Option<&'a [Queued]> {
        match self.entrance {
            Entrance::Connection(client) if command.is(ConnectionOp::Exec) => client.multi,
            _ => None,
        }
    }
}

/// Applies all rules. `is_full` evicts and says whether memory is still full; only a write calls it.
// Inlined, each entrance keeps only its own branches.
#[inline(always)]
pub(crate) fn check(
    view: NodeView<'_>,
    source: Source<'_>,
    command: &Command,
    args: Args<'_>,
    is_full: impl FnOnce() -> bool,
) -> Result<(), NotAdmitted> {
    // Scripts and other nodes continue a request that has passed the rules for new ones.
    let is_new = matches!(source.entrance, Entrance::Connection(_) | Entrance::Call);
    let is_loader = matches!(source.entrance, Entrance::Connection(client) if client.session.is_loader);

    check_entrance(view, source, command, args)?;
    acl::check(source, command, args, view.now)?;
    check_mode(view, source, command, args)?;
    if is_new && view.shared.node.is_loading() && !command.flags.has(Flags::LOADING) && !is_loader {
        return reject(LOADING);
    }
    if is_loader || view.shared.node.shortcuts.concern_site() || view.shared.sites.may_be_replaced() {
        standby::check(view, source, command, args)?;
    }
    if view.shared.node.topology.is_too_new(command, args) {
        return reject(crate::base::errors::TOO_NEW);
    }
    if needs_memory(source, command) && is_full() && !frees_memory(source, command, args) {
        return reject(OUT_OF_MEMORY);
    }
    // Other commands meet the limit of their store at the primary, which can evict or wait first.
    if let Entrance::Script { ignores_memory: false, .. } = source.entrance
        && let Some(error) = view.shared.memory.store_limits.refusal(command, args, source.db)
    {
        return reject(error);
    }
    // Once a script has written, its primaries decide: they can undo a transaction as a whole.
    let may_stop = is_new || matches!(source.entrance, Entrance::Script { ignores_memory: false, .. });
    if may_stop && replicas::are_missing(view, source.db, command, args) {
        return reject(NO_REPLICAS);
    }
    if let Entrance::Connection(client) = source.entrance
        && command.flags.has(Flags::ADMIN)
        && !debug::is_allowed(command, view.limits.debug, client.session)
    {
        return reject(debug::NOT_ALLOWED);
    }
    // Last, so that a paused client still gets its errors at once.
    if is_new && view.shared.node.is_paused() && pause::holds(view, source, command, args) {
        return Err(NotAdmitted::Wait);
    }
    Ok(())
}

/// Whether the entrance takes this command at all, whatever its user may do.
#[inline(always)]
fn check_entrance(
    view: NodeView<'_>,
    source: Source<'_>,
    command: &Command,
    args: Args<'_>,
) -> Result<(), NotAdmitted> {
    match source.entrance {
        Entrance::Connection(client) => {
            if !client.knows_stores {
                login::check_early(view, command, args)?;
            }
            if stores::are_awaited(view, client, command, args) {
                Err(NotAdmitted::Wait)
            } else if !client.session.authenticated && !command.flags.has(Flags::NO_AUTH) {
                reject(commands::connection::NOAUTH)
            } else if client.multi.is_some() && command.flags.has(Flags::NO_MULTI) {
                reject(commands::transaction::NOT_IN_TRANSACTION)
            } else {
                stores::refusal(view.shared, client, source.db, command, args).map_or(Ok(()), reject)
            }
        }
        Entrance::Script { .. } if command.flags.has(Flags::NOSCRIPT) => {
            reject(Refusal::NotFromScript.text())
        }
        Entrance::Call | Entrance::Script { .. } | Entrance::Peer => Ok(()),
    }
}

/// Whether a permitted command fits what its source is doing.
#[inline(always)]
fn check_mode(
    view: NodeView<'_>,
    source: Source<'_>,
    command: &Command,
    args: Args<'_>,
) -> Result<(), NotAdmitted> {
    match source.entrance {
        Entrance::Connection(Client { session, .. }) => {
            if session.restricted_by_subscription() && !pubsub::allowed_while_subscribed(command) {
                return reject(pubsub::refused_while_subscribed(command.name));
            }
            if session.monitoring && !monitor::allows(command) {
                return reject(monitor::NO_KEYS);
            }
        }
        Entrance::Call => {
            // An HTTP route cannot show that its caller knows the new name.
            if source.user.is_some() && view.shared.dialect.is_renamed(args.name()) {
                return reject(format!("NOPERM the '{}' command is hidden by rename-command", command.name));
            }
            let is_limited = source.user.is_some_and(|user| !user.is_unrestricted());
            if matches!(command.run, Run::Session(_) | Run::Connection(_) | Run::Container)
                || is_limited && matches!(command.run, Run::Script(_))
            {
                return reject(NEEDS_CONNECTION);
            }
        }
        Entrance::Script { is_read_only, .. } => {
            if is_read_only && command.flags.has_any(Flags::WRITE.with(Flags::MAY_REPLICATE)) {
                return reject(Refusal::ReadOnlyScript.text());
            }
        }
        Entrance::Peer => {}
    }
    Ok(())
}

/// Whether a command, or one that it runs as an EXEC, is refused at `maxmemory`.
#[inline(always)]
fn needs_memory(source: Source<'_>, command: &Command) -> bool {
    let adds_data = |command: &Command| command.flags.has(Flags::DENYOOM);
    let queue = source.queue_run_by(command).unwrap_or_default();
    !matches!(source.entrance, Entrance::Script { ignores_memory: true, .. })
        && (adds_data(command) || queue.iter().any(|queued| adds_data(queued.command)))
}

/// Whether a command is part of a standby's transaction that deletes at least as much as it writes.
#[cold]
fn frees_memory(source: Source<'_>, command: &Command, args: Args<'_>) -> bool {
    let first = match source.entrance {
        Entrance::Connection(client) if client.session.is_loader => client.multi.and_then(<[Queued]>::first),
        _ => None,
    };
    announces_deletions(command, args.as_slice().iter().copied())
        || first.is_some_and(|it| announces_deletions(it.command, it.argv.iter()))
}

#[cold]
pub(crate) fn reject(error: impl Into<String>) -> Result<(), NotAdmitted> {
    Err(NotAdmitted::Rejected { error: error.into(), denial: None })
}
