//! Maps a request of each scope to its command table row, for execution and statistics.

use crate::base::script_caller::CALLER_ARGS;
use crate::wire::Scope;
use commands::table::lookup;
use commands::{Args, Command};

/// The row that runs a request of this scope.
pub(crate) fn find(scope: Scope, args: Args<'_>) -> Option<&'static Command> {
    match scope {
        Scope::Transaction => lookup(b"exec"),
        Scope::Watch => lookup(b"watch"),
        Scope::Keys
        | Scope::Partitions
        | Scope::FirstPass
        | Scope::Node
        | Scope::Attempt
        | Scope::Reattempt
        | Scope::LastAttempt
        | Scope::KeyLookup
        | Scope::Copy => commands::find(args).ok(),
        // These are not commands, or are for another node to run.
        Scope::Notice(_)
        | Scope::Follow
        | Scope::Relay
        | Scope::Transact
        | Scope::Backup
        | Scope::Correlation
        | Scope::Query => None,
        // These have extra arguments after the command's own.
        Scope::Await | Scope::Cancel | Scope::Limited => {
            let more = match scope {
                Scope::Await => 1,
                Scope::Cancel => 2,
                _ => CALLER_ARGS,
            };
            let argv = args.as_slice();
            let own = argv.get(..argv.len().checked_sub(more)?).filter(|own| !own.is_empty())?;
            commands::find(Args::new(own)).ok()
        }
    }
}
