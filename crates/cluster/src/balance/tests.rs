//! Placements for given limits and sizes, which take effect at once.

use super::*;
use crate::map::MemberState;
use stdx::Random;

const MB: u64 = 1 << 20;

struct Fixture {
    map: ClusterMap,
    limits: Vec<u64>,
    sizes: Vec<u64>,
}

impl Fixture {
    fn new(limits: &[u64], describe: impl Fn(&mut Member)) -> Fixture {
        let mut map = ClusterMap::default();
        map.apply(&MapCommand::bootstrap(1, 256, 2));
        for number in 0..limits.len() as u64 {
            let at = "127.0.0.1:1".parse().unwrap();
            let mut member = Member {
                node: NodeId(number),
                incarnation: 1,
                name: number.to_string(),
                zone: None,
                weight: 100,
                resp: at,
                http: at,
                gossip: at,
                state: MemberState::Up,
                recovered: Vec::new(),
                restart: crate::map::Restart::default(),
            };
            describe(&mut member);
            map.apply(&MapCommand::Register { member });
        }
        Fixture { map, limits: limits.iter().map(|limit| limit * MB).collect(), sizes: vec![0; 256] }
    }

    fn reports(&mut self) -> BTreeMap<NodeId, MemoryReport> {
        let desired = self.map.desired();
        for (held, owners) in self.map.assignments.iter_mut().zip(&*desired) {
            (held.primary, held.in_sync) = (Some(owners[0]), owners.clone());
        }
        let size =
            |(id, _): (PartitionId, _)| (id, Size { bytes: self.sizes[usize::from(id.0)], evictable: 0 });
        (0..)
            .map(NodeId)
            .zip(&self.limits)
            .map(|(node, limit)| {
                (
                    node,
                    MemoryReport {
                        limit: *limit,
                        overhead: 0,
                        requests: Vec::new(),
                        partitions: self.map.partitions_of(node).map(size).collect(),
                    },
                )
            })
            .collect()
    }

    /// Serves requests for ten minutes, at these rates by second and partition. Returns the number of placements,
    /// and the rate of the busiest node in the end.
    fn serve(&mut self, rate: impl Fn(u64, usize) -> u32) -> (usize, u32) {
        let (mut requests, mut counts, mut placements) = (Requests::default(), [u32::MAX - 99; 256], 0);
        for second in (0..600).step_by(10) {
            let mut reports = self.reports();
            for (at, count) in counts.iter_mut().enumerate() {
                *count = count.wrapping_add(10 * rate(second, at));
                reports
                    .get_mut(&self.map.desired()[at][0])
                    .unwrap()
                    .requests
                    .push((PartitionId(at as u16), *count));
            }
            let measured = Measured::new(&self.map, &reports).unwrap();
            assert_eq!(measured.rebalance(), None, "the bytes stay even");
            if let Some(command) = requests.rebalance(&measured, stdx::Mono(second * 1_000_000_000)) {
                assert_eq!(self.map.apply(&command).refused, None);
                placements += 1;
            }
        }
        let at =
            |node| (0..256).filter(|at| self.map.desired()[*at][0] == node).map(|at| rate(600, at)).sum();
        (placements, self.map.members.keys().copied().map(at).max().unwrap())
    }

    /// The number of partitions of each node once moves have ended.
    fn settle(&mut self) -> Vec<usize> {
        for _ in 0..5 {
            let reports = self.reports();
            let Some(command) = Measured::new(&self.map, &reports).unwrap().rebalance() else {
                return reports.values().map(|it| it.partitions.len()).collect();
            };
            let stored = serde_json::to_vec(&command).unwrap();
            assert_eq!(self.map.apply(&serde_json::from_slice(&stored).unwrap()).refused, None);
        }
        panic!("moves do not end")
    }
}

#[test]
fn even_data_stays_with_the_ring() {
    let mut it = Fixture::new(&[100; 3], |_| {});
    it.sizes.fill(150 * MB / 256);
    it.settle();
    assert!(!it.map.is_placed_by_bytes());
}

#[test]
fn shares_follow_the_limits_unless_weights_differ() {
    let small = Fixture::new(&[100, 100, 100, 20], |_| {}).settle()[3];
    assert!((30..=34).contains(&small), "{small}");
    let weighted =
        Fixture::new(&[100, 100, 100, 20], |it| it.weight = [1, 2, 3, 2][it.node.0 as usize]).settle();
    assert_eq!(weighted, [64, 128, 192, 128]);
}

#[test]
fn a_returning_member_gets_its_homes_back_and_the_ring_can_take_over() {
    let mut it = Fixture::new(&[100, 100, 100, 20], |_| {});
    it.settle();
    let (before, member) = (it.map.desired(), it.map.members[&NodeId(1)].clone());
    it.map.apply(&MapCommand::NodesDown(vec![(member.node, 1)]));
    assert!(it.map.desired().iter().all(|owners| owners.len() == 2 && !owners.contains(&member.node)));
    it.map.apply(&MapCommand::Register { member });
    assert_eq!(it.map.desired(), before);
    it.map.apply(&back_to_ring(&it.map).unwrap());
    assert!(it.reports().values().all(|report| report.partitions.len() == 128));
}

#[test]
fn moves_end_and_keep_copies_in_different_zones() {
    for seed in 0..100 {
        let mut random = Random::seeded(seed);
        let limits: Vec<u64> = (0..4 + seed % 6).map(|_| 20 + random.below(100)).collect();
        let mut it = Fixture::new(&limits, |it| it.zone = Some((it.node.0 % 3).to_string()));
        it.sizes.fill_with(|| {
            let most = if random.chance(0.02) { 20 * MB } else { MB / 2 };
            random.below(most)
        });
        it.settle();
        assert!(it.map.desired().iter().all(|owners| owners[0].0 % 3 != owners[1].0 % 3), "seed {seed}");
    }
}

#[test]
fn capacity_counts_one_copy_on_each_node_at_most() {
    for (limits, used, free, fits) in
        [([100, 100, 100], 64, 86, true), ([100, 100, 100], 96, 54, false), ([500, 40, 40], 64, 16, false)]
    {
        let mut it = Fixture::new(&limits, |_| {});
        it.sizes.fill(used * MB / 256);
        it.settle();
        let reports = it.reports();
        assert_eq!(
            Measured::new(&it.map, &reports).unwrap().capacity(),
            Capacity { used_bytes: used * MB, free_bytes: free * MB, fits_after_node_loss: fits }
        );
    }
}

#[test]
fn nothing_fits_beside_a_partition_that_fills_two_of_three_nodes() {
    let mut it = Fixture::new(&[100; 3], |_| {});
    it.sizes[0] = 100 * MB;
    let reports = it.reports();
    assert_eq!(Measured::new(&it.map, &reports).unwrap().capacity().free_bytes, 0);
}

#[test]
fn primaries_move_once_for_requests_that_stay_uneven() {
    let fixture = || Fixture::new(&[100; 3], |_| {});
    let owners = fixture().map.desired();
    let hot: Vec<usize> = (0..256).filter(|at| owners[*at][0] == NodeId(0)).take(6).collect();
    let uneven = |at| if hot.contains(&at) { 10_000 } else { 100 };
    let (placements, most) = fixture().serve(|_, at| uneven(at));
    assert!(placements == 1 && most < 32_000, "{placements} placements leave {most} of 85,000");
    assert_eq!(fixture().serve(|_, _| 1_000).0, 0, "even");
    assert_eq!(fixture().serve(|_, at| uneven(at) / 100).0, 0, "idle");
    assert_eq!(fixture().serve(|second, at| if second == 100 { uneven(at) } else { 100 }).0, 0, "a burst");
    assert_eq!(
        fixture().serve(|_, at| if at == 7 { 500_000 } else { 100 }).0,
        0,
        "no move helps one hot key"
    );
}

#[test]
fn a_stored_placement_stays_readable() {
    let stored = r#"{"Place":{"homes":[[1,2]],"shares":[[1,100]]}}"#;
    let command =
        MapCommand::Place { homes: vec![vec![NodeId(1), NodeId(2)]], shares: vec![(NodeId(1), 100)] };
    assert_eq!(serde_json::from_str::<MapCommand>(stored).unwrap(), command);
}
