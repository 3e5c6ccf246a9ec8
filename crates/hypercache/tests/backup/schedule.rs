//! Scheduled backups in a directory: what stays after a loss, and what `restore` takes.

use crate::process::{Process, wait_until};
use crate::{backup, cluster, fails, restore, succeeds, wait_settled};
use std::fs::File;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

pub(crate) const EVERY_SECOND: &str = "* * * * * *";
/// Scheduled backups as releases have named and written them. They are kept forever.
const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/backup/fixtures");

/// A field of `INFO replication`; empty if it is missing.
pub(crate) fn info(node: &Process, field: &str) -> String {
    let text = node.client().ask(&["INFO", "replication"]);
    text.lines().find_map(|it| it.strip_prefix(field)?.strip_prefix(':')).unwrap_or_default().to_owned()
}

/// The names and bytes of two backups of 0.2.0: one with three keys, and one after its node has restarted empty.
pub(crate) fn released_backups() -> Vec<(String, Vec<u8>)> {
    let directory = Path::new(FIXTURES).join("scheduled-0.2.0");
    let read = |name: String| (name.clone(), std::fs::read(directory.join(name)).expect("it is there"));
    names_in(&directory).into_iter().map(read).collect()
}

fn names_in(directory: &Path) -> Vec<String> {
    let entries = directory.read_dir().expect("a directory");
    let mut names: Vec<String> =
        entries.map(|it| it.expect("a file").file_name().display().to_string()).collect();
    names.retain(|it| it.ends_with(".rdb"));
    names.sort();
    names
}

fn scheduled(size: usize, location: &Path, keep: &str) -> Vec<Process> {
    let location = location.to_str().expect("a UTF-8 path");
    let flags = ["--partitions", "16", "--backup-schedule", EVERY_SECOND, "--backup-location", location];
    cluster(size, &[&flags[..], &["--backup-keep", keep]].concat())
}

/// Waits until so many backups have begun and ended.
fn wait_backups(node: &Process, count: usize) {
    // The field appears as 0 when the first backup is planned, which is not the end of one.
    wait_until(node, |it| !info(it, "scheduled_backup_last_time").is_empty());
    for _ in 0..=count {
        let before = info(node, "scheduled_backup_last_time");
        wait_until(node, |it| info(it, "scheduled_backup_last_time") != before);
    }
}

/// Runs a restore that has to stop, and returns the word that follows `label` in its message.
#[track_caller]
fn advice(command: &mut std::process::Command, label: &str) -> String {
    let output = command.output().expect("the binary runs");
    crate::has_failed(&output, label);
    let error = String::from_utf8_lossy(&output.stderr);
    error.split_once(label).and_then(|it| it.1.split_whitespace().next()).expect("a word follows").to_owned()
}

const BEFORE_LOSS: &str = "the last backup before a loss:";

#[test]
fn the_last_backup_before_all_nodes_restart_empty_stays_and_restore_points_it_out() {
    let location = tempfile::tempdir().expect("a temporary directory");
    let mut nodes = scheduled(3, location.path(), "3");
    nodes[0].client().check(&[("MSET a 1 b 2 c 3", "OK")]);
    wait_backups(&nodes[0], 1);
    for _ in 0..2 {
        nodes.iter_mut().for_each(Process::kill);
        nodes.iter_mut().for_each(Process::restart);
        wait_settled(&nodes);
        wait_backups(&nodes[0], 3);
    }
    nodes[0].client().check(&[("SET own 1", "OK")]);
    let file = advice(restore(&location, &nodes[0]).arg("--flush"), BEFORE_LOSS);
    nodes[0].client().check(&[("KEYS *", "own")]);
    succeeds(restore(&file, &nodes[0]).arg("--flush"));
    nodes[0].client().check(&[("MGET a b c", "1 2 3")]);

    // Once the keys are back, the newest backup is the right one.
    wait_backups(&nodes[0], 1);
    let output = restore(&location, &nodes[0]).arg("--check").output().expect("the binary runs");
    assert!(output.status.success() && String::from_utf8_lossy(&output.stderr).contains(&file), "{output:?}");
    let names = names_in(location.path());
    assert!(!names.iter().any(|it| it.contains("-n1-")), "retention has deleted nothing: {names:?}");
}

#[test]
fn the_backups_of_another_cluster_are_taken_only_by_name_and_never_deleted() {
    let location = tempfile::tempdir().expect("a temporary directory");
    let former = scheduled(1, location.path(), "1").remove(0);
    former.client().check(&[("MSET a 1 b 2 c 3", "OK")]);
    wait_backups(&former, 1);
    let id = info(&former, "hypercache_cluster_id");
    drop(former);
    let kept = names_in(location.path());

    let target = &cluster(1, &[])[0];
    assert_eq!(advice(&mut restore(&location, target), "--cluster"), id);
    fails(restore(&location, target).args(["--cluster", "ab"]), "no backup of cluster 00000000000000ab");
    for cluster in [&id[..], "any"] {
        succeeds(restore(&location, target).args(["--cluster", cluster, "--flush"]));
        target.client().check(&[("MGET a b c", "1 2 3")]);
    }

    // All nodes have lost their directories, and go on with the same directives under a new id.
    let new = &scheduled(1, location.path(), "1")[0];
    wait_backups(new, 2);
    assert!(names_in(location.path()).starts_with(&kept));
    assert!(advice(&mut restore(&location, new), BEFORE_LOSS).contains(&id));
    fails(restore(&location, new).arg("--check"), "which cluster");
}

#[test]
fn the_backups_of_each_release_are_found_and_restored() {
    let node = &cluster(1, &[])[0];
    for release in ["0.2.0", "0.3.0"] {
        let location = Path::new(FIXTURES).join(format!("scheduled-{release}"));
        fails(&mut restore(&location, node), "; the last before a loss is ");
        let file = advice(restore(location, node).args(["--cluster", "any"]), BEFORE_LOSS);
        succeeds(restore(file, node).arg("--flush"));
        node.client().check(&[("MGET a b c", "1 2 3"), ("FLUSHALL", "OK")]);
    }
}

#[test]
fn retention_leaves_the_backups_of_0_2_0_and_other_files() {
    let location = tempfile::tempdir().expect("a temporary directory");
    let node = &scheduled(1, location.path(), "1")[0];
    let stem = format!("hypercache-20200101T000000Z-{}", info(node, "hypercache_cluster_id"));
    let kept = [format!("{stem}-n0-h0-k0-copy.rdb"), format!("{stem}.rdb")];
    for name in &kept {
        std::fs::write(location.path().join(name), &released_backups()[0].1).expect("a temporary file");
    }
    wait_backups(node, 2);
    assert!(names_in(location.path()).starts_with(&kept));
}

#[test]
fn a_backup_deletes_the_partial_files_that_killed_ones_have_left() {
    let (node, directory) = (&cluster(1, &[])[0], tempfile::tempdir().expect("a temporary directory"));
    let files = [
        ("hypercache-a1B2c3.partial", true),
        ("hypercache-d4E5f6.partial", false),
        ("hypercache-my-own.partial", true),
    ];
    for (name, is_old) in files {
        let file = File::create(directory.path().join(name)).expect("a temporary file");
        if is_old {
            file.set_modified(UNIX_EPOCH + Duration::from_secs(1_000_000_000)).expect("it is ours");
        }
    }
    succeeds(&mut backup(directory.path().join("cache.rdb"), node));
    assert_eq!(files.map(|it| directory.path().join(it.0).exists()), [false, true, true]);
}
