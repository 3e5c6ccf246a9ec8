//! Lets the kernel end several timers of a thread with one wake-up.

use std::time::Duration;

/// The calling thread's timers may be late by so much; zero is the default. Does nothing outside Linux.
pub fn set(#[cfg_attr(not(target_os = "linux"), allow(unused_variables))] slack: Duration) {
    #[cfg(target_os = "linux")]
    if let Err(error) =
        rustix::thread::set_current_timer_slack(std::num::NonZero::new(slack.as_nanos() as u64))
    {
        tracing::debug!(%error, "timers keep their slack");
    }
}
