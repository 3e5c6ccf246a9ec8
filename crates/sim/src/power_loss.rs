//! Runs in which all machines lose power under `appendfsync everysec`, some while partitions move.
//!
//! Each client goes round four counters: two in a MULTI that also moves money, then one after the other. Afterwards
//! they must show a prefix of its writes, with all that are older than [`WINDOW`], and no money may be missing.
//! Some nodes start late. Half of the runs end with an old disk beside a late node (`old_disk`).

mod old_disk;

use crate::run::is_settled;
use crate::setup::{Report, Setup};
use crate::world::World;
use protocol::Value;
use std::time::Duration;
use stdx::Mono;

const CLIENTS: usize = 4;
const ACCOUNTS: u64 = 6;
const OUTAGES: usize = 2;
/// What `docs/persistence.md` says that a power loss may cost.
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

struct Run {
    world: World,
    clients: Vec<Client>,
    outage: usize,
    /// The counters as the last recovery has left them.
    recovered: Vec<i64>,
    answered: usize,
}

pub(crate) fn simulate(setup: Setup) -> Report {
    let world = World::new(Setup {
        forward_timeout: Duration::from_secs(5),
        is_persistent: true,
        syncs_every_second: true,
        is_unattended: false,
        crashes_in_raft: false,
        has_slow_nodes: false,
        ..setup
    });
    let began = world.now;
    let mut run = Run { world, clients: Vec::new(), outage: 0, recovered: Vec::new(), answered: 0 };
    let outages = run.heal().and_then(|()| (0..OUTAGES).try_for_each(|_| run.lose_power()));
    let has_old_disk = setup.seed.is_multiple_of(2);
    let failure =
        outages.and_then(|()| if has_old_disk { run.return_with_an_old_disk() } else { Ok(()) }).err();
    let Run { world, answered, .. } = run;
    Report {
        seed: setup.seed,
        trace: world.trace.0,
        simulated: world.now.since(began),
        answered: answered as _,
        faults: world.faults,
        crashes: world.crashes,
        violations: world.invariants.violations.into_iter().chain(failure).collect(),
        event_log: world.event_log,
        ..Report::default()
    }
}

impl Run {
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
        self.work(WORK_MAX);
        let (failed_at, first) = (self.world.now, self.world.random.below(nodes as u64) as usize);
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
        self.check(failed_at)?;
        self.outage += 1;
        Ok(())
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
            return Err("the cluster does not settle".to_owned());
        }
        self.world.await_no_locks(PATIENCE)?;
        self.world.loaders.clear();
        for client in 0..CLIENTS {
            let connection = self.world.connect_to(client % (nodes - 1)).ok_or("a node does not run")?;
            self.world.loaders.push((connection, Vec::new()));
        }
        Ok(())
    }

    fn work(&mut self, at_most: Duration) {
        let end = self.world.now + self.draw(at_most);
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
            self.answered += 1;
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
        self.clients[number].next_at = self.world.now + self.draw(THINK_TIME_MAX);
        self.send(number, lines);
    }

    fn check(&mut self, failed_at: Mono) -> Result<(), String> {
        let accounts = self.read('a', ACCOUNTS as usize)?;
        if accounts.iter().sum::<i64>() != 0 {
            return Err(format!("half a transfer: {accounts:?}"));
        }
        let counters = self.read('c', 4 * CLIENTS * (self.outage + 1))?;
        let new = counters.strip_prefix(&self.recovered[..]).ok_or("an earlier recovery has not lasted")?;
        for (found @ [a, b, c, d], client) in new.as_chunks().0.iter().copied().zip(&self.clients) {
            let old = client.acknowledged_at.iter().filter(|at| **at + WINDOW < failed_at).count();
            if a != b || b < c || c < d || d + 1 < a || b + c + d < old as i64 {
                return Err(format!("{found:?} is no prefix of a client's writes that has the first {old}"));
            }
        }
        self.recovered = counters;
        self.world.until(10 * THINK_TIME_MAX, |_| false);
        self.world.compare_copies();
        Ok(())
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
        let connection = &self.world.loaders[client].0;
        self.world.deliver(connection.place, connection.key, lines.into_bytes());
    }

    fn draw(&mut self, most: Duration) -> Duration {
        Duration::from_nanos(self.world.random.below(most.as_nanos() as u64))
    }
}
