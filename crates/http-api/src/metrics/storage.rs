//! The series of the memory budget, the append-only log, snapshots, backups and followers.

use super::text::{Kind, Text};
use crate::figures::Figures;
use commands::info::{MemoryInfo, PersistenceInfo, SiteInfo};
use node::BackupStats;
use stdx::Wall;

pub(super) fn write(text: &mut Text, figures: &Figures) {
    let info = &figures.info;
    write_memory(text, &info.memory, figures.transit_budget);
    write_log(text, &info.persistence);
    write_site(text, &info.replication.site);
    write_saves(text, &info.persistence);
    write_backups(text, &figures.backups);
}

fn write_memory(text: &mut Text, memory: &MemoryInfo, transit_budget: u64) {
    let used = memory.used.saturating_sub(memory.startup);
    let evicts = u64::from(memory.maxmemory_policy != "noeviction");
    for (name, help, value) in [
        ("hypercache_memory_used_bytes", "Memory allocated since the start, which maxmemory limits.", used),
        ("hypercache_memory_eviction_enabled", "1: maxmemory-policy allows evictions.", evicts),
        ("hypercache_memory_in_transit_max_bytes", "Budget for memory in transit; 0: none.", transit_budget),
    ] {
        text.one(name, Kind::Gauge, help, value);
    }
}

fn write_log(text: &mut Text, persistence: &PersistenceInfo) {
    let log = persistence.log.clone().unwrap_or_default();
    for (name, help, value) in [
        ("hypercache_aof_enabled", "1: writes go to the append-only log.", persistence.log.is_some().into()),
        (
            "hypercache_aof_failed",
            "1: the log cannot be written, or its disk is full.",
            log.failure.is_some().into(),
        ),
        ("hypercache_aof_size_bytes", "Size of the log.", log.bytes),
        ("hypercache_aof_buffer_bytes", "Bytes not yet written to the log.", log.buffered_bytes),
    ] {
        text.one(name, Kind::Gauge, help, value);
    }
}

fn write_saves(text: &mut Text, persistence: &PersistenceInfo) {
    let saving = &persistence.saving;
    let last = unix_seconds(persistence.last_save);
    text.one("hypercache_saves_total", Kind::Counter, "Snapshots saved.", saving.saves);
    for (name, help, value) in [
        ("hypercache_save_in_progress", "1: a snapshot is being saved.", saving.since.is_some().into()),
        ("hypercache_changes_since_last_save", "Records written since the last snapshot.", saving.changes),
        ("hypercache_last_save_failed", "1: the last snapshot could not be saved.", saving.failed.into()),
        ("hypercache_last_save_timestamp_seconds", "When this process last saved one; 0: never.", last),
    ] {
        text.one(name, Kind::Gauge, help, value);
    }
    let took = saving.took.unwrap_or_default().as_secs_f64();
    text.real("hypercache_last_save_duration_seconds", Kind::Gauge, "How long the last snapshot took.", took);
}

fn write_backups(text: &mut Text, backups: &BackupStats) {
    let (counter, gauge, last) = (Kind::Counter, Kind::Gauge, backups.last_success_unix_seconds);
    text.one("hypercache_backups_total", counter, "Backups completed through this node.", backups.completed);
    text.one("hypercache_backups_failed_total", counter, "Backups that did not complete.", backups.failed);
    text.one("hypercache_backups_in_progress", gauge, "Backups running now.", backups.in_progress);
    text.one("hypercache_last_backup_timestamp_seconds", gauge, "When one last completed; 0: never.", last);
}

fn write_site(text: &mut Text, info: &SiteInfo) {
    for (name, help, value) in [
        ("hypercache_standby", "1: the cluster follows a source.", info.site.source.is_some().into()),
        ("hypercache_standby_link_up", "1: changes of the source arrive.", info.site.is_linked().into()),
        (
            "hypercache_standby_stopped",
            "1: a standby keeps its keys, and waits for an operator.",
            info.site.stop.is_some().into(),
        ),
        ("hypercache_followers", "Followers that this node feeds.", info.followers.len() as u64),
        ("hypercache_follower_backlog_bytes", "Changes kept for followers.", info.backlog_bytes),
        (
            "hypercache_scheduled_backup_overdue_seconds",
            "How late the next backup is.",
            info.backup_overdue_seconds,
        ),
    ] {
        text.one(name, Kind::Gauge, help, value);
    }
    let slowest = info.followers.iter().filter_map(|it| it.lag_ms).max();
    for (name, help, ms) in [
        ("hypercache_standby_lag_seconds", "The age of a standby's data.", info.lag_ms),
        ("hypercache_follower_lag_seconds", "The lag of this node's slowest follower.", slowest),
    ] {
        text.real(name, Kind::Gauge, help, ms.unwrap_or(0) as f64 / 1e3);
    }
}

fn unix_seconds(time: Option<Wall>) -> u64 {
    time.map_or(0, |time| time.0 / 1_000)
}
