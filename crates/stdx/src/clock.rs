//! Two clocks: a monotonic one for leases and timeouts, and the wall clock for key expiry.
//!
//! A `Clock` is either the system's or a manual one for tests and the simulator. Only this module may read
//! the system's clocks; `clippy.toml` bans `Instant::now` and `SystemTime::now` elsewhere.

use std::ops::{Add, Sub};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// A monotonic reading in nanoseconds since an arbitrary origin of this process, suspended time included.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Mono(pub u64);

/// A reading of the wall clock in milliseconds since the Unix epoch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Wall(pub u64);

impl Mono {
    /// Time since `earlier`; zero if `earlier` is later.
    pub fn since(self, earlier: Mono) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// Whole milliseconds of the reading.
    pub fn as_millis(self) -> u64 {
        self.0 / 1_000_000
    }

    /// Whole microseconds of the reading.
    pub fn as_micros(self) -> u64 {
        self.0 / 1_000
    }
}

impl Add<Duration> for Mono {
    type Output = Mono;
    fn add(self, by: Duration) -> Mono {
        Mono(self.0.saturating_add(u64::try_from(by.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl Sub<Duration> for Mono {
    type Output = Mono;
    fn sub(self, by: Duration) -> Mono {
        Mono(self.0.saturating_sub(u64::try_from(by.as_nanos()).unwrap_or(u64::MAX)))
    }
}

/// The source of both readings; cheap to clone.
#[derive(Clone, Debug)]
pub struct Clock(Source);

#[derive(Clone, Debug)]
enum Source {
    /// With the time since boot at which it was made.
    System(u64),
    Manual(Arc<Manual>),
}

#[derive(Debug, Default)]
struct Manual {
    mono_ns: AtomicU64,
    wall_ms: AtomicU64,
    /// See [`Clock::advance_at_reading`]; 0 if nothing is planned.
    readings_left: AtomicU64,
    jump_ns: AtomicU64,
}

impl Manual {
    #[inline(never)]
    fn mono(&self) -> Mono {
        let counted =
            self.readings_left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
        if counted == Ok(1) {
            self.advance(self.jump_ns.load(Ordering::Relaxed));
        }
        Mono(self.mono_ns.load(Ordering::Relaxed))
    }

    fn advance(&self, ns: u64) {
        let before = self.mono_ns.fetch_add(ns, Ordering::Relaxed);
        self.wall_ms.fetch_add((before + ns) / 1_000_000 - before / 1_000_000, Ordering::Relaxed);
    }
}

/// Not `Instant`: that stands still while the machine is suspended, and a lease would outlast its failover.
fn since_boot_ns() -> u64 {
    #[cfg(all(target_os = "linux", not(miri)))]
    const CLOCK: libc::clockid_t = libc::CLOCK_BOOTTIME;
    // On macOS this one runs on during sleep. Miri has no other.
    #[cfg(any(not(target_os = "linux"), miri))]
    const CLOCK: libc::clockid_t = libc::CLOCK_MONOTONIC;
    read_ns(CLOCK)
}

#[allow(unsafe_code)]
#[inline]
fn read_ns(clock: libc::clockid_t) -> u64 {
    let mut now = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call writes one `timespec` through the pointer, which is valid for that.
    let result = unsafe { libc::clock_gettime(clock, &raw mut now) };
    assert_eq!(result, 0, "Linux has had these clocks since 2.6.39, macOS since 10.12");
    now.tv_sec.unsigned_abs() * 1_000_000_000 + now.tv_nsec.unsigned_abs()
}

fn nanos(by: Duration) -> u64 {
    u64::try_from(by.as_nanos()).expect("a test moves the clock by less than 584 years")
}

impl Clock {
    /// The machine's clocks.
    pub fn system() -> Clock {
        Clock(Source::System(since_boot_ns()))
    }

    /// A clock that stands still at `wall` until [`Clock::advance`] moves it.
    pub fn manual(wall: Wall) -> Clock {
        let manual = Manual::default();
        manual.mono_ns.store(1_000_000_000, Ordering::Relaxed);
        manual.wall_ms.store(wall.0, Ordering::Relaxed);
        Clock(Source::Manual(Arc::new(manual)))
    }

    /// Reads the monotonic clock.
    pub fn mono(&self) -> Mono {
        match &self.0 {
            Source::System(origin) => {
                // One second of head start, so that subtracting a short interval never meets zero.
                Mono(1_000_000_000 + since_boot_ns().saturating_sub(*origin))
            }
            Source::Manual(manual) => manual.mono(),
        }
    }

    /// The CPU time of this process. A manual clock counts all its time as such.
    pub fn cpu_time(&self) -> Duration {
        Duration::from_nanos(match &self.0 {
            Source::System(_) => read_ns(libc::CLOCK_PROCESS_CPUTIME_ID),
            Source::Manual(manual) => manual.mono().0,
        })
    }

    /// Reads the wall clock.
    #[allow(clippy::disallowed_methods)]
    pub fn wall(&self) -> Wall {
        match &self.0 {
            Source::System(_) => {
                let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
                Wall(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
            }
            Source::Manual(manual) => Wall(manual.wall_ms.load(Ordering::Relaxed)),
        }
    }

    /// Reads the wall clock in microseconds since the epoch, for clients that want to tell moments apart.
    #[allow(clippy::disallowed_methods)]
    pub fn wall_us(&self) -> u64 {
        match &self.0 {
            Source::System(_) => {
                let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
                u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
            }
            Source::Manual(_) => self.wall().0 * 1_000 + self.mono().0 / 1_000 % 1_000,
        }
    }

    /// Sets the wall clock of a manual one, as a person or a time server does.
    ///
    /// # Panics
    /// On the system's clock.
    pub fn set_wall(&self, wall: Wall) {
        match &self.0 {
            Source::System(_) => panic!("the system clock cannot be set"),
            Source::Manual(manual) => manual.wall_ms.store(wall.0, Ordering::Relaxed),
        }
    }

    /// Moves a manual clock forward, both readings alike.
    ///
    /// # Panics
    /// On the system's clock: only tests and the simulator own a clock they may move.
    pub fn advance(&self, by: Duration) {
        match &self.0 {
            Source::System(_) => panic!("the system clock cannot be moved"),
            Source::Manual(manual) => manual.advance(nanos(by)),
        }
    }

    /// Like [`Clock::advance`], but just before the `nth` monotonic reading from now, counted from 1:
    /// simulates a process paused between two readings. 0 cancels it.
    ///
    /// # Panics
    /// As [`Clock::advance`].
    pub fn advance_at_reading(&self, nth: u64, by: Duration) {
        let Source::Manual(manual) = &self.0 else { panic!("the system clock cannot be moved") };
        manual.jump_ns.store(nanos(by), Ordering::Relaxed);
        manual.readings_left.store(nth, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manual_clock_moves_only_by_hand() {
        let clock = Clock::manual(Wall(1_000));
        let (mono, wall) = (clock.mono(), clock.wall());
        clock.advance(Duration::from_micros(1_500));
        assert_eq!(clock.mono().since(mono), Duration::from_micros(1_500));
        assert_eq!((clock.wall().0, clock.wall_us()), (wall.0 + 1, wall.0 * 1_000 + 1_500));
        clock.advance(Duration::from_micros(500));
        assert_eq!(clock.wall().0, wall.0 + 2);
        let mono = clock.mono();
        clock.set_wall(Wall(10));
        assert_eq!((clock.wall(), clock.mono()), (Wall(10), mono));
    }

    #[test]
    fn system_clock_is_monotonic() {
        let clock = Clock::system();
        let first = clock.mono();
        assert!(clock.mono() >= first);
        assert!(clock.wall().0 > 1_700_000_000_000);
    }
}
