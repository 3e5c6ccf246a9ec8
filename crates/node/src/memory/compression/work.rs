//! What is to be done for one database, and the steps of its passes.

use super::codec::Evictions;
use super::training::Surveys;
use super::{Compression, LOCK_COST, STEP_COST};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use stdx::PartitionId;
use store::Coldness;
use store::compression::{CompressedTotals, Writes};

/// A pass is left to the background while so many steps in a row have freed less than this share of their cost.
const POOR_STEPS_MAX: u32 = 16;
const POOR_SHARE: usize = 16;
/// So many rounds each take the colder half of the plain values. The next takes the rest.
const CHOOSY_ROUNDS: u8 = 3;

/// A walk over a database in all partitions.
#[derive(Default)]
pub(super) struct Pass {
    /// It goes round the partitions, so that a new pass repeats last what it has just done.
    partition: u16,
    position: u64,
    partitions_left: u32,
    poor_steps: u32,
}

impl Pass {
    pub(super) fn begin(&mut self, partitions: u16) {
        self.partitions_left = u32::from(partitions) + u32::from(self.position > 0);
        self.poor_steps = 0;
    }

    pub(super) fn end(&mut self) {
        self.partitions_left = 0;
    }

    pub(super) fn is_unfinished(&self) -> bool {
        self.partitions_left > 0
    }

    fn is_gaining(&self) -> bool {
        self.is_unfinished() && self.poor_steps < POOR_STEPS_MAX
    }
}

/// The state of one database.
#[derive(Default)]
pub(super) struct Work {
    pub(super) is_on: bool,
    /// Its rule is `always`.
    pub(super) is_eager: bool,
    /// Any of its keys may be evicted.
    pub(super) evicts: bool,
    pub(super) evictions: Evictions,
    /// If it has a limit: how much of this node's part of that its copies here fill, whatever their role.
    pub(super) fill_of_copies: Option<f64>,
    /// About the share of its plain size that would be saved with all cold values compressed; 0 once they are.
    pub(super) saved_share: f64,
    /// It compresses plain values, and goes on only for lack of room.
    cooling: Pass,
    rounds: u8,
    coldness: Coldness,
    /// It gives compressed values the current dictionaries, or makes them plain if the store is off.
    pub(super) update: Pass,
    pub(super) surveys: Surveys,
}

impl Work {
    /// Has the next lack of room look for cold values, unless it would anyway.
    pub(super) fn expect_plain_values(&mut self, partitions: u16) {
        if !self.cooling.is_gaining() || self.coldness.is_indifferent && !self.is_eager {
            (self.rounds, self.coldness) = (0, Coldness::default());
            self.coldness.is_indifferent = self.is_eager;
            self.cooling.begin(partitions);
        }
    }

    /// Whether plain values are left for a pass to find.
    pub(super) fn has_plain_values(&self) -> bool {
        self.cooling.is_unfinished()
    }

    pub(super) fn awaits_survey(&self) -> bool {
        self.is_on && !self.surveys.has_ended_once
    }

    pub(super) fn has_step(&self, lacks_room: bool) -> bool {
        !self.awaits_survey() && (self.update.is_unfinished() || lacks_room && self.cooling.is_unfinished())
    }

    /// Whether it would free much for lack of room.
    pub(super) fn is_gaining(&self) -> bool {
        self.awaits_survey() || self.is_on && (self.cooling.is_gaining() || self.update.is_gaining())
    }

    /// Among stores, the one with the coldest values goes first.
    pub(super) fn priority(&self) -> (bool, u32) {
        (self.is_gaining(), self.coldness.idle_seconds_min())
    }

    pub(super) fn writes(&self) -> Writes {
        match self {
            Work { is_on: false, .. } => Writes::Ignored,
            Work { is_eager: true, .. } => Writes::Compressed,
            // No further round would find what is written during the last.
            _ if !self.coldness.is_indifferent && self.cooling.is_unfinished() => Writes::Plain,
            Work { evicts: true, .. } => Writes::Queued,
            Work { evicts: false, .. } => Writes::Compressed,
        }
    }
}

/// What is left to save of a database that takes `bytes`, if it can save this share of its plain size.
pub(super) fn reducible_bytes(bytes: u64, compressed: CompressedTotals, saved_share: f64) -> u64 {
    let saved = compressed.saved_bytes();
    (((bytes + saved) as f64 * saved_share) as u64).saturating_sub(saved).min(bytes)
}

impl Compression {
    /// A step of one of the store's passes.
    pub(super) fn step(&self, db: u8, work: &mut Work, lacks_room: bool, wait: Duration) {
        let Work { cooling, update, coldness, .. } = work;
        let cools =
            lacks_room && cooling.is_unfinished() && (cooling.is_gaining() || !update.is_unfinished());
        if !cools {
            self.advance(db, update, wait, |store, from, budget| store.update_compressed(db, from, budget));
            return;
        }
        let wall = self.node.clock.wall();
        let freed = self.advance(db, cooling, wait, |store, from, budget| {
            store.compress_cold(db, from, budget, coldness, wall)
        });
        let reducible = &self.usage.data.reducible_bytes;
        reducible.store(reducible.load(Relaxed).saturating_sub(freed), Relaxed);

        // Where the colder half frees nothing, the other may.
        if !cooling.is_gaining() && !coldness.is_indifferent {
            work.rounds += 1;
            coldness.is_indifferent = work.rounds >= CHOOSY_ROUNDS || cooling.is_unfinished();
            cooling.begin(self.node.partition_locks().len());
        }
    }

    /// Returns the bytes that it has freed, or left to be freed.
    fn advance(
        &self,
        db: u8,
        pass: &mut Pass,
        wait: Duration,
        mut walk: impl FnMut(&mut store::Partition, u64, usize) -> store::Walked,
    ) -> u64 {
        let (partitions, pending) = (self.node.partition_locks().len(), self.compressor.pending());
        let (mut cost, mut freed) = (0, 0);
        while cost < STEP_COST && pass.is_unfinished() {
            let walked = self.recoding(PartitionId(pass.partition), wait, |state| {
                let (before, long_bytes) = (state.store.data_bytes(db), pending.long_bytes());
                let walked = walk(&mut state.store, pass.position, STEP_COST - cost);
                freed += before.saturating_sub(state.store.data_bytes(db));
                freed += pending.long_bytes().saturating_sub(long_bytes) / 2;
                walked
            });
            let Some(walked) = walked else { return freed };
            cost += walked.cost + LOCK_COST;
            pass.position = walked.next.unwrap_or(0);
            if walked.next.is_none() {
                pass.partition = (pass.partition + 1) % partitions;
                pass.partitions_left -= 1;
            }
        }
        pass.poor_steps =
            if freed < (cost / POOR_SHARE) as u64 { pass.poor_steps.saturating_add(1) } else { 0 };
        freed
    }
}
