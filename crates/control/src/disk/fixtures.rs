//! Raft logs written by real servers, kept for ever: every later release has to open them. They are never
//! written again; a new format gets new files beside them.
//!
//! Each is the log of `node-1` in a cluster with `node-2` and a witness, 16 partitions, a user `app` and a
//! library `kept`. A log with a snapshot has had over a thousand entries, from repeated changes of that user.
//! The files with `all` in their names are the exception: [`writer`] makes them, and they have every command.

mod coverage;
mod writer;

use cluster::{ClusterMap, FeatureLevel};
use std::path::{Path, PathBuf};

use super::{RAFT_LOG, RaftLog};

/// The SHA-256 of `fixture`.
const PASSWORD_DIGEST: &str = "f16d05ec6b29248d2c61adb1e9263f78e4f7bace1b955014a2d17872cfe4064d";

fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/raft-log")
}

/// Gives `read` a copy of the fixture, since opening a log may write to it.
fn with_copy<T>(fixture: &str, read: impl FnOnce(&RaftLog) -> T) -> T {
    let dir = tempfile::tempdir().expect("a directory");
    let copy = dir.path().join(RAFT_LOG);
    std::fs::copy(directory().join(fixture), &copy).expect("the fixture exists");
    read(&RaftLog::new(copy))
}

fn map_of(fixture: &str) -> ClusterMap {
    with_copy(fixture, |log| cluster::raft::last_map(log).expect("it opens"))
}

fn check_stores(map: &ClusterMap) {
    let stores = map.stores();
    let seen = stores.iter().map(|it| (&*it.name, it.db, it.rules.ttl_seconds, it.home.is_some()));
    assert!(
        seen.eq([("default", 0, 0, false), ("jobs", 1, 0, true), ("pages", 16, 60, false)]),
        "{stores:?}"
    );
    assert!(stores.emptied_at(2) > stores.emptied_at(16) && map.closed_database().is_none());
}

#[test]
fn raft_logs_of_every_format_open() {
    for (fixture, level) in [
        // By the first release.
        ("format-1-entries.raft", FeatureLevel::BASE),
        ("format-1-snapshot.raft", FeatureLevel::BASE),
        // The first of those after a rolling upgrade.
        ("format-2-upgraded.raft", FeatureLevel::TRANSACTIONS),
        // Of a cluster that was created at level 2.
        ("format-2-entries.raft", FeatureLevel::TRANSACTIONS),
        ("format-2-snapshot.raft", FeatureLevel::TRANSACTIONS),
        // The first release's log after a rolling upgrade; a level 3 cluster with the policy `older-copy`.
        ("format-3-upgraded.raft", FeatureLevel::FLOW_CONTROL),
        ("format-3-entries.raft", FeatureLevel::FLOW_CONTROL),
        ("format-3-snapshot.raft", FeatureLevel::FLOW_CONTROL),
        // With `maxmemory` set and `hz` unset for the cluster, and a host name.
        ("format-4-entries.raft", FeatureLevel::OPERATIONS),
        ("format-4-snapshot.raft", FeatureLevel::OPERATIONS),
        // Likewise, and `node-1` has a shard port.
        ("format-5-entries.raft", FeatureLevel::REDIS_8),
        ("format-5-snapshot.raft", FeatureLevel::REDIS_8),
        // Likewise, with a configured store, a changed one and a dropped one.
        ("format-6-entries.raft", FeatureLevel::STORES),
        ("format-6-snapshot.raft", FeatureLevel::STORES),
        ("format-7-entries.raft", FeatureLevel::REPLICA_READS),
        ("format-7-snapshot.raft", FeatureLevel::REPLICA_READS),
        // Likewise, with `requirepass fixture` set for the cluster.
        ("format-8-entries.raft", FeatureLevel::V0_2),
        ("format-8-snapshot.raft", FeatureLevel::V0_2),
    ] {
        let map = map_of(fixture);
        map.check().expect("a sound map");
        assert_eq!((map.feature_level(), map.partitions), (level, 16), "{fixture}");
        if level >= FeatureLevel::OPERATIONS {
            let values = ["maxmemory", "hz"].map(|name| map.settings().0[name].value.as_deref());
            assert_eq!((values, map.hash_key().is_some()), ([Some("1gb"), None], true), "{fixture}");
            assert!(
                map.members.keys().any(|node| map.hostname_of(*node) == Some("one.example")),
                "{fixture}"
            );
        }
        let shard_port = map.members.keys().find_map(|node| map.shard_port_of(*node));
        assert_eq!(shard_port, (level >= FeatureLevel::REDIS_8).then_some(7379), "{fixture}");
        if level >= FeatureLevel::STORES {
            check_stores(&map);
        }
        if level >= FeatureLevel::V0_2 {
            let password = &map.settings().0["requirepass"];
            assert_eq!(
                (password.digest.as_deref(), &password.value),
                (Some(PASSWORD_DIGEST), &None),
                "{fixture}"
            );
        }
        let mut members: Vec<_> =
            map.members.values().map(|member| (&*member.name, member.is_witness())).collect();
        members.sort_unstable();
        assert_eq!(members, [("node-1", false), ("node-2", false), ("witness", true)], "{fixture}");
        assert!(map.assignments.iter().all(|assignment| assignment.in_sync.len() == 2), "{fixture}");
        assert!(
            map.users.entries.contains_key("app") && map.libraries.entries.contains_key("kept"),
            "{fixture}"
        );
    }
}
