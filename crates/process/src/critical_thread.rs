//! Threads that a node cannot do without.

use std::io;
use std::process::abort;
use std::thread::{self, JoinHandle};

/// Ends the process when it is dropped by a panic.
struct Guard;

impl Drop for Guard {
    fn drop(&mut self) {
        if thread::panicking() {
            // The panic has been reported; others take over from a node that is gone, but not from one that merely answers nobody.
            abort();
        }
    }
}

/// Starts a thread with whose panic the process ends, as with any other crash.
///
/// # Errors
/// If the system has no room for a thread.
pub fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    thread::Builder::new().name(name.to_owned()).spawn(move || {
        let _guard = Guard;
        run();
    })
}
