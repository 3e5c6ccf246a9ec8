//! The schedule against a location in memory, and the choice among the backups that it leaves.

use super::*;
use std::collections::{BTreeMap, BTreeSet};
use stdx::planted::fails_with;

const CLUSTER: u64 = 0xc1;
const PERIOD_SECONDS: u64 = 3_600;

/// A node with an hourly schedule and `backup-keep 3`.
struct World {
    schedule: Schedule,
    site: Site,
    files: BTreeSet<Name>,
    cluster: u64,
    history: u64,
    keys: u64,
    keep: u64,
    elapsed: Duration,
    unix_seconds: u64,
    is_runner: bool,
    can_save: bool,
    can_agree: bool,
    loses_keys_during_save: bool,
    saves: u32,
}

impl World {
    fn new() -> World {
        let mut world = World {
            schedule: Schedule::default(),
            site: Site::default(),
            files: BTreeSet::new(),
            cluster: CLUSTER,
            history: 1,
            keys: 3_000,
            keep: 3,
            elapsed: Duration::ZERO,
            unix_seconds: 500_000 * PERIOD_SECONDS,
            is_runner: true,
            can_save: true,
            can_agree: true,
            loses_keys_during_save: false,
            saves: 0,
        };
        world.pass(0);
        world
    }

    fn view<'a>(&self, site: &'a Site) -> View<'a> {
        View {
            site,
            is_runner: self.is_runner,
            cluster: self.cluster,
            map_history: self.history,
            schedule: "@hourly",
            keep: self.keep,
            now: Mono::default() + self.elapsed,
            unix_seconds: self.unix_seconds,
            next_unix_seconds: Some((self.unix_seconds / PERIOD_SECONDS + 1) * PERIOD_SECONDS),
        }
    }

    /// Lets time pass, and then runs one tick to its end.
    fn pass(&mut self, seconds: u64) {
        self.elapsed += Duration::from_secs(seconds);
        self.unix_seconds += seconds;
        let site = self.site.clone();
        let view = self.view(&site);
        let mut next = self.schedule.tick(&view);
        while let Some(action) = next {
            assert_eq!(self.schedule.tick(&view), None, "one action at a time");
            let event = self.perform(action);
            next = self.schedule.step(&view, event);
        }
    }

    fn perform(&mut self, action: Action) -> Event {
        match action {
            Action::List => Event::Listed(Ok(self.files.iter().copied().collect())),
            Action::Save(draft) => {
                self.saves += 1;
                self.history += u64::from(std::mem::take(&mut self.loses_keys_during_save));
                let name = self.can_save.then_some(draft.name(self.history, &self.site, self.keys));
                self.files.extend(name);
                Event::Saved(name.ok_or_else(|| "disk full".to_owned()))
            }
            Action::Delete(names) => {
                assert!(names.iter().all(|it| self.files.remove(it)));
                Event::Deleted
            }
            Action::Propose(change) => {
                if self.can_agree {
                    change.apply(&mut self.site);
                }
                Event::Proposed { is_agreed: self.can_agree }
            }
        }
    }

    fn periods(&mut self, count: usize) {
        (0..count).for_each(|_| self.pass(PERIOD_SECONDS));
    }

    /// All nodes restart, and clients then write this many keys.
    fn restart(&mut self, keys: u64) {
        (self.schedule, self.history, self.keys) = (Schedule::default(), self.history + 1, keys);
    }

    /// The keys of each backup, by time.
    fn kept(&self) -> Vec<u64> {
        self.files.iter().map(keys_of).collect()
    }

    fn choose(&self, origin: Origin) -> String {
        check_choice(&self.files.iter().map(|it| (*it, keys_of(it))).collect(), origin)
    }
}

fn keys_of(name: &Name) -> u64 {
    name.place.map_or(u64::MAX, |it| it.keys)
}

/// The choice in words, with each backup as its number of keys.
fn check_choice(backups: &BTreeMap<Name, u64>, origin: Origin) -> String {
    let keys = |names: &[Name]| names.iter().map(|it| backups[it]).collect::<Vec<_>>();
    match choose(backups, origin) {
        Choice::Newest { newest, before_loss } => {
            format!("takes {}, mentions {:?}", backups[&newest], keys(before_loss.as_slice()))
        }
        Choice::AfterLoss { newest, before_loss } => {
            format!("asks: {} or {:?}", backups[&newest], keys(&before_loss))
        }
        Choice::OnlyOthers(names) => format!("only others: {:?}", keys(&names)),
    }
}

const OWN: Origin = Origin::Target(Some(CLUSTER));

#[test]
fn a_backup_that_overlaps_a_loss_stays_and_so_does_the_one_before() {
    let mut world = World::new();
    world.periods(2);
    (world.keys, world.loses_keys_during_save) = (3_100, true);
    world.periods(1);
    world.keys = 0;
    world.periods(5);
    let keys: Vec<u64> = world.files.iter().filter_map(|it| Some(it.place?.keys)).collect();
    assert_eq!(keys, [3_000, 3_100, 0, 0, 0]);
}

#[test]
fn retention_counts_within_a_history_and_a_flush_descends() {
    let mut world = World::new();
    world.periods(5);
    assert_eq!((world.kept(), world.site.backup_done_at), (vec![3_000; 3], world.unix_seconds));
    world.keys = 0;
    world.periods(3);
    assert_eq!((world.kept(), &world.choose(OWN)[..]), (vec![0; 3], "takes 0, mentions []"));
    world.keep = 0;
    world.periods(4);
    assert_eq!(world.files.len(), 7);
}

#[test]
fn the_last_backup_before_a_loss_stays() {
    let mut world = World::new();
    world.periods(3);
    world.keys = 3_001;
    world.periods(1);
    world.restart(0);
    world.periods(10);
    assert_eq!(world.kept(), [3_001, 0, 0, 0]);
    assert_eq!(world.choose(OWN), "asks: 0 or [3001]");
    world.keys = 2_900;
    world.periods(1);
    assert_eq!(world.choose(OWN), "takes 2900, mentions [3001]");
}

#[test]
fn restarts_with_few_keys_do_not_push_out_the_last_backup_with_data() {
    let refills: [fn(u64) -> u64; 3] = [|_| 0, |round| round % 7, |round| 40 - round];
    for (refill, keep) in refills.into_iter().flat_map(|it| [(it, 1), (it, 3)]) {
        let mut world = World { keep, ..World::new() };
        for keys in [9_000_000, 3_000_000, 900_000, 90_000, 9_000, 3_000] {
            world.restart(keys);
            world.periods(2);
        }
        for round in 0..40 {
            world.restart(refill(round));
            world.periods(1 + round as usize % 2);
            assert!(world.kept().contains(&3_000), "round {round}: {:?}", world.kept());
            assert!(world.files.len() <= keep as usize + EARLIER_HISTORIES_MAX);
        }
    }
}

#[test]
fn histories_of_like_size_leave_in_order() {
    let mut world = World { keep: 1, ..World::new() };
    for keys in 100..110 {
        world.restart(keys);
        world.periods(1);
    }
    assert_eq!(world.kept(), [104, 105, 106, 107, 108, 109]);
}

#[test]
fn planted_bugs_are_caught() {
    assert!(fails_with("retention-ignores-history", the_last_backup_before_a_loss_stays));
    assert!(fails_with(
        "retention-drops-the-oldest-history",
        restarts_with_few_keys_do_not_push_out_the_last_backup_with_data
    ));
}

#[test]
fn a_standby_waits_for_its_full_sync_and_keeps_the_backup_before_it() {
    let mut world = World::new();
    world.periods(2);
    (world.site.is_syncing, world.site.generation, world.keys) = (true, 1, 0);
    world.periods(2);
    assert_eq!(world.saves, 2);
    world.site.is_syncing = false;
    world.periods(5);
    assert_eq!(world.kept(), [3_000, 0, 0, 0]);
}

#[test]
fn a_new_cluster_deletes_nothing_of_the_former_and_is_told_of_it() {
    let mut world = World::new();
    world.periods(3);
    let new = Origin::Target(Some(2));
    assert_eq!(world.choose(new), "only others: [3000]");
    assert_eq!(world.choose(Origin::Target(None)), "only others: [3000]");
    assert_eq!(world.choose(Origin::Any), "takes 3000, mentions []");
    (world.cluster, world.keys) = (2, 5);
    world.periods(5);
    assert_eq!(world.kept(), [3_000, 3_000, 3_000, 5, 5, 5]);
    assert_eq!(world.choose(new), "asks: 5 or [3000]");
    assert_eq!(world.choose(Origin::Any), "asks: 5 or [3000]");
    assert_eq!(world.choose(Origin::Named(2)), "takes 5, mentions []");
    assert_eq!(world.choose(Origin::Named(CLUSTER)), "takes 3000, mentions []");
    // The first cluster is alive after all, and only shares the location.
    (world.cluster, world.keys) = (CLUSTER, 3_000);
    world.periods(1);
    assert_eq!(world.choose(new), "takes 5, mentions []");
}

#[test]
fn backups_of_0_2_0_stay_and_a_fall_among_them_counts_as_a_loss() {
    let mut world = World::new();
    let old = |unix_seconds| Name { unix_seconds, cluster: CLUSTER, place: None };
    world.files.extend([old(1), old(2)]);
    world.periods(9);
    assert_eq!(world.kept(), [u64::MAX, u64::MAX, 3_000, 3_000, 3_000]);
    assert_eq!(check_choice(&[(old(1), 100), (old(2), 70)].into(), OWN), "takes 70, mentions []");
    assert_eq!(check_choice(&[(old(1), 100), (old(2), 0), (old(3), 1)].into(), OWN), "asks: 1 or [100]");
    let new = Name { place: Some(Place { number: 1, history: 1, keys: 0 }), ..old(2) };
    assert_eq!(check_choice(&[(old(1), 100), (new, 0)].into(), OWN), "asks: 0 or [100]");
    // After a rollback, the newest backup is one of 0.2.0.
    assert_eq!(check_choice(&[(new, 0), (old(3), 7)].into(), OWN), "takes 7, mentions []");
}

#[test]
fn a_clock_that_jumps_neither_stops_backups_nor_reorders_them() {
    let mut world = World::new();
    let years = 30_000 * PERIOD_SECONDS;
    world.unix_seconds += years;
    world.pass(0);
    world.pass(1);
    assert_eq!(world.saves, 1, "missed times are not made up for");
    world.periods(3);
    world.unix_seconds -= years;
    world.pass(0);
    world.keys = 7;
    world.periods(1);
    assert_eq!(world.choose(OWN), "takes 7, mentions []");
    world.periods(2);
    assert_eq!(world.kept(), [7, 7, 7]);
}

#[test]
fn a_failed_backup_deletes_nothing_and_is_tried_again() {
    let mut world = World::new();
    world.periods(3);
    (world.can_save, world.keep) = (false, 1);
    world.periods(1);
    world.pass(RETRY.as_secs() - 1);
    assert_eq!(
        (world.saves, world.files.len(), world.site.backup_error.as_deref()),
        (4, 3, Some("disk full"))
    );
    world.can_save = true;
    world.pass(1);
    assert_eq!((world.saves, world.files.len(), world.site.backup_error.as_deref()), (5, 1, None));
}

#[test]
fn an_outcome_is_proposed_until_it_is_agreed_and_only_by_the_runner() {
    let mut world = World { can_agree: false, ..World::new() };
    world.periods(1);
    world.pass(1);
    world.can_agree = true;
    world.pass(1);
    world.pass(1);
    assert_eq!((world.saves, world.site.backup_done_at), (1, world.unix_seconds - 3));
    world.is_runner = false;
    world.periods(2);
    assert_eq!(world.saves, 1);
}

#[test]
fn only_exact_names_are_backups() {
    let old = Name { unix_seconds: 1_798_686_000, cluster: 0xab, place: None };
    let new = Name { place: Some(Place { number: 12, history: 256, keys: 3_000 }), ..old };
    let stem = "hypercache-20261231T030000Z-00000000000000ab";
    assert_eq!(Name::parse(&format!("{stem}.rdb")), Some(old));
    assert_eq!(Name::parse(&format!("{stem}-n12-h256-k3000.rdb")), Some(new));
    for end in [
        "",
        ".rdb.gz",
        "-copy.rdb",
        "-n12.rdb",
        "-n012-h256-k3000.rdb",
        "-n12-h256-k3000-keep.rdb",
        " (1).rdb",
    ] {
        assert_eq!(Name::parse(&format!("{stem}{end}")), None, "{end}");
    }
}
