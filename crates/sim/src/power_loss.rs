//! The part of a run in which all machines lose power, some while partitions move.
//!
//! Each client goes round four counters: two in a MULTI that also moves money, then one after the other. Afterwards
//! they must show a prefix of its writes, with all that had to be on disk, and no money may be missing.
//! Some nodes start late. Half of the runs with a log end with an old disk beside a late node (`old_disk`).

mod old_disk;

use crate::run::{is_settled, state};
use crate::world::World;
use protocol::Value;
use std::time::Duration;
use stdx::Mono;

const CLIENTS: usize = 4;
const ACCOUNTS: u64 = 6;
const OUTAGES: usize = 2;
/// What `docs/operate/persistence.md` says that a power loss may cost under `appendfsync everysec`.
const WINDOW: Duration = Duration::from_secs(2);
const WORK_MAX: Duration = Duration::from_secs(3);
const THINK_TIME_MAX: Duration = Duration::from_millis(30);
/// The machines do not all fail in the same instant.
const STAGGER_MAX: Duration = Duration::from_millis(30);
/// A late node starts so long after the others, which have stopped waiting for it by then.
const LATE_BY: Duration = Duration::from_secs(5);
const PATIENCE: Duration = Duration::from_secs(30);

#[derive(Default)]
struct Client {
    acknowledged_at: Vec<Mono>,
    awaited: usize,
    next_at: Mono,
}

struct Run<'w> {
    world: &'w mut World,
    clients: Vec<Client>,
    outage: usize,
    /// The counters as the last recovery has left them.
    recovered: Vec<i64>,
}

pub(crate) fn play(world: &mut World) -> Result<(), String> {
    world.log_event("power losses begin");
    world.allow_loss();
    let has_old_disk = world.setup.is_persistent && world.setup.seed.is_multiple_of(2);
    let mut run = Run { world, clients: Vec::new(), outage: 0, recovered: Vec::new() };
    // Below the latest level, an outage during a save may leave snapshots of different moments.
    if !run.world.setup.is_persistent {
        run.finish_upgrade();
    }
    run.heal()?;
    (0..OUTAGES).try_for_each(|_| run.lose_power())?;
    run.world.multi_key.runs_documents = false;
    if has_old_disk { run.return_with_an_old_disk() } else { Ok(()) }
}

impl Run<'_> {
    fn lose_power(&mut self) -> Result<(), String> {
        let nodes = self.world.setup.nodes;
        if self.world.random.chance(0.3) {
            // It comes back for its partitions while the clients work.
            self.world.end_process(nodes - 1);
            self.world.until(WORK_MAX, |_| false);
            self.world.start(nodes - 1);
        }
        if self.world.setup.skews_clocks {
            (0..nodes).for_each(|node| self.world.skew(node));
        }
        self.clients = (0..CLIENTS).map(|_| Client::default()).collect();
        let saved_at = if self.world.setup.is_persistent { None } else { Some(self.save()?) };
        self.work(WORK_MAX);
        let is_durable = self.world.setup.is_durable() && self.world.setup.waits_for_replicas;
        let kept_until =
            saved_at.unwrap_or(self.world.now - if is_durable { Duration::ZERO } else { WINDOW });
        let first = self.world.random.below(nodes as u64) as usize;
        self.world.log_event("the power fails");
        for node in 0..nodes {
            self.world.end_process((first + node) % nodes);
            self.work(STAGGER_MAX);
        }
        self.world.faults += 1;
        self.world.crashes += 1;
        // No cut can be chosen for a partition of which no copy is back.
        let late = self.world.machines[first].id;
        let has_last_copy = self.world.invariants.newest.iter().any(|(_, held)| held.in_sync == [late]);
        if self.world.random.chance(0.3) && !has_last_copy {
            self.start_all_but(first);
        }
        self.heal()?;
        self.check(kept_until)?;
        self.outage += 1;
        Ok(())
    }

    /// Saves the cluster while the clients work. Returns when the save that succeeded was asked for.
    fn save(&mut self) -> Result<Mono, String> {
        self.work(WORK_MAX / 4);
        let (deadline, (tell, outcome)) = (self.world.now + PATIENCE, std::sync::mpsc::channel());
        let mut asked_at = None;
        while self.world.now < deadline {
            if asked_at.is_none() {
                let saver = self.world.machines[0].process.as_ref().and_then(|it| it.saver.as_ref());
                let tell = tell.clone();
                // Refused while another save runs.
                let asked = saver.ok_or("a node does not run")?.save(Box::new(move |it| drop(tell.send(it))));
                asked_at = asked.is_ok().then_some(self.world.now);
            }
            self.work(THINK_TIME_MAX);
            if let Some((at, outcome)) = asked_at.zip(outcome.try_recv().ok()) {
                return outcome.map(|()| at).map_err(|error| format!("SAVE fails: {error}"));
            }
        }
        Err("SAVE does not end".to_owned())
    }

    fn finish_upgrade(&mut self) {
        if self.world.finalize(0) {
            self.world
                .until(PATIENCE, |it| it.invariants.newest.feature_level() == cluster::FeatureLevel::LATEST);
        }
    }

    fn start_all_but(&mut self, late: usize) {
        (0..self.world.setup.nodes).filter(|node| *node != late).for_each(|node| self.world.start(node));
        self.world.until(LATE_BY, |_| false);
    }

    fn heal(&mut self) -> Result<(), String> {
        let nodes = self.world.setup.nodes;
        self.world.start_missing(nodes);
        if !self.world.until(PATIENCE, |world| is_settled(world, nodes) && crate::failover::has_voters(world))
        {
            return Err(format!("the cluster does not settle: {}", state(self.world)));
        }
        self.world.await_no_locks(PATIENCE)?;
        self.world.connect_loaders((0..CLIENTS).map(|client| client % (nodes - 1)))
    }

    fn work(&mut self, at_most: Duration) {
        let end = self.world.now + self.world.draw(at_most);
        while self.world.now < end && self.world.machines.iter().any(|it| it.process.is_some()) {
            (0..CLIENTS).for_each(|client| self.advance(client));
            self.world.step();
        }
    }

    /// A client that has got an error stops.
    fn advance(&mut self, number: usize) {
        let (client, replies) = (&mut self.clients[number], &mut self.world.loaders[number].1);
        if replies.len() < client.awaited || replies.iter().any(|it| matches!(it, Value::Error(_))) {
            return;
        }
        replies.clear();
        if std::mem::take(&mut client.awaited) > 0 {
            client.acknowledged_at.push(self.world.now);
            self.world.clients.answered += 1;
        }
        if self.world.now < client.next_at {
            return;
        }
        let counter = |at| format!("INCR c{}\r\n", 4 * (self.outage * CLIENTS + number) + at);
        let [from, to] = [(); 2].map(|()| self.world.random.below(ACCOUNTS));
        let lines = match client.acknowledged_at.len() % 3 {
            0 => format!("MULTI\r\n{}{}DECR a{from}\r\nINCR a{to}\r\nEXEC\r\n", counter(0), counter(1)),
            step => counter(step + 1),
        };
        client.awaited = lines.lines().count();
        self.clients[number].next_at = self.world.now + self.world.draw(THINK_TIME_MAX);
        self.send(number, lines);
    }

    fn check(&mut self, kept_until: Mono) -> Result<(), String> {
        let accounts = self.read('a', ACCOUNTS as usize)?;
        if accounts.iter().sum::<i64>() != 0 {
            return Err(format!("half a transfer: {accounts:?}"));
        }
        let counters = self.read('c', 4 * CLIENTS * (self.outage + 1))?;
        let new = counters.strip_prefix(&self.recovered[..]).ok_or("an earlier recovery has not lasted")?;
        for (found @ [a, b, c, d], client) in new.as_chunks().0.iter().copied().zip(&self.clients) {
            let old = client.acknowledged_at.iter().filter(|at| **at < kept_until).count();
            if a != b || b < c || c < d || d + 1 < a || b + c + d < old as i64 {
                return Err(format!("{found:?} is no prefix of a client's writes that has the first {old}"));
            }
        }
        self.recovered = counters;
        self.world.until(10 * THINK_TIME_MAX, |_| false);
        crate::run::compare_quiet_copies(self.world)
    }

    fn read(&mut self, prefix: char, count: usize) -> Result<Vec<i64>, String> {
        self.send(0, (0..count).map(|number| format!("INCRBY {prefix}{number} 0\r\n")).collect());
        if !self.world.until(PATIENCE, |world| world.loaders[0].1.len() == count) {
            return Err("the last reads are not answered".to_owned());
        }
        let number = |reply| if let Value::Integer(it) = reply { Ok(it) } else { Err(format!("{reply:?}")) };
        std::mem::take(&mut self.world.loaders[0].1).into_iter().map(number).collect()
    }

    fn send(&mut self, client: usize, lines: String) {
        self.world.send_as_loader(client, lines.into_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Setup;

    fn passes(seeds: std::ops::Range<u64>) {
        for seed in seeds {
            let setup =
                Setup { is_persistent: true, syncs_every_second: true, ..Setup::for_one_part(seed, 5) };
            let mut world = World::new(setup);
            assert_eq!((play(&mut world), world.invariants.violations), (Ok(()), Vec::new()), "seed {seed}");
        }
    }

    #[test]
    fn a_cluster_goes_back_to_one_moment() {
        passes(0..10);
    }

    #[test]
    fn a_node_that_saves_after_the_others_have_failed_still_reports_its_seal() {
        let mut world = World::new(Setup {
            is_persistent: true,
            syncs_every_second: true,
            takes_snapshots: true,
            ..Setup::for_one_part(0, 3)
        });
        let clients = (0..CLIENTS).map(|_| Client::default()).collect();
        let mut run = Run { world: &mut world, clients, outage: 0, recovered: Vec::new() };
        run.world.allow_loss();
        assert_eq!(run.heal(), Ok(()));
        run.work(WORK_MAX);
        (1..3).for_each(|node| run.world.end_process(node));
        run.world.until(WINDOW, |_| false);
        assert!(run.save().is_ok());
        world.end_process(0);
        world.start(0);
        let end = world.machines[0].process.as_ref().and_then(|it| it.shared.log_end());
        assert!(end.is_some_and(|it| !it.is_whole), "{end:?}");
    }

    /// The holder that is out of reach has writes which the log of the returning node may lack.
    #[test]
    fn time_without_a_quorum_is_no_part_of_the_wait_for_another_holder() {
        stdx::planted::guards_against(&["wait-for-a-holder-without-a-quorum"], || {
            let setup = Setup { is_persistent: true, copies: 2, clients: 0, ..Setup::of_seed(1, 3) };
            let mut world = World::new(setup);
            world.start_missing(3);
            assert!(world.until(PATIENCE, |it| is_settled(it, 3) && crate::failover::has_voters(it)));
            let leads = |it: &crate::machine::Machine| it.process.iter().any(|it| it.control.leads());
            let leader = world.machines.iter().position(leads).unwrap();
            let [crashed, holder] = [1, 2].map(|offset| (leader + offset) % 3);
            let [crashed_id, holder_id] = [crashed, holder].map(|node| world.machines[node].id);
            let is_shared = |it: &cluster::Assignment| !it.in_sync.contains(&world.machines[leader].id);
            let shared = world.invariants.newest.assignments.iter().position(is_shared).unwrap();

            world.end_process(crashed);
            world.isolate(holder);
            world.until(Duration::from_secs(1), |_| false);
            world.start(crashed);
            assert!(world.until(PATIENCE, |it| !it.invariants.newest.is_alive(holder_id)));
            world.until(cluster::raft::LATE_START_MAX / 2, |_| false);
            world.isolate(crashed);
            world.until(cluster::raft::LATE_START_MAX * 2 / 5, |_| false);
            world.repair_all();
            world.isolate(holder);
            world.until(cluster::raft::LATE_START_MAX * 9 / 10, |_| false);
            world.repair_all();

            assert!(world.until(PATIENCE, |it| it.invariants.newest.is_alive(crashed_id)));
            assert_eq!(world.invariants.newest.assignments[shared].primary, Some(holder_id));
        });
    }

    /// Many runs meet these bugs, so no seed has to be kept.
    #[test]
    fn a_wrong_recovery_is_found() {
        for bug in [
            "keep-what-is-beyond-the-cut",
            "seal-what-is-not-closed",
            "discard-the-losing-copy",
            "leave-the-last-seal-unsettled",
        ] {
            assert!(stdx::planted::fails_with(bug, || passes(0..100)), "{bug}");
        }
    }
}
