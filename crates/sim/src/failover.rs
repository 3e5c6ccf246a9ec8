//! The part of a run in which one node fails at a time, while clients that never retry work at another.
//!
//! They must see no error, and every write once. Afterwards no node may keep a completion record.
//! `acks primary` promises nothing of the kind, so there only the cluster itself is checked.

use std::time::Duration;

use workload::{CommandLine, ExactlyOnce};

use crate::run::{is_settled, state};
use crate::world::World;

const CLIENTS: usize = 9;
const FAILURES: usize = 3;
/// The clients work for up to this long before a failure, and for so long after their pause.
const BURST: Duration = Duration::from_millis(30);
/// Otherwise they begin a pipeline only so often.
const THINK_TIME: Duration = Duration::from_millis(100);
const FAILURE_MAX: Duration = Duration::from_secs(3);
const PATIENCE: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug)]
enum Failure {
    Kill,
    Hang,
    Stop,
    Isolate,
    BreakLinks,
}

const KINDS: [Failure; 5] =
    [Failure::Kill, Failure::Hang, Failure::Stop, Failure::Isolate, Failure::BreakLinks];

struct Run<'w> {
    world: &'w mut World,
    workload: ExactlyOnce,
}

pub(crate) fn play(world: &mut World) -> Result<(), String> {
    world.log_event("single failures begin");
    let mut run = Run { workload: ExactlyOnce::new(world.setup.seed), world };
    let outcome = run.play();
    let Run { world, workload } = run;
    world.clients.answered += workload.answered;
    if world.setup.waits_for_replicas {
        world.invariants.violations.extend(workload.violations.into_iter().take(CLIENTS));
    }
    outcome
}

impl Run<'_> {
    fn play(&mut self) -> Result<(), String> {
        let nodes = self.world.setup.nodes;
        self.heal()?;
        // The first node leads at first, so the clients are at the last.
        self.world.connect_loaders(std::iter::repeat_n(nodes - 1, CLIENTS))?;
        for _ in 0..FAILURES {
            let before = self.world.draw(BURST);
            self.work(before, true);
            let victim = self.world.random.below(nodes as u64 - 1) as usize;
            self.fail(victim)?;
            self.heal()?;
        }
        self.world.multi_key.runs_documents = false;
        self.finish()?;
        let audit = self.workload.begin_audit(0);
        self.send(0, &audit);
        self.finish()?;
        self.world.await_no_locks(PATIENCE)?;
        let keeps_none = |world: &mut World| {
            world.machines.iter().flat_map(|it| &it.process).all(|it| it.shared.completion_bytes() == 0)
        };
        self.world
            .until(PATIENCE, keeps_none)
            .then_some(())
            .ok_or_else(|| "completion records stay".to_owned())
    }

    fn fail(&mut self, victim: usize) -> Result<(), String> {
        let world = &mut self.world;
        let failure = KINDS[world.random.below(KINDS.len() as u64) as usize];
        world.log_event(&format!("{failure:?} {victim}"));
        world.faults += 1;
        match failure {
            Failure::Kill => {
                world.crashes += 1;
                world.end_process(victim);
            }
            Failure::Hang => world.stop(victim),
            Failure::Stop => world.machines[victim].process.iter().for_each(|it| it.terminate()),
            Failure::Isolate => world.isolate(victim),
            Failure::BreakLinks => (0..world.setup.nodes).for_each(|other| world.break_links(victim, other)),
        }
        self.work(BURST, true);
        let lasts = self.world.draw(FAILURE_MAX);
        self.work(lasts, false);
        self.work_until("a node does not stop", |world| {
            !matches!(failure, Failure::Stop) || world.machines[victim].process.is_none()
        })
    }

    fn heal(&mut self) -> Result<(), String> {
        let nodes = self.world.setup.nodes;
        self.world.repair_all();
        self.world.start_missing(nodes);
        // A node that is back may still be declared down for its absence.
        let mut version = None;
        while version != Some(self.world.invariants.newest.version) {
            self.work_until("the cluster does not settle", |world| {
                is_settled(world, nodes) && has_voters(world)
            })?;
            version = Some(self.world.invariants.newest.version);
            self.work(3 * THINK_TIME, false);
        }
        Ok(())
    }

    fn work_until(&mut self, failure: &str, is_done: impl Fn(&mut World) -> bool) -> Result<(), String> {
        let deadline = self.world.now + PATIENCE;
        while !is_done(self.world) {
            if self.world.now > deadline {
                return Err(format!("{failure}: {}", state(self.world)));
            }
            self.begin_pipelines(false);
            // Beside clients, replicas have caught up only for moments.
            self.world.until(THINK_TIME, &is_done);
        }
        Ok(())
    }

    fn work(&mut self, time: Duration, is_burst: bool) {
        let (end, mut next_at) = (self.world.now + time, self.world.now);
        while self.world.now < end {
            if is_burst || self.world.now >= next_at {
                next_at = self.world.now + THINK_TIME;
                self.begin_pipelines(is_burst);
            }
            self.world.step();
        }
    }

    fn begin_pipelines(&mut self, is_burst: bool) {
        for client in 0..self.world.loaders.len() {
            if self.is_idle(client) && (is_burst || self.world.random.chance(0.3)) {
                let pipeline = self.workload.begin(client);
                self.send(client, &pipeline);
            }
        }
    }

    /// Takes a client's replies, once it has them all.
    fn is_idle(&mut self, client: usize) -> bool {
        let replies = &mut self.world.loaders[client].1;
        let is_answered = replies.len() == self.workload.awaited(client);
        if is_answered {
            let known = self.workload.violations.len();
            self.workload.receive(client, &std::mem::take(replies));
            self.workload.violations[known..].iter().for_each(|it| self.world.log_event(it));
        }
        is_answered
    }

    fn finish(&mut self) -> Result<(), String> {
        let deadline = self.world.now + PATIENCE;
        while !(0..CLIENTS).all(|client| self.is_idle(client)) {
            if self.world.now > deadline {
                return Err("a pipeline is not answered".to_owned());
            }
            self.world.step();
        }
        Ok(())
    }

    fn send(&mut self, client: usize, pipeline: &[CommandLine]) {
        let mut bytes = Vec::new();
        pipeline.iter().for_each(|command| protocol::encode_command(&mut bytes, command));
        if self.world.setup.traces {
            let lines: Vec<_> = pipeline.iter().map(|command| command.join(" ")).collect();
            self.world.log_event(&format!("client {client}: {}", lines.join(";")));
        }
        self.world.send_as_loader(client, bytes);
    }
}

/// Whether the quorum would outlive any one node.
pub(crate) fn has_voters(world: &World) -> bool {
    world.machines.iter().flat_map(|it| &it.process).all(|it| it.control.raft_status().voters.len() >= 3)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Setup;
    use stdx::planted::fails_with;

    fn passes(seeds: std::ops::Range<u64>) {
        for seed in seeds {
            let mut world = World::new(Setup::for_one_part(seed, 4));
            assert_eq!((play(&mut world), world.invariants.violations), (Ok(()), Vec::new()), "seed {seed}");
        }
    }

    #[test]
    fn no_client_notices_one_failure() {
        passes(0..10);
    }

    #[test]
    fn the_checker_finds_writes_that_run_twice() {
        // Many runs meet this bug, so no seed has to be kept.
        assert!(fails_with("complete-without-replicas", || passes(0..200)));
    }
}
