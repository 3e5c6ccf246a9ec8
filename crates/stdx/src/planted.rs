//! Bugs planted on purpose, to show that the tests and checkers find them.
//!
//! Production code calls [`planted`] with a name at the line where the bug would be. Without the feature
//! `planted-bugs` the branch is compiled out. With it, a thread can enable one bug at a time.

#[cfg(feature = "planted-bugs")]
thread_local! {
    static PLANTED: std::cell::Cell<Option<&'static str>> = const { std::cell::Cell::new(None) };
}

/// Whether the bug with this name is enabled.
#[cfg(not(feature = "planted-bugs"))]
#[inline(always)]
pub const fn planted(_name: &str) -> bool {
    false
}

/// Whether the bug with this name is enabled.
#[cfg(feature = "planted-bugs")]
#[inline]
pub fn planted(name: &str) -> bool {
    PLANTED.get().is_some_and(|planted| planted == name)
}

/// Enables the bug with this name, or none, on this thread.
#[cfg(feature = "planted-bugs")]
pub fn plant(name: Option<&'static str>) {
    PLANTED.set(name);
}

/// Whether `test` panics while this bug is enabled.
#[cfg(feature = "planted-bugs")]
#[must_use]
pub fn fails_with(bug: &'static str, test: fn()) -> bool {
    plant(Some(bug));
    let outcome = std::panic::catch_unwind(test);
    plant(None);
    outcome.is_err()
}

/// Runs a test that must pass as it is, and fail with each of these bugs.
#[cfg(feature = "planted-bugs")]
pub fn guards_against(bugs: &[&'static str], test: fn()) {
    test();
    let missed: Vec<_> = bugs.iter().filter(|bug| !fails_with(bug, test)).collect();
    assert!(missed.is_empty(), "the test passes with {missed:?}");
}
