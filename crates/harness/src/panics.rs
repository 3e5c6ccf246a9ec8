//! The panics in the logs of nodes. A run that restarts nodes would hide them, and others see only a closed connection.

use std::sync::{Mutex, PoisonError};

static FOUND: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Keeps the place and the message of each panic in a node's log for [`take`]. Returns whether there is one.
pub(crate) fn collect(node: &str, log: &str) -> bool {
    let places = log.lines().zip(log.lines().skip(1)).filter(|(line, _)| line.contains(" panicked at "));
    let found = Vec::from_iter(places.map(|(place, message)| format!("{node}: {place} {message}")));
    FOUND.lock().unwrap_or_else(PoisonError::into_inner).extend_from_slice(&found);
    !found.is_empty()
}

/// The panics of the clusters that have ended since the last call.
pub fn take() -> Vec<String> {
    std::mem::take(&mut FOUND.lock().unwrap_or_else(PoisonError::into_inner))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_panic_is_reported_once_with_its_message() {
        assert!(!super::collect("node-1", "INFO listens\nINFO stopping\n"));
        assert!(super::collect(
            "node-2",
            "INFO listens\nthread 'io-1' panicked at a.rs:6:3:\nno timer\nnote\n"
        ));
        assert_eq!(super::take(), ["node-2: thread 'io-1' panicked at a.rs:6:3: no timer"]);
        assert_eq!(super::take(), [""; 0]);
    }
}
