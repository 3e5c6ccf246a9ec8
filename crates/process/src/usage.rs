//! What the process uses: memory, by its allocator and by the system, and processor time.
#![allow(unsafe_code)]

use std::time::Duration;
use stdx::heap;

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

impl Allocator {
    /// Bytes that it and the [data heap](heap) have handed out.
    pub fn used_bytes(&self) -> u64 {
        (self.held_bytes)() + heap::held_bytes()
    }

    /// The part of those that is counted in a slot.
    pub fn used_bytes_of(&self, place: usize) -> i64 {
        (self.bytes_of)(place) + heap::bytes_of(place)
    }

    /// Gives back to the system what is free in both.
    pub fn purge(&self) {
        heap::purge();
        (self.collect)();
    }
}

/// Resident bytes, and those of them that are pages of files.
#[cfg(target_os = "linux")]
pub fn resident_and_file_bytes() -> [u64; 2] {
    use std::os::unix::fs::FileExt;
    // A full node asks hundreds of times a second, and opening takes most of the time.
    static STATM: std::sync::OnceLock<std::fs::File> = std::sync::OnceLock::new();
    // Opening can fail for a while, such as when clients have taken all file descriptors.
    let open = || std::fs::File::open("/proc/self/statm").ok().map(|file| STATM.get_or_init(|| file));
    let mut line = [0; 160];
    let len = STATM.get().or_else(open).and_then(|file| file.read_at(&mut line, 0).ok()).unwrap_or(0);
    let statm = String::from_utf8_lossy(&line[..len]);
    let pages =
        |field| statm.split_whitespace().nth(field).and_then(|pages| pages.parse().ok()).unwrap_or(0u64);
    [1, 2].map(|field| pages(field) * rustix::param::page_size() as u64)
}

/// Resident memory of this process in bytes; 0 where the system does not report it.
#[cfg(target_os = "linux")]
pub fn resident_bytes() -> u64 {
    resident_and_file_bytes()[0]
}

/// Resident bytes, and 0: this system does not tell which are pages of files.
#[cfg(not(target_os = "linux"))]
pub fn resident_and_file_bytes() -> [u64; 2] {
    [resident_bytes(), 0]
}

/// Resident memory of this process in bytes; 0 where the system does not report it.
#[cfg(target_os = "macos")]
pub fn resident_bytes() -> u64 {
    const BYTES: libc::c_int = size_of::<libc::proc_taskinfo>() as libc::c_int;
    // SAFETY: the structure holds only integers, and the call writes at most `BYTES` to it.
    unsafe {
        let mut task: libc::proc_taskinfo = std::mem::zeroed();
        let written =
            libc::proc_pidinfo(libc::getpid(), libc::PROC_PIDTASKINFO, 0, (&raw mut task).cast(), BYTES);
        if written == BYTES { task.pti_resident_size } else { 0 }
    }
}

/// The pages of memory that the machine has.
pub(crate) fn physical_pages() -> u64 {
    // SAFETY: it takes and returns a number.
    u64::try_from(unsafe { libc::sysconf(libc::_SC_PHYS_PAGES) }).expect("Linux and macOS report it")
}

/// Processor time of the calling thread.
pub fn thread_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    time.try_into().unwrap_or_default()
}

/// User and system time of this process.
pub fn processor_time() -> (Duration, Duration) {
    // SAFETY: the structure holds only integers, and the call writes one such. It fails only for bad arguments.
    let usage = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        libc::getrusage(libc::RUSAGE_SELF, &raw mut usage);
        usage
    };
    let time = |time: libc::timeval| Duration::new(time.tv_sec.unsigned_abs(), time.tv_usec as u32 * 1_000);
    (time(usage.ru_utime), time(usage.ru_stime))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_and_memory_show() {
        let touched = std::hint::black_box(vec![1u8; 8 << 20]);
        while thread_time() < Duration::from_millis(30) {}
        let (user, system) = processor_time();
        assert!(user + system >= Duration::from_millis(20), "{user:?} {system:?}");
        assert!((touched.len() as u64..crate::memory_limit::of_machine()).contains(&resident_bytes()));
    }
}
