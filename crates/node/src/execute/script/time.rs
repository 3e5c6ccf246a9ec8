//! The time of scripts that run as one step. [`crate::transaction::time`] has the rules.

use crate::execute::{Executor, LockSet};
use crate::partition::{ALL_KEYS, LockedState};
use crate::transaction::partition::history::LockedKey;
use commands::{Args, Command};
use smallvec::SmallVec;
use stdx::{PartitionId, Wall};

/// The time of one script, or of all scripts of a MULTI.
#[derive(Default)]
pub(super) struct ScriptTime {
    /// The clock once the first partitions were locked.
    clock_us: u64,
    /// What `TIME` answers, once it was asked.
    read_us: Option<u64>,
    /// The partitions that were locked on demand: other workers could use them meanwhile.
    reached: SmallVec<PartitionId, 2>,
    /// How many of them `read_us` has taken into account.
    reached_before_read: usize,
}

impl ScriptTime {
    /// A script has locked one more partition.
    pub(super) fn note_reached(&mut self, id: PartitionId) {
        self.reached.push(id);
    }

    /// What `TIME` has answered, if it was asked.
    pub(super) fn read_us(&self) -> Option<u64> {
        self.read_us
    }
}

impl Executor<'_> {
    /// Takes the time for `TIME` and for expiry in one reading, under the mutexes of the declared keys.
    pub(super) fn begin_script_time(&mut self) -> ScriptTime {
        let clock_us = self.shared.node.clock.wall_us();
        self.wall = Wall(clock_us / 1_000);
        ScriptTime { clock_us, ..ScriptTime::default() }
    }

    /// What `TIME` answers: no earlier than any script or write that has used the locked partitions.
    pub(crate) fn script_time_us(&self, held: &mut LockSet<'_>) -> u64 {
        if let Some(time_us) = held.time.read_us {
            return time_us;
        }
        let clock_us =
            if held.time.reached.is_empty() { held.time.clock_us } else { self.shared.node.clock.wall_us() };
        let time_us =
            held.all().iter().map(|(_, state)| state.next_script_time_us(clock_us)).fold(clock_us, u64::max);
        held.time.reached_before_read = held.time.reached.len();
        *held.time.read_us.insert(time_us)
    }

    /// Whether the script's time is too early for a key of a command, in a partition locked on demand.
    pub(super) fn is_too_early(&self, held: &mut LockSet<'_>, command: &Command, args: Args<'_>) -> bool {
        if held.time.reached.is_empty() {
            return false;
        }
        let clock = &self.shared.node.clock;
        let read_us = held.time.read_us;
        let mut is_too_early_for = |id: PartitionId, name: Option<&[u8]>| {
            let Some(at) = held.time.reached.iter().position(|reached| *reached == id) else { return false };
            let read_us = read_us.filter(|_| at >= held.time.reached_before_read);
            let Some(state) = held.one(id) else { return false };
            let key =
                LockedKey { db: self.db, hash: name.map_or(ALL_KEYS, |name| state.store.hash(name)), name };
            let has_expired = state.branches.history.has_expiries_after(self.wall) && {
                let now = clock.wall();
                state.has_removed_since(key, self.wall, now) || state.has_hidden_since(key, self.wall, now)
            };
            has_expired
                || read_us.is_some_and(|time_us| state.time_after_writes_us(key.hash, clock) > time_us)
        };
        if command.run.is_everywhere() {
            return self.routing.all().into_iter().any(|id| is_too_early_for(id, None));
        }
        let mut keys = command.key_positions(args).filter_map(|at| args.get(at));
        keys.any(|key| is_too_early_for(self.layout.partition_of(self.db, key), Some(key)))
    }

    /// The scripts have ended: later ones in their partitions read a later `TIME`.
    pub(super) fn end_script_time(&self, states: &mut [LockedState<'_>], time_us: u64) {
        states.iter_mut().for_each(|(_, state)| state.note_script_time(time_us, self.routing.orders_time()));
    }
}
