//! What the process uses: memory, by its allocator and by the system, and processor time.

use std::time::Duration;

/// What the process allocates with.
#[derive(Clone, Copy, Debug)]
pub struct Allocator {
    /// Its name, for INFO.
    pub name: &'static str,
    /// Bytes that it has handed out, as size classes.
    pub held_bytes: fn() -> u64,
    /// The counter slot of the calling thread: see [`stdx::allocator`].
    pub own_place: fn() -> usize,
    /// Bytes counted in a slot.
    pub bytes_of: fn(usize) -> i64,
    /// Gives back to the system what is free, and what the calling thread does not need.
    pub collect: fn(),
    /// Sets how long the allocator waits for `collect` before it purges free memory by itself.
    pub delay_purges: fn(Duration),
    /// Its own statistics, for people.
    pub report: fn() -> String,
}

/// Resident memory of this process in bytes; 0 where the system does not report it.
pub fn resident_bytes() -> u64 {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages: u64 = statm.split_whitespace().nth(1).and_then(|pages| pages.parse().ok()).unwrap_or(0);
    pages * rustix::param::page_size() as u64
}

/// Processor time of the calling thread.
pub fn thread_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    time.try_into().unwrap_or_default()
}

/// User and system time of this process.
pub fn processor_time() -> (Duration, Duration) {
    let ticks_per_second = rustix::param::clock_ticks_per_second().max(1);
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields = stat.rsplit_once(')').map_or("", |(_, rest)| rest);
    let ticks = |index: usize| -> u64 {
        fields.split_whitespace().nth(index).and_then(|ticks| ticks.parse().ok()).unwrap_or(0)
    };
    let time = |ticks: u64| Duration::from_millis(ticks * 1_000 / ticks_per_second);
    (time(ticks(11)), time(ticks(12)))
}
