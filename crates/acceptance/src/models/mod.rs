//! Clients that remember what was acknowledged, and check what they read against that.

pub(crate) mod contenders;
pub(crate) mod mixed;
pub(crate) mod registers;

use std::sync::{Mutex, MutexGuard};

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no thread panics while it holds this lock")
}
