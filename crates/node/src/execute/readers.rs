//! Keeps requests from showing a write that a replica with a read lease may still lack.
//!
//! Within a partition the log's order does that. A request on several must hold its locks until what it has
//! read or written is confirmed, and only a transaction can (docs/internals/design/0027-replica-reads.md).

use crate::base::{Counter, Owner, ReplyTo};
use crate::execute::Executor;
use crate::partition::LockName;
use crate::partition::{ALL_KEYS, LockedState, State};
use crate::transaction::locks::Mode;
use commands::{Args, Command};

impl Executor<'_> {
    /// Whether a command on these partitions needs a transaction because replicas answer reads.
    #[inline(never)]
    pub(super) fn outruns_readers(
        &self,
        states: &[LockedState<'_>],
        command: &Command,
        args: Args<'_>,
    ) -> bool {
        let outruns = if Mode::of(command).writes() {
            states.iter().any(|(_, state)| state.readers.exist(self.now))
        } else if command.run.is_everywhere() || command.derives_keys() {
            states.iter().any(|(_, state)| state.unseen_write(ALL_KEYS, self.now).is_some())
        } else {
            command.key_positions(args).filter_map(|at| args.get(at)).any(|key| {
                let at = states.binary_search_by_key(&self.layout.partition_of(self.db, key), |(id, _)| *id);
                at.is_ok_and(|at| states[at].1.unseen_write(states[at].1.store.hash(key), self.now).is_some())
            })
        };
        self.count_wait(outruns)
    }

    /// The same for a script that has just run, and has used several partitions or published a message.
    pub(super) fn has_outrun_readers(&self, states: &[LockedState<'_>]) -> bool {
        let is_ahead = |state: &State| !state.touched.is_empty() || !state.is_settled();
        self.count_wait(states.iter().any(|(_, state)| state.readers.exist(self.now) && is_ahead(state)))
    }

    /// Whether a transaction must wait for an earlier write to a key that it has locked. This worker is woken.
    pub(crate) fn awaits_readers(&self, state: &mut State, lock: LockName) -> bool {
        let Some(counter) = state.unseen_write_under(lock, self.now) else { return false };
        state.wait_for(counter, ReplyTo { owner: Owner::Retry, ..self.reply_to }, false)
    }

    fn count_wait(&self, waits: bool) -> bool {
        self.stats.add(Counter::ReplicaReadWaits, u64::from(waits));
        waits
    }
}
