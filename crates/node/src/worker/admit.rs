//! The worker's side of [admission](crate::admit): it evicts for writes, and counts and logs what is rejected.

use crate::admit::{self, Client, Entrance, NotAdmitted, Source};
use crate::base::SlabId;
use crate::worker::client::connection::Connection;
use crate::worker::{Env, Eviction, Queues};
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
                env.shared.stats.of(env.index).rejected(row(name).index());
            }
            Err(NotAdmitted::Rejected { error: error.to_string(), denial: None })
        }
    }
}

/// A connection as the source of its next command.
#[inline(always)]
pub(crate) fn source_of<'a>(env: &Env, id: SlabId, connection: &'a Connection) -> Source<'a> {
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
    eviction: &mut Eviction,
    source: Source<'_>,
    command: &Command,
    args: Args<'_>,
) -> Result<(), NotAdmitted> {
    let mut verdict =
        admit::check(env.view(), source, command, args, || eviction.is_out_of_memory(env, queues));
    // A command is counted on its client's node.
    if let Err(NotAdmitted::Rejected { denial, .. }) = &mut verdict
        && !matches!(source.entrance, Entrance::Peer)
    {
        env.shared.stats.of(env.index).rejected(command.index());
        if let Some(entry) = denial.take() {
            env.refused(*entry);
        }
    }
    verdict
}
