//! The I/O backends of a load thread: io_uring if available, which is cheaper, or epoll.

mod epoll;
mod uring;

pub(super) use epoll::Poller;
pub(super) use uring::RingWire;

use super::in_flight::InFlight;
use std::io;
use std::time::Duration;
use stdx::Clock;

/// Does the I/O of the connections, which are identified by their index in `InFlight`.
pub(super) trait Wire {
    /// Sends what a connection has to send, at the latest with the next wait.
    ///
    /// # Errors
    /// A message for the user, when the connection is broken.
    fn send(&mut self, index: usize, in_flight: &mut InFlight<'_>) -> Result<(), String>;

    /// Submits what `send` has queued.
    ///
    /// # Errors
    /// A message for the user, when the kernel refuses.
    fn push(&mut self) -> Result<(), String>;

    /// Waits up to `patience` for replies and records them.
    ///
    /// # Errors
    /// A message for the user, when a connection breaks or a reply is malformed.
    fn wait(&mut self, patience: Duration, in_flight: &mut InFlight<'_>, clock: &Clock)
    -> Result<(), String>;
}

fn broken(error: io::Error) -> String {
    format!("a connection broke: {error}")
}

/// The error when the server closes a connection.
const HUNG_UP: &str = "the server closed a connection";
