//! Replaces the C library's `getrandom`, so that hash seeds and samples are the same in every run.
//!
//! The standard library and the `getrandom` crate look the function up by name, to allow just this.
#![allow(unsafe_code)]

use std::ffi::c_uint;
use std::hash::RandomState;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use stdx::Random;

static CALLS: AtomicU64 = AtomicU64::new(0);

/// # Safety
/// `buffer` has room for `length` bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, _flags: c_uint) -> isize {
    let mut random = Random::seeded(CALLS.fetch_add(1, Relaxed));
    for at in 0..length {
        // SAFETY: `at` is within the room that the caller has promised.
        unsafe { buffer.add(at).write(random.next_u64() as u8) };
    }
    length.cast_signed()
}

/// Panics unless both sources of seeds end here. It must run before the first hash map is made.
pub(crate) fn assert_fixed() {
    std::hint::black_box(RandomState::new());
    let calls = CALLS.load(Relaxed);
    Random::system();
    assert!(calls > 0 && CALLS.load(Relaxed) > calls, "seeds come from the system");
}
