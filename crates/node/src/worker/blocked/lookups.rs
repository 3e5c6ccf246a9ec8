//! Lookups before a blocking command's first attempt: a stream's last ID, for `XREAD` with `$`.

use crate::wire::frame::Argv;
use crate::worker::blocked::Blocked;
use cluster::FeatureLevel;
use commands::table::Blocking;
use commands::{Args, Command};
use protocol::Value;

/// A form of the command that asks for the ids of the keys at these positions.
pub(crate) struct Lookup {
    pub(crate) positions: Vec<usize>,
    pub(crate) argv: Argv,
}

impl Blocked {
    /// Replaces the placeholder arguments with the results of the lookups.
    pub(crate) fn take_answers(&mut self) {
        if self.answers.is_empty() {
            return;
        }
        let mut argv: Vec<&[u8]> = self.request.argv.iter().collect();
        let keys = self.command.key_positions(Args::new(&argv)).count();
        self.answers.iter().for_each(|(position, id)| argv[position + keys] = id);
        let argv = Argv::copy_of(&argv);
        self.request.argv = argv;
        self.answers.clear();
    }
}

/// The lookups, last key first. Linear in the number of arguments.
pub(crate) fn lookups_of(
    command: &Command,
    blocking: &Blocking,
    args: Args<'_>,
    level: FeatureLevel,
) -> Vec<Lookup> {
    let positions = keys_to_look_up(command, blocking, args);
    if !positions.is_empty() && level >= FeatureLevel::V0_2 {
        // One read of all keys, so that the ids are those of one moment.
        let positions = command.key_positions(args).collect();
        return vec![Lookup { positions, argv: Argv::copy_of(args.as_slice()) }];
    }
    let (Some(on_some), Some(first)) = (blocking.on_some, positions.first()) else { return Vec::new() };
    let keys = command.key_positions(args).count();
    // Every lookup ends with its key and its placeholder, so all share the first one's prefix.
    let one = on_some(args, &[*first]);
    let common = one.iter().take(one.len().saturating_sub(2)).map(Vec::as_slice);
    let lookup = |position: usize| {
        let argv = common.clone().chain([args.at(position), args.at(position + keys)]);
        Lookup { positions: vec![position], argv: Argv::copy_of(&argv.collect::<Vec<_>>()) }
    };
    positions.into_iter().map(lookup).collect()
}

/// The ids in the reply to a lookup; `None` if it is an error.
pub(crate) fn ids_in(mut reply: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut ids = Vec::new();
    while !reply.is_empty() {
        let Ok(Some((Value::Bulk(id), len))) = protocol::decode(reply) else { return None };
        ids.push(id);
        reply = reply.get(len..)?;
    }
    Some(ids)
}

/// Positions of the keys that need a lookup before the first attempt, last key first.
pub(crate) fn keys_to_look_up(command: &Command, blocking: &Blocking, args: Args<'_>) -> Vec<usize> {
    let Some(key_lookup) = blocking.key_lookup else { return Vec::new() };
    let positions: Vec<usize> = command.key_positions(args).collect();
    let is_needed =
        |at: &usize| args.get(at + positions.len()).is_some_and(|id| (key_lookup.is_needed)(id, false));
    positions.iter().copied().rev().filter(is_needed).collect()
}
