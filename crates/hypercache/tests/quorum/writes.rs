//! Clients that go on writing while something happens to the cluster.

use crate::support::{Client, Wait};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::ScopedJoinHandle;

/// Writes that each has to have acknowledged before and after it.
const WRITES: u64 = 200;

/// Writes numbered keys through `client` while `disturb` runs, and after it until enough of them were
/// acknowledged. Every acknowledged one has to be there then. Returns the errors that the client saw.
pub(crate) fn write_during(client: &mut Client, round: usize, disturb: impl FnOnce()) -> Vec<String> {
    write_through(std::slice::from_mut(client), round, disturb)
}

/// Like [`write_during`], through several clients at once.
pub(crate) fn write_through(clients: &mut [Client], round: usize, disturb: impl FnOnce()) -> Vec<String> {
    let writers: Vec<Writer> = (0..clients.len()).map(|number| Writer::new(round, number)).collect();
    let (kept, errors): (Vec<_>, Vec<_>) = std::thread::scope(|scope| {
        let threads: Vec<_> = writers
            .iter()
            .zip(&mut *clients)
            .map(|(writer, client)| scope.spawn(|| writer.write(client)))
            .collect();
        let _ending = Ending(&writers);
        let wait = Wait::begin();
        while writers.iter().any(|writer| writer.acknowledged.load(Ordering::Relaxed) < WRITES) {
            let is_writing = !threads.iter().any(ScopedJoinHandle::is_finished);
            assert!(wait.has_time_left() && is_writing, "no writes to begin with");
        }
        disturb();
        for writer in &writers {
            writer.enough.store(writer.acknowledged.load(Ordering::Relaxed) + WRITES, Ordering::Relaxed);
        }
        let wait = Wait::begin();
        while !threads.iter().all(ScopedJoinHandle::is_finished) {
            assert!(wait.has_time_left(), "writes do not go on");
        }
        threads.into_iter().map(|thread| thread.join().expect("the writer has reported its failure")).unzip()
    });
    for (key, value) in kept.into_iter().flatten() {
        assert_eq!(clients[0].ask(&["GET", &key]), value, "{key} was acknowledged");
    }
    errors.into_iter().flatten().collect()
}

/// Ends the writers, so that a test that fails meanwhile does not wait for them forever.
struct Ending<'a>(&'a [Writer]);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.iter().for_each(|writer| writer.enough.store(0, Ordering::Relaxed));
    }
}

/// What was acknowledged, and what was not.
type Written = (Vec<(String, String)>, Vec<String>);

struct Writer {
    keys: String,
    acknowledged: AtomicU64,
    /// When it stops.
    enough: AtomicU64,
}

impl Writer {
    fn new(round: usize, number: usize) -> Writer {
        let keys = format!("key:{round}:{number}");
        Writer { keys, acknowledged: AtomicU64::new(0), enough: AtomicU64::new(u64::MAX) }
    }

    fn write(&self, client: &mut Client) -> Written {
        let mut kept = Vec::new();
        let mut errors = Vec::new();
        for number in 0u64.. {
            if self.acknowledged.load(Ordering::Relaxed) >= self.enough.load(Ordering::Relaxed) {
                break;
            }
            let (key, value) = (format!("{}:{number}", self.keys), number.to_string());
            match client.ask(&["SET", &key, &value]).as_str() {
                "OK" => {
                    kept.push((key, value));
                    self.acknowledged.fetch_add(1, Ordering::Relaxed);
                }
                "-closed" => panic!("the survivor has closed the connection"),
                error => errors.push(error.to_owned()),
            }
        }
        (kept, errors)
    }
}
