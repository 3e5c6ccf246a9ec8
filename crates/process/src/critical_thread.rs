//! Threads that a node cannot do without.

use std::io;
use std::process::abort;
use std::thread::{self, JoinHandle};

/// Ends the process when it is dropped by a panic.
struct Guard;

impl Drop for Guard {
    fn drop(&mut self) {
        if thread::panicking() {
            // The panic has been reported. Abort: peers fail over a dead node, but not a hung one.
            abort();
        }
    }
}

/// Starts a thread whose panic aborts the process, like any other crash.
pub fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    thread::Builder::new().name(name.to_owned()).spawn(move || {
        let _guard = Guard;
        run();
    })
}
