//! What `io-threads auto` means on this machine.

use rustix::process::{Resource, getrlimit};

/// The upper end of the directive's range.
const THREADS_MAX: u64 = 64;
/// Memory and open files never bring the number below this.
const THREADS_AFFORDED_MIN: u64 = 4;
/// Memory for each thread. Its receive buffers and free lists take some megabytes beyond `maxmemory`.
const BYTES_PER_THREAD: u64 = 128 * 1024 * 1024;
/// Open files for each thread, which needs two links for every other node.
const FILES_PER_THREAD: u64 = 256;

/// The number of threads for a node with this `maxmemory`, 0 being no limit.
pub(super) fn auto(maxmemory: u64) -> usize {
    // It follows the affinity mask and the quotas of cgroups 1 and 2, rounded down: a process that exceeds
    // its quota is stopped as a whole, with the thread that renews its lease.
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let bytes = process::memory_limit::bytes().min(if maxmemory == 0 { u64::MAX } else { maxmemory });
    within(cores, bytes, getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX))
}

fn within(cores: usize, bytes: u64, files: u64) -> usize {
    let afforded = (bytes / BYTES_PER_THREAD).min(files / FILES_PER_THREAD);
    cores.min(afforded.clamp(THREADS_AFFORDED_MIN, THREADS_MAX) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_thread_per_core_as_far_as_memory_and_files_allow() {
        let plenty = u64::MAX;
        assert_eq!([1, 2, 16, 64, 192].map(|cores| within(cores, plenty, plenty)), [1, 2, 16, 64, 64]);
        assert_eq!([32, 768, 8_192].map(|megabytes| within(64, megabytes << 20, plenty)), [4, 6, 64]);
        assert_eq!([256, 4_096].map(|files| within(64, plenty, files)), [4, 16]);
        assert_eq!(within(2, 0, 0), 2);
    }
}
