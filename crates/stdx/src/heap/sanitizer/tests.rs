//! The sanitizer sees the heap's blocks. A report ends the process, so each mistake is made in a child.

use crate::heap::{allocate, free};
use std::process::Command;

const MISTAKE: &str = "HEAP_TEST_MISTAKE";
const LEN: usize = 21;

fn make(mistake: &str) {
    let [_, block, last] = [LEN; 3].map(allocate);
    // SAFETY: only for "none". The sanitizer ends the process before any other read takes place.
    unsafe {
        block.write_bytes(0, LEN);
        let freed = |block| {
            free(block, LEN);
            block
        };
        let address = match mistake {
            "start of a hole" => freed(block),
            "end of a hole" => freed(block).add(LEN - 1),
            "freed at the top" => freed(last),
            "past the end" => block.add(LEN),
            "never allocated" => last.add(1_000),
            _ => block.add(LEN - 1),
        };
        address.read_volatile();
    }
}

#[test]
fn reads_outside_live_blocks_are_reported() {
    if let Ok(mistake) = std::env::var(MISTAKE) {
        return make(&mistake);
    }
    for mistake in
        ["none", "start of a hole", "end of a hole", "freed at the top", "past the end", "never allocated"]
    {
        let mut child = Command::new(std::env::current_exe().expect("the test has a path"));
        child.arg("reads_outside_live_blocks_are_reported").env(MISTAKE, mistake);
        let output = child.output().expect("the test can start itself");
        let report = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.success(), mistake == "none", "{mistake}: {report}");
        assert_eq!(
            report.contains("AddressSanitizer: use-after-poison"),
            mistake != "none",
            "{mistake}: {report}"
        );
    }
}
