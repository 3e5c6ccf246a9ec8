//! The series of the memory budget, the append-only log, snapshots and backups.

use super::text::{Kind, Text};
use crate::figures::Figures;
use commands::info::{MemoryInfo, PersistenceInfo};
use node::BackupStats;
use stdx::Wall;

pub(super) fn write(text: &mut Text, figures: &Figures) {
    let info = &figures.info;
    write_memory(text, &info.memory, figures.transit_budget);
    write_log(text, &info.persistence);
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

fn unix_seconds(time: Option<Wall>) -> u64 {
    time.map_or(0, |time| time.0 / 1_000)
}
