//! Fault injection: the seed decides what breaks, when, and for how long.
//!
//! Network partitions, pauses and clock changes may strike at any time; no acknowledged write may be lost. A
//! killed process loses its memory, so it is killed only while all it holds has another in-sync replica that
//! has been healthy for a while: the guarantee covers one loss at a time. That replica may be cut off or
//! stopped right afterwards. If acknowledged writes are on disk, all processes may be killed at once.

use crate::machine::{Machine, Standstill};
use crate::world::{Event, World};
use std::time::Duration;
use stdx::Wall;

/// Time between faults at most.
const PAUSE_MAX: Duration = Duration::from_millis(600);
/// A replica that has been healthy for this long will not be dropped for an earlier fault.
const HEALTHY_AFTER: Duration = Duration::from_millis(1_800);
/// Voters that a Raft group needs to survive the loss of one.
const VOTERS: usize = 3;
/// Interval between attempts to make the cluster forget a node.
const FORGETS_AGAIN: Duration = Duration::from_millis(300);
/// How far a wall clock is set forward or back at most.
const JUMP: Duration = Duration::from_secs(3_600);
/// How fast clocks run, in parts per million: within what leases allow for.
const RATES_PPM: (u64, u64) = (960_000, 1_040_000);
/// The longest delay of a slow network.
const DELAY_BAD: Duration = Duration::from_millis(40);
/// Extra delay of messages to a delayed node: a lease arrives, but only just.
const LATE_MS: (u64, u64) = (120, 120);

/// A process dies within this many writes of its Raft log.
const RAFT_WRITES_MAX: u64 = 6;

/// A kind of fault, or of repair.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    /// A node is cut off from all others.
    Isolate,
    /// One direction between two nodes is cut.
    CutOneWay,
    /// Both directions between two nodes are cut.
    Sever,
    /// The network splits into two groups.
    Split,
    /// Links between two nodes break once.
    Break,
    /// Everything takes longer.
    Slow,
    /// Messages to one node are delayed. That node is the next to be isolated.
    Delay,
    /// Requests between control planes break off.
    Lose,
    /// A machine's wall clock is set forward or back.
    Jump,
    /// A process is paused.
    Stop,
    /// A process is paused just before it receives a reply.
    StopShort,
    /// A process ends.
    Kill,
    /// A process ends just after it takes a multi-key request: only some of what it sends arrives.
    KillShort,
    /// A process ends, and its disk is lost.
    Wipe,
    /// All processes end at once, if data is kept on disk.
    Blackout,
    /// A node leaves on purpose.
    Leave,
    /// The operator raises the feature level.
    Finalize,
    /// A node that is down is started.
    Start,
    /// The network is repaired and all processes resume.
    RepairAll,
}

/// Fault mixes; a fault's weight is how often it is listed. A narrow mix explores its faults more deeply.
const MIXES: &[(&str, &[Fault])] = {
    use Fault::{
        Blackout, Break, CutOneWay, Delay, Finalize, Isolate, Jump, Kill, KillShort, Leave, Lose, RepairAll,
        Sever, Slow, Split, Start, Stop, StopShort, Wipe,
    };
    &[
        ("none", &[Start]),
        ("coordinators", &[KillShort, Start]),
        (
            "all",
            &[
                Isolate, CutOneWay, Sever, Split, Break, Slow, Delay, Lose, Jump, Stop, StopShort, Kill,
                KillShort, Wipe, Blackout, Leave, Finalize, Start, Start, Start, Start, RepairAll, RepairAll,
                RepairAll,
            ],
        ),
        (
            "mixed",
            &[
                Isolate, CutOneWay, Sever, Split, Break, Slow, Lose, Stop, StopShort, Kill, Kill, KillShort,
                Wipe, Leave, Start, Start, RepairAll, RepairAll,
            ],
        ),
        (
            "network",
            &[
                Isolate, Isolate, Isolate, Delay, Delay, CutOneWay, CutOneWay, Sever, Split, Break, Slow,
                Lose, Stop, Jump, Start, RepairAll, RepairAll, RepairAll,
            ],
        ),
        (
            "crashes",
            &[
                StopShort, Kill, Kill, KillShort, Wipe, Blackout, Start, Start, Start, Start, Break, Slow,
                Jump, Leave, RepairAll,
            ],
        ),
    ]
};

/// The kinds of faults, as a report names those that have struck.
pub(crate) fn names() -> impl Iterator<Item = String> {
    let all = MIXES.iter().flat_map(|(_, mix)| *mix);
    all.filter(|it| !matches!(it, Fault::Start | Fault::RepairAll)).map(|it| format!("{it:?}"))
}

impl World {
    /// Starts injecting faults.
    pub(crate) fn begin_faults(&mut self) {
        self.makes_faults = true;
        for node in 0..self.machines.len() {
            let rate = RATES_PPM.0 + self.random.below(RATES_PPM.1 - RATES_PPM.0);
            self.machines[node].set_rate(rate, self.now);
        }
        self.plan(self.now, Event::Fault);
    }

    /// One fault, or the end of some.
    pub(crate) fn fault(&mut self) {
        if !self.makes_faults {
            return;
        }
        self.faults += 1;
        let (a, b) = (self.any_node(), self.any_node());
        let (_, mix) = MIXES.iter().find(|it| it.0 == self.setup.faults).expect("a run names a mix");
        let fault = mix[self.random.below(mix.len() as u64) as usize];
        self.log_event(&format!("{fault:?} {a} {b}"));
        if self.inflict(fault, a, b) {
            self.note_struck(fault);
        }
        self.forget_wiped();
        let pause = Duration::from_nanos(self.random.below(PAUSE_MAX.as_nanos() as u64));
        self.plan(self.now + pause, Event::Fault);
        self.plan_burst_before(self.now + pause);
    }

    pub(super) fn note_struck(&mut self, fault: Fault) {
        self.struck.insert(format!("{fault:?}"));
    }

    /// Returns whether the fault has had an effect yet. It may lack a victim, or go beyond the guarantees.
    fn inflict(&mut self, fault: Fault, a: usize, b: usize) -> bool {
        let (crashes, is_awake) = (self.crashes, self.machines[a].awake().is_some());
        match fault {
            Fault::Isolate => {
                let late = (0..self.machines.len()).find(|node| !self.conditions.lateness(*node).is_zero());
                self.isolate(late.unwrap_or(a));
            }
            Fault::Delay => {
                let late = LATE_MS.0 + self.random.below(LATE_MS.1);
                self.trouble(a);
                self.conditions.delay(a, Duration::from_millis(late));
            }
            Fault::CutOneWay => self.cut(a, b),
            Fault::Sever => {
                self.cut(a, b);
                self.cut(b, a);
            }
            Fault::Split => self.split(),
            Fault::Break => self.break_links(a, b),
            Fault::Slow => {
                self.conditions.delay_max =
                    Duration::from_nanos(self.random.below(DELAY_BAD.as_nanos() as u64) + 1);
            }
            Fault::Lose => self.conditions.loss = 0.05,
            Fault::Jump if self.multi_key.runs_timed => self.skew(a),
            Fault::Jump => {
                let ahead = JUMP.as_millis() as u64;
                let by = self.random.below(2 * ahead);
                self.machines[a].set_wall(|wall| Wall(wall.0 + by - ahead));
            }
            Fault::Stop => self.stop(a),
            Fault::StopShort => self.stops_next = Some(a),
            Fault::Kill => self.kill(a),
            Fault::KillShort => self.kills_next = true,
            Fault::Wipe => self.wipe(a),
            Fault::Blackout if self.setup.is_persistent && self.has_all_disks() => {
                if self.setup.syncs_every_second {
                    self.allow_loss();
                }
                (0..self.machines.len()).for_each(|node| self.crash(node));
            }
            Fault::Blackout => {}
            Fault::Leave => return self.leave(a),
            Fault::Finalize => return self.finalize(a),
            Fault::Start => {
                let missing = self.machines.iter().position(|machine| machine.process.is_none());
                self.start_missing(1);
                self.plan_raft_crash(missing.unwrap_or(a));
            }
            Fault::RepairAll => self.repair_all(),
        }
        match fault {
            Fault::Kill | Fault::Wipe | Fault::Blackout => self.crashes > crashes,
            Fault::CutOneWay | Fault::Sever | Fault::Break => a != b,
            Fault::Stop => is_awake,
            Fault::StopShort | Fault::KillShort => false,
            _ => true,
        }
    }

    /// The process may die at one of its next Raft log writes; a fresh one is installing a snapshot then.
    fn plan_raft_crash(&mut self, node: usize) {
        if self.setup.crashes_in_raft && self.machines[node].process.is_some() && self.random.chance(0.5) {
            self.machines[node].raft_log.plan_crash(Some(self.random.below(2 * RAFT_WRITES_MAX)));
        }
    }

    fn any_node(&mut self) -> usize {
        self.random.below(self.machines.len() as u64) as usize
    }

    pub(crate) fn trouble(&mut self, node: usize) {
        self.machines[node].troubled_at = Some(self.now);
    }

    /// Nothing that one sends reaches the other.
    fn cut(&mut self, from: usize, to: usize) {
        self.conditions.cut(from, to);
        self.trouble(from);
        self.trouble(to);
    }

    pub(crate) fn isolate(&mut self, node: usize) {
        for other in 0..self.machines.len() {
            self.cut(node, other);
            self.cut(other, node);
        }
    }

    /// Splits the network into two groups.
    fn split(&mut self) {
        let sides = self.random.next_u64();
        for a in 0..self.machines.len() {
            for b in 0..self.machines.len() {
                if (sides >> a) & 1 != (sides >> b) & 1 {
                    self.cut(a, b);
                }
            }
        }
    }

    /// Stops a process for a while, as SIGSTOP, a suspend or a long command does.
    pub(crate) fn stop(&mut self, node: usize) {
        const KINDS: [Standstill; 3] = [Standstill::Stopped, Standstill::Suspended, Standstill::Busy];
        if self.machines[node].awake().is_some() {
            self.trouble(node);
            let why = if self.setup.has_slow_nodes { KINDS[self.random.below(3) as usize] } else { KINDS[0] };
            self.log_event(&format!("node {node}: {why:?}"));
            self.pause(node, why);
        }
    }

    /// Ends a process if what it holds is safe elsewhere.
    pub(crate) fn kill(&mut self, node: usize) {
        if self.is_safe_elsewhere(node) {
            self.crash(node);
        }
    }

    fn crash(&mut self, node: usize) {
        if self.machines[node].process.is_some() {
            self.trouble(node);
            self.crashes += 1;
            self.end_process(node);
        }
    }

    /// Ends a process and destroys its disk: once per run, since a Raft group of three survives one such
    /// loss. The old node id stays a member until the cluster is told to forget it.
    fn wipe(&mut self, node: usize) {
        let id = self.machines[node].id;
        let mut running = self.machines.iter().filter_map(|machine| machine.process.as_ref());
        let has_voters = running.all(|process| process.control.raft_status().voters.len() >= VOTERS);
        // With fewer than three voters, losing a disk could lose the quorum for good.
        let may =
            has_voters && !self.is_changing() && self.wiped.is_none() && self.has_healthy_replicas(node);
        if self.machines[node].process.is_some() && may {
            self.crash(node);
            self.machines[node].wipe();
            self.wiped = Some(id);
        }
    }

    /// Makes the cluster forget the node that lost its disk, as the operator who replaces it would.
    pub(crate) fn forget_wiped(&mut self) {
        let Some(id) = self.wiped.filter(|id| self.machines.iter().all(|machine| machine.id != *id)) else {
            return;
        };
        let map = &self.invariants.newest;
        let Some(member) = map.member(id).filter(|member| !member.is_alive()) else { return };
        if self.setup.is_unattended || self.now.since(self.forgotten_at) < FORGETS_AGAIN {
            return;
        }
        self.forgotten_at = self.now;
        let name = member.name.clone();
        let mut awake = self.machines.iter_mut().filter_map(crate::machine::Machine::awake);
        if let Some(process) = awake.find(|process| process.control.is_ready()) {
            let control = process.control.clone();
            process.runtime.spawn(async move {
                // Retried if it has no effect.
                let _ = control.forget(&name).await;
            });
        }
    }

    pub(crate) fn is_safe_elsewhere(&self, node: usize) -> bool {
        if self.setup.is_durable() { self.has_all_disks() } else { self.has_healthy_replicas(node) }
    }

    /// After a disk loss, another failure is one too many until the map reflects the loss.
    fn has_all_disks(&self) -> bool {
        let map = &self.invariants.newest;
        !map.assignments.iter().flat_map(|assignment| &assignment.in_sync).any(|other| self.is_gone(*other))
    }

    /// Whether the data that the map expects on a node was lost with its process or its disk.
    fn is_gone(&self, node: stdx::NodeId) -> bool {
        let process = self.machines[crate::machine::index_of(node)].process.as_ref();
        let registered = self.invariants.newest.member(node).map(|member| member.incarnation);
        (!self.setup.is_persistent || self.wiped == Some(node))
            && process.map(|process| process.incarnation) != registered
    }

    /// Whether everything that a node holds has another healthy in-sync replica, even after any pending map
    /// change that was decided before an earlier failure.
    fn has_healthy_replicas(&self, node: usize) -> bool {
        let was_healthy =
            |machine: &Machine| machine.troubled_at.is_none_or(|at| self.now.since(at) >= HEALTHY_AFTER);
        let is_first = self.machines.iter().all(|machine| machine.process.is_some() && was_healthy(machine));
        if self.is_changing() && !is_first {
            return false;
        }
        let map = &self.invariants.newest;
        let is_healthy = |node: &stdx::NodeId| {
            let other = crate::machine::index_of(*node);
            let machine = &self.machines[other];
            let registered = map.member(*node).map(|member| member.incarnation);
            let runs =
                machine.process.as_ref().is_some_and(|process| Some(process.incarnation) == registered);
            runs && was_healthy(machine)
                && machine.id == *node
                && self.conditions.lateness(other).is_zero()
                && !machine.is_paused()
                && (0..self.machines.len()).all(|peer| !self.is_apart(other, peer))
        };
        let me = self.machines[node].id;
        map.assignments.iter().all(|assignment| {
            let mut others = assignment.in_sync.iter().filter(|other| **other != me);
            !assignment.in_sync.contains(&me) || others.any(&is_healthy)
        })
    }

    /// Whether something has been proposed to the Raft group that has not taken effect.
    fn is_changing(&self) -> bool {
        let mut running = self.machines.iter().filter_map(|machine| machine.process.as_ref());
        running.any(|process| {
            let status = process.control.raft_status();
            status.last_log > status.applied
        })
    }

    fn is_apart(&self, a: usize, b: usize) -> bool {
        self.conditions.is_cut(a, b) || self.conditions.is_cut(b, a)
    }

    /// Makes a node leave the cluster, if enough others stay.
    fn leave(&mut self, node: usize) -> bool {
        let serving = self.invariants.newest.members.values().filter(|member| member.is_alive()).count();
        let Some(process) = self.machines[node].awake().filter(|_| serving > 3) else { return false };
        let control = process.control.clone();
        process.leave_requests.push(process.runtime.spawn(async move {
            // Refused while the node is no member at present; then it stays.
            let _ = control.leave().await;
        }));
        true
    }

    /// Asks a node to raise the feature level, if that is held back.
    pub(crate) fn finalize(&mut self, node: usize) -> bool {
        let is_held = self.invariants.newest.feature_level() < cluster::FeatureLevel::LATEST;
        let Some(process) = self.machines[node].awake().filter(|_| is_held) else { return false };
        let control = process.control.clone();
        process.runtime.spawn(async move {
            // Refused while a member is silent; then the level stays.
            let _ = control.finalize().await;
        });
        true
    }

    /// Resumes all stopped processes and repairs the network.
    pub(crate) fn repair_all(&mut self) {
        (self.stops_next, self.kills_next) = (None, false);
        for a in 0..self.machines.len() {
            for b in 0..self.machines.len() {
                if self.is_apart(a, b) {
                    self.trouble(a);
                    self.conditions.repair(a, b);
                }
            }
            self.machines[a].raft_log.plan_crash(None);
            if self.machines[a].is_paused() {
                self.trouble(a);
                self.resume(a);
            }
            if !self.conditions.lateness(a).is_zero() {
                self.trouble(a);
                self.conditions.delay(a, Duration::ZERO);
            }
        }
        let fair = crate::conditions::NetworkConditions::fair(self.machines.len());
        (self.conditions.delay_max, self.conditions.loss) = (fair.delay_max, fair.loss);
    }

    /// Starts up to `at_most` processes that are down.
    pub(crate) fn start_missing(&mut self, at_most: usize) {
        let missing: Vec<usize> = (0..self.machines.len())
            .filter(|node| self.machines[*node].process.is_none())
            .take(at_most)
            .collect();
        missing.into_iter().for_each(|node| self.start(node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::setup::Setup;
    use cluster::MemberState;
    use cluster::planner;
    use stdx::planted::guards_against;

    /// Longer than any timeout for a leaving member.
    const LONG: Duration = Duration::from_secs(60);

    #[test]
    fn a_leaving_node_stays_until_its_data_is_elsewhere() {
        let nodes = 4;
        let mut world = World::new(Setup { nodes, clients: 0, ..Setup::of_seed(1, nodes) });
        (0..nodes).for_each(|node| world.start(node));
        let is_formed = |world: &mut World| {
            let map = &world.invariants.newest;
            map.members.len() == nodes && planner::is_settled(map)
        };
        assert!(world.until(LONG, is_formed), "it forms");
        let leaver = nodes - 1;
        let id = world.machines[leaver].id;
        world.leave(leaver);
        let leaves = |world: &mut World| world.invariants.newest.members[&id].state == MemberState::Leaving;
        assert!(world.until(LONG, leaves), "it begins to leave");
        for other in 0..leaver {
            world.cut(leaver, other);
            world.cut(other, leaver);
        }
        let has_left = |world: &mut World| world.machines[leaver].process.is_none();
        assert!(!world.until(LONG, has_left), "it cannot know that another node has its data");
        world.repair_all();
        assert!(world.until(LONG, has_left), "now it can");
    }

    #[test]
    fn a_leader_that_was_cut_off_fails_over_no_healthy_node() {
        let nodes = 3;
        for (seed, is_one_way) in [(0, false), (1, false), (0, true), (1, true)] {
            let mut world = World::new(Setup { nodes, clients: 0, ..Setup::of_seed(seed, nodes) });
            world.start_missing(nodes);
            world.until(Duration::from_secs(5), |_| false);
            assert_eq!(world.invariants.newest.members.len(), nodes);
            let leads = |it: &crate::machine::Machine| it.process.iter().any(|it| it.control.leads());
            let leader = world.machines.iter().position(leads).expect("the cluster has formed");
            // While the others hear it, they elect nobody else.
            (0..nodes)
                .for_each(|node| if is_one_way { world.cut(node, leader) } else { world.isolate(node) });
            // A proposal would stay in the leader's log, and could be committed after the repair.
            assert!(!world.until(Duration::from_secs(5), |world| world.is_changing()), "seed {seed}");
            world.repair_all();
            let is_any_down =
                |world: &mut World| world.invariants.newest.members.values().any(|member| !member.is_alive());
            assert!(!world.until(Duration::from_secs(3), is_any_down), "seed {seed}: {:#?}", world.event_log);
        }
    }

    /// It has forgotten what it helped to commit, so its vote could elect a node that lacks those entries.
    #[test]
    fn a_voter_that_lost_its_disk_does_not_elect_a_stale_node() {
        let nodes = 3;
        let mut world =
            World::new(Setup { nodes, clients: 0, is_unattended: true, ..Setup::of_seed(1, nodes) });
        world.start_missing(nodes);
        world.until(Duration::from_secs(5), |_| false);
        let leads = |world: &World, node: usize| {
            world.machines[node].process.as_ref().is_some_and(|it| it.control.leads())
        };
        let leader = (0..nodes).find(|node| leads(&world, *node)).expect("the cluster has formed");
        let [stale, wiped] = [1, 2].map(|offset| (leader + offset) % nodes);
        world.isolate(stale);
        world.until(Duration::from_secs(3), |_| false);
        world.end_process(wiped);
        world.machines[wiped].wipe();
        world.repair_all();
        world.isolate(leader);
        world.start(wiped);
        assert!(!world.until(Duration::from_secs(10), |world| leads(world, stale)));
    }

    fn three_nodes() -> World {
        let mut world = World::new(Setup { clients: 0, ..Setup::of_seed(1, 3) });
        world.start_missing(3);
        assert!(
            world.until(LONG, |world| crate::run::is_settled(world, 3) && crate::failover::has_voters(world))
        );
        world
    }

    #[test]
    fn a_lease_runs_out_while_its_machine_is_suspended() {
        guards_against(&["stop-the-clock-in-suspend"], || {
            let mut world = three_nodes();
            world.pause(2, Standstill::Suspended);
            world.until(Duration::from_secs(2), |_| false);
            world.resume(2);
            assert_eq!(world.machines[2].awake().unwrap().shared.serves_now(), []);
        });
    }

    /// That voter may be the only one whose log is not an old copy.
    #[test]
    fn after_an_outage_the_first_election_waits_for_a_late_voter() {
        guards_against(&["elect-the-first-to-return"], || {
            let mut world = three_nodes();
            let leader = |world: &World| {
                world.machines.iter().position(|it| it.process.iter().any(|it| it.control.leads()))
            };
            let late = leader(&world);
            (0..3).for_each(|node| world.end_process(node));
            (0..3).filter(|node| Some(*node) != late).for_each(|node| world.start(node));
            assert!(!world.until(cluster::raft::LATE_START_MAX, |world| leader(world).is_some()));
            assert!(world.until(LONG, |world| leader(world).is_some()));
        });
    }

    #[test]
    fn planted_bugs_are_caught() {
        assert!(stdx::planted::fails_with(
            "reuse-the-id-of-a-wiped-voter",
            a_voter_that_lost_its_disk_does_not_elect_a_stale_node
        ));
        assert!(stdx::planted::fails_with(
            "decide-without-quorum",
            a_leader_that_was_cut_off_fails_over_no_healthy_node
        ));
    }
}
