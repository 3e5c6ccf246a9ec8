//! CPU time, in a process of its own: other tests would add to it.

use std::time::Duration;
use stdx::Clock;

#[test]
#[cfg_attr(miri, ignore = "Miri has no CPU clock")]
fn sleeping_takes_no_cpu_time() {
    let clock = Clock::system();
    let before = clock.cpu_time();
    std::thread::sleep(Duration::from_millis(200));
    assert!(!before.is_zero() && clock.cpu_time() - before < Duration::from_millis(100));
}
