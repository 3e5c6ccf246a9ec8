//! The I/O backends of a load thread: io_uring if available, which is cheaper, or mio.

mod poll;
#[cfg(target_os = "linux")]
mod uring;

pub(super) use poll::Poller;
#[cfg(target_os = "linux")]
pub(super) use uring::RingWire;

use super::in_flight::InFlight;
use std::io;
use std::time::Duration;
use stdx::Clock;

/// Does the I/O of the connections, which are identified by their index in `InFlight`.
pub(super) trait Wire {
    /// Sends what a connection has to send, at the latest with the next wait.
    fn send(&mut self, index: usize, in_flight: &mut InFlight<'_>) -> Result<(), WireError>;

    /// Submits what `send` has queued.
    fn push(&mut self) -> Result<(), WireError>;

    /// Waits up to `wait_max` for replies and records them.
    fn wait(
        &mut self,
        wait_max: Duration,
        in_flight: &mut InFlight<'_>,
        clock: &Clock,
    ) -> Result<(), WireError>;
}

/// Why a connection under load is unusable.
#[derive(Debug, thiserror::Error)]
pub(super) enum WireError {
    #[error("a connection broke")]
    Broken(#[from] io::Error),
    #[error("the server closed a connection")]
    HungUp,
    /// The input is not a valid reply to the requests.
    #[error("{0}")]
    Protocol(&'static str),
}
