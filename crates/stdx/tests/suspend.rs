//! The monotonic clock counts the time for which the machine was suspended, so leases end meanwhile.
#![cfg(all(target_os = "linux", not(miri)))]

use std::path::Path;
use std::process::Command;
use std::time::Duration;
use stdx::{Clock, Mono};

const TEST: &str = "a_suspended_hour_has_passed";
/// Set in the process that `suspend.c` is loaded into.
const IS_SUSPENDED: &str = "HYPERCACHE_TEST_SUSPENDED";

#[test]
fn a_suspended_hour_has_passed() {
    if std::env::var_os(IS_SUSPENDED).is_some() {
        let passed = Clock::system().mono().since(Mono(0));
        assert!(passed > Duration::from_secs(3_600), "{passed:?}");
        return;
    }
    let library = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("suspend-{}.so", std::process::id()));
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/suspend.c");
    let compiled = Command::new("cc").args(["-shared", "-fPIC", source, "-o"]).arg(&library).status();
    assert!(compiled.expect("a C compiler").success());
    let mut test = Command::new(std::env::current_exe().expect("this test"));
    let ran = test.arg(TEST).env(IS_SUSPENDED, "1").env("LD_PRELOAD", &library).output().expect("it starts");
    std::fs::remove_file(library).expect("it was made above");
    let said = String::from_utf8_lossy(&ran.stdout);
    assert!(ran.status.success() && said.contains("1 passed"), "{said}");
}
