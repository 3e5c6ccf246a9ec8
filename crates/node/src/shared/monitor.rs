//! Sends commands to the clients that have run MONITOR.

use super::Shared;
use super::mail::Mail;
use crate::base::subscriptions::Subscriber;
use commands::server::monitor;
use commands::{Args, Command};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use stdx::Wall;

impl Shared {
    /// Sends a command to all MONITOR clients; `from` is its origin as MONITOR prints it.
    #[inline]
    pub(crate) fn show_command(&self, now: Wall, db: u8, from: &str, (command, args): (&Command, Args<'_>)) {
        if self.is_monitored.load(Ordering::Acquire) && monitor::shows(command) {
            self.show_to_all(monitor::line(now, db, from, args));
        }
    }

    #[cold]
    pub(crate) fn show_to_all(&self, line: Vec<u8>) {
        let (line, monitors): (Arc<[u8]>, Vec<Subscriber>) = (line.into(), self.monitors.lock().clone());
        for Subscriber { worker, connection } in monitors {
            // By mail even to the worker that shows it, whose connection may be in use now.
            self.post(usize::from(worker), Mail::Monitor(connection, Arc::clone(&line)));
        }
    }
}
