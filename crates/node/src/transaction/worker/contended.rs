//! Scripts whose transactions conflict go to the primary of their first key. There those of all nodes gather in
//! one group, instead of taking turns at the locks.

use std::collections::VecDeque;
use std::time::Duration;

use commands::{Args, Command, Run};
use stdx::{Mono, PartitionId};

use crate::transaction::worker::group::Group;
use crate::wire::Scope;
use crate::worker::env::Env;

/// For how long after a conflict. A node that sends its scripts away sees no further ones.
const LIFETIME: Duration = Duration::from_secs(5);
/// Most keys that a worker remembers.
const KEYS_MAX: usize = 64;

/// The hashes of such first keys, each with its end, the oldest first.
#[derive(Default)]
pub(crate) struct ContendedKeys(VecDeque<(u64, Mono)>);

impl ContendedKeys {
    pub(super) fn note_conflict(&mut self, env: &Env, group: &Group) {
        while self.0.pop_front_if(|(_, until)| *until <= env.now).is_some() {}
        let scripts = group.members.iter().filter(|it| it.scope == Scope::Keys && it.has_scripts());
        for statement in scripts.flat_map(|member| &member.statements) {
            let argv = statement.arguments();
            if let Some(key) = first_key(statement.command, Args::new(&argv))
                && self.0.len() < KEYS_MAX
                && !self.contains(env, key)
            {
                self.0.push_back((env.node.hash(key), env.now + LIFETIME));
            }
        }
    }

    /// The partition whose primary is to coordinate this command, unless its client's node is.
    pub(crate) fn home_of(
        &self,
        env: &Env,
        db: u8,
        command: &Command,
        args: Args<'_>,
    ) -> Option<PartitionId> {
        // In a database that a store has left or entered, a primary expects a route for every key.
        if self.0.is_empty()
            || !matches!(command.run, Run::Script(_))
            || env.routing.map.stores().emptied_at(db) > 0
            || env.routing.map.feature_level() < cluster::FeatureLevel::V0_2
        {
            return None;
        }
        let key = first_key(command, args)
            .filter(|key| self.contains(env, key) && !stdx::planted("coordinate-hot-keys-everywhere"))?;
        let partition = env.routing.layout().partition_of(db, key);
        env.routing.primary(partition).is_some_and(|node| node != env.routing.me).then_some(partition)
    }

    fn contains(&self, env: &Env, key: &[u8]) -> bool {
        let hash = env.node.hash(key);
        self.0.iter().any(|(other, until)| *other == hash && env.now < *until)
    }
}

fn first_key<'a>(command: &Command, args: Args<'a>) -> Option<&'a [u8]> {
    args.get(command.key_positions(args).next()?)
}
