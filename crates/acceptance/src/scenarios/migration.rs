//! `kill -9` of a random node while partitions move, with all writes going to the moving partitions.
//!
//! A fourth node (the guest) joins in one round and leaves in the next. It keeps its identity, so it gets the
//! same partitions every time, and writers only use keys that it becomes primary of. Once some have moved, a
//! random node, possibly the guest, is killed and restarted. The move must still complete, or roll back if
//! the leaving node restarts. Then every key must hold what was acknowledged.

use crate::models::registers::Registers;
use harness::Result;
use harness::cluster::{Cluster, FORM_TIMEOUT, NodeAddress, Options};
use harness::context::Context;
use harness::placement::keys_by_primary;
use harness::report::Report;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::sleep;
use std::time::{Duration, Instant};
use stdx::Random;

/// Nodes that are there all the time; the guest has the next index.
const NODES: usize = 3;
const GUEST: usize = NODES;
/// Keys whose slots are written: they lie in most partitions that the guest becomes primary of.
const TAGS: usize = 128;
const WRITERS: usize = 4;
const REGISTERS_PER_WRITER: usize = 256;
/// Writes that one writer has in flight.
const BATCH: usize = 64;
const PACE: Duration = Duration::from_micros(100);
const LOAD_BEFORE: Duration = Duration::from_millis(300);
const POLL: Duration = Duration::from_millis(2);
/// From the first sign of a move until the kill, at most.
const KILL_AFTER_MS_MAX: u64 = 400;
const EXIT_TIMEOUT: Duration = Duration::from_secs(40);
const END_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs all rounds on one cluster.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let rounds = context.rounds(200, 2);
    let mut cluster = Cluster::formed(&context.binary, &Options::nodes(NODES))?;
    cluster.add_node()?;
    cluster.wait_settled(NODES + 1, FORM_TIMEOUT)?;
    let nodes = cluster.addresses();
    let tags = keys_by_primary(&nodes[0], &nodes[GUEST].name, TAGS)?.there;
    let mut stage = Stage { cluster, is_guest_there: true, tags, totals: Totals::default() };
    let mut random = Random::seeded(context.seed);
    let played = (0..rounds).try_for_each(|round| {
        stage.play_round(round, &mut random).map_err(|error| format!("round {round}: {error}"))
    });
    let Totals { completed, rolled_back, acknowledged, lost, phantoms, moving, samples } = stage.totals;
    let mut report = Report::default();
    samples.into_iter().for_each(|sample| report.note(sample));
    report.note(format!(
        "seed {}; {completed} moves completed, {rolled_back} rolled back; {acknowledged} writes acknowledged, {:.0} per second",
        context.seed,
        acknowledged as f64 / moving.as_secs_f64().max(f64::EPSILON),
    ));
    report.exactly("moves that came to an end", completed + rolled_back, rounds);
    report.require_ok("every round ends whole", played);
    report.exactly("acknowledged writes lost", lost, 0);
    report.exactly("refused or unsent writes seen", phantoms, 0);
    Ok(report)
}

#[derive(Default)]
struct Totals {
    completed: u64,
    rolled_back: u64,
    acknowledged: u64,
    lost: u64,
    phantoms: u64,
    /// How long the writers wrote.
    moving: Duration,
    samples: Vec<String>,
}

struct Stage {
    cluster: Cluster,
    is_guest_there: bool,
    tags: Vec<String>,
    totals: Totals,
}

impl Stage {
    fn play_round(&mut self, round: u64, random: &mut Random) -> Result<()> {
        let residents: Vec<NodeAddress> = self.cluster.addresses()[..NODES].to_vec();
        let count = WRITERS * REGISTERS_PER_WRITER;
        let registers = Registers::tagged(&format!("migration:{round}"), count, self.tags.clone(), BATCH);
        let begun = Instant::now();
        let played =
            registers.under_writes(&residents, WRITERS, PACE, random, |random| self.move_and_kill(random));
        self.totals.moving += begun.elapsed();
        registers.verify_all(&residents);
        self.totals.acknowledged += registers.acknowledged.load(Relaxed);
        self.totals.lost += registers.lost.load(Relaxed);
        self.totals.phantoms += registers.phantoms.load(Relaxed);
        self.totals.samples.extend(registers.samples());
        played
    }

    /// The guest joins or leaves, and a node is killed before that is done.
    fn move_and_kill(&mut self, random: &mut Random) -> Result<()> {
        sleep(LOAD_BEFORE);
        let was_there = self.is_guest_there;
        if was_there {
            self.cluster.nodes[GUEST].leave(EXIT_TIMEOUT)?;
        } else {
            self.cluster.nodes[GUEST].start()?;
        }
        self.wait_until_moving()?;
        sleep(Duration::from_millis(random.below(KILL_AFTER_MS_MAX)));
        let victim = random.below(NODES as u64 + 1) as usize;
        self.cluster.nodes[victim].kill()?;
        self.cluster.nodes[victim].start()?;
        // A guest that was killed while it left comes back to stay.
        self.is_guest_there = !was_there || victim == GUEST;
        if !self.is_guest_there {
            self.cluster.nodes[GUEST].wait_exit(EXIT_TIMEOUT)?;
        }
        self.cluster.wait_settled(NODES + usize::from(self.is_guest_there), END_TIMEOUT)?;
        if self.is_guest_there == was_there {
            self.totals.rolled_back += 1;
        } else {
            self.totals.completed += 1;
        }
        Ok(())
    }

    fn wait_until_moving(&self) -> Result<()> {
        let begun = Instant::now();
        while self.cluster.nodes[0].status()?.settled {
            if begun.elapsed() > END_TIMEOUT {
                return Err("nothing begins to move".into());
            }
            sleep(POLL);
        }
        Ok(())
    }
}
