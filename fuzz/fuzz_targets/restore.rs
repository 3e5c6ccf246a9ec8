//! RESTORE: whatever stands before a right version and checksum is a value or an error.
#![no_main]

use libfuzzer_sys::fuzz_target;
use rdb::{finish, restore};

fuzz_target!(|body: &[u8]| {
    // Both are answers; what counts is that there is one, soon, and that memory follows the input.
    let _ = restore(&finish(body.to_vec()));
});
