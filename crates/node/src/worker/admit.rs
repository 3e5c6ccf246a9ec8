//! The worker's side of [admission](crate::admit): it evicts for writes, and counts and logs what is rejected.

pub(crate) mod stores;

use crate::admit;
use crate::admit::{Client, Entrance, NotAdmitted, Source, pause};
use crate::base::{Owner, SlabId};
use crate::memory::worker::LimitEnforcer;
use crate::wire::{Message, Scope};
use crate::worker::connection::Connection;
use crate::worker::connection::answers::answer_error;
use crate::worker::deferred::Deferred;
use crate::worker::env::Env;
use crate::worker::parse::Argv;
use crate::worker::queues::Queues;
use crate::worker::request::log_denial;
use commands::lookup::unknown_command;
use commands::table::lookup;
use commands::{Args, Command, FindError};

/// Finds a command's row. A MULTI queues an incomplete group of arguments, which then fails in EXEC.
pub(crate) fn find_command(
    env: &Env,
    args: Args<'_>,
    is_in_multi: bool,
) -> Result<&'static Command, NotAdmitted> {
    let row = |name: &str| lookup(name.as_bytes()).expect("it has just been found");
    match commands::find(args) {
        Ok(command) => Ok(command),
        Err(FindError::Uneven(name)) if is_in_multi => Ok(row(name)),
        Err(error) => {
            if let FindError::Arity(name) | FindError::Uneven(name) = error {
                env.node.stats.of(env.index).rejected(row(name).index());
            }
            Err(NotAdmitted::Rejected { error: error.to_string(), denial: None })
        }
    }
}

/// A connection as the source of its next command.
#[inline(always)]
fn source_of<'a>(env: &Env, id: SlabId, connection: &'a Connection) -> Source<'a> {
    let client = Client {
        id,
        session: &connection.session,
        multi: connection.transaction.as_ref().map(|multi| &multi.queue[..]),
        is_pipe: connection.pipe.is_some(),
        knows_stores: env.routing.partitions() > 0 && !env.is_configuring,
    };
    Source {
        entrance: Entrance::Connection(client),
        user: Some(&connection.session.user),
        db: connection.next_db(),
    }
}

/// Applies [`admit::check`], and records a rejection.
#[inline(always)]
pub(crate) fn admit_command(
    env: &Env,
    queues: &mut Queues,
    enforcer: &mut LimitEnforcer,
    source: Source<'_>,
    command: &Command,
    args: Args<'_>,
) -> Result<(), NotAdmitted> {
    let mut verdict = admit::check(env.view(), source, command, args, || {
        enforcer.is_out_of_memory(env, queues, || source.partitions(&env.routing, command, args))
    });
    // A command is counted on its client's node.
    if let Err(NotAdmitted::Rejected { denial, .. }) = &mut verdict
        && !matches!(source.entrance, Entrance::Peer)
    {
        env.node.stats.of(env.index).rejected(command.index());
        if let Some(entry) = denial.take() {
            log_denial(env, *entry);
        }
    }
    verdict
}

/// Applies `rename-command` and `databases`. If the name is hidden, answers and returns false.
pub(crate) fn translate(env: &Env, connection: &mut Connection, argv: &mut Argv<'_>) -> bool {
    let translated = match connection.session.is_loader {
        true => Some(env.shared.dialect.limit_databases(argv.as_slice().into())),
        false => env.shared.dialect.translate(argv),
    };
    if let Some(translated) = translated {
        *argv = Argv::from(&*translated);
        return true;
    }
    if let Some(transaction) = &mut connection.transaction {
        transaction.spoiled = true;
    }
    let mode = connection.session.reply_mode;
    answer_error(env, connection, &unknown_command(Args::new(argv)).to_string(), mode);
    false
}

/// Whether a client's command must wait for a `CLIENT PAUSE` that this node had missed when it came.
pub(crate) fn is_held_by_pause(env: &Env, Deferred { message, reply_to, .. }: &Deferred) -> bool {
    let Message::Command(request) = message else { return false };
    let was_missed = env.shared.clients.pauses.lock().was_missed();
    let is_whole =
        request.scope == Scope::Keys && matches!(reply_to.owner, Owner::Connection(_) | Owner::Call(_));
    let argv = request.argv.slices();
    let args = Args::new(&argv);
    let source = Source { entrance: Entrance::Call, user: None, db: request.db };
    was_missed
        && is_whole
        && request.scope.command(args).is_some_and(|it| pause::holds(env.view(), source, it, args))
}

/// Admits a connection's next command, whose row parsing may have found already.
#[inline(always)]
pub(crate) fn admit_on_connection(
    env: &Env,
    queues: &mut Queues,
    enforcer: &mut LimitEnforcer,
    conn_id: SlabId,
    connection: &mut Connection,
    row: Option<&'static Command>,
    args: Args<'_>,
) -> Result<&'static Command, NotAdmitted> {
    let command = row.map_or_else(|| find_command(env, args, connection.transaction.is_some()), Ok)?;
    connection.session.last_command = command.name;
    admit_command(env, queues, enforcer, source_of(env, conn_id, connection), command, args).map(|()| command)
}
