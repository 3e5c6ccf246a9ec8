//! This program as cargo's wrapper of `rustc`, for two savings that a profile cannot express.
//!
//! The simulator and the servers need optimised libraries. But a profile applies to all targets of a package, so
//! cargo would optimise each library again within its unit tests, and its integration tests too. That takes longer
//! than it saves.
//!
//! A crate's first build is often its only one. In one codegen unit, and without the data for an incremental build, it
//! takes a quarter less CPU time. Later builds are incremental as usual.
//!
//! Cargo does not track `RUSTC_WRAPPER`, so a plain `cargo test` shares the build.

use crate::Result;
use crate::command::{cargo_program, command};
use crate::files::at;
use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use tempfile::TempDir;

/// Set while cargo calls this program as that wrapper: to the user's own one, such as sccache, or to nothing.
const NEXT_WRAPPER: &str = "XTASK_NEXT_RUSTC_WRAPPER";
/// The unit tests of these crates compute for minutes unless they are optimised.
const OPTIMISED_TESTS: &[&str] = &["sim", "store"];

/// A cargo that calls a copy of this program, which lasts as long as the directory. The build replaces the original.
pub(crate) fn wrapping_cargo(root: &Path) -> Result<(Command, TempDir)> {
    let own = own_path()?;
    // The system's temporary directory may not allow programs.
    let dir = at(&own, TempDir::with_prefix_in("wrapper-", own.parent().unwrap_or(root)))?;
    let copy = dir.path().join("xtask");
    at(&copy, std::fs::copy(own, &copy))?;
    let mut cargo = command(root, &cargo_program());
    cargo.env(NEXT_WRAPPER, std::env::var_os("RUSTC_WRAPPER").unwrap_or_default()).env("RUSTC_WRAPPER", copy);
    Ok((cargo, dir))
}

/// The file of this program. `current_exe` names a deleted one once a build of the workspace has replaced it.
pub(crate) fn own_path() -> Result<PathBuf> {
    let started_as = std::env::args_os().next().unwrap_or_default();
    std::fs::canonicalize(started_as).map_err(|error| format!("cannot find this program: {error}"))
}

/// Becomes the compiler if cargo has called this program as that wrapper; `None` if it has not.
pub(crate) fn wrap_compiler(arguments: &[String]) -> Option<ExitCode> {
    let next = Some(std::env::var_os(NEXT_WRAPPER)?).filter(|next| !next.is_empty());
    let arguments = in_one_unit_if_first(unoptimised_if_test(arguments).collect());
    let mut words = next.into_iter().chain(arguments.into_iter().map(OsString::from));
    let program = words.next()?;
    eprintln!("xtask: cannot run {}: {}", program.display(), Command::new(&program).args(words).exec());
    Some(ExitCode::FAILURE)
}

/// A package with a higher level than the profile's keeps it in its tests, which are too slow without.
fn unoptimised_if_test(arguments: &[String]) -> impl Iterator<Item = &str> {
    let is_exempt =
        |pair: &[String]| pair[0] == "--crate-name" && OPTIMISED_TESTS.contains(&pair[1].as_str());
    let is_test =
        arguments.iter().any(|argument| argument == "--test") && !arguments.windows(2).any(is_exempt);
    arguments.iter().map(move |it| if is_test && it == "opt-level=1" { "opt-level=0" } else { it })
}

fn in_one_unit_if_first(mut arguments: Vec<&str>) -> Vec<&str> {
    if dependency_file(&arguments).is_some_and(|it| !it.exists()) {
        if let Some(at) =
            arguments.windows(2).position(|it| it[0] == "-C" && it[1].starts_with("incremental="))
        {
            arguments.drain(at..at + 2);
        }
        arguments.extend(["-C", "codegen-units=1"]);
    }
    arguments
}

/// The list of sources that every build of this crate leaves. `None` if the compiler is only asked something.
fn dependency_file(arguments: &[&str]) -> Option<PathBuf> {
    let value_of = |option: &str| arguments.windows(2).find(|it| it[0] == option).map(|it| it[1]);
    let suffix = arguments.iter().find_map(|it| it.strip_prefix("extra-filename="))?;
    Some(Path::new(value_of("--out-dir")?).join(format!("{}{suffix}.d", value_of("--crate-name")?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_build_of_a_crate_is_not_incremental() {
        let dir = TempDir::new().expect("there is a temporary directory");
        let out = dir.path().to_str().expect("its name is text");
        let common = ["rustc", "--crate-name", "store", "--out-dir", out, "-C", "extra-filename=-1f", "-C"];
        let given = [&common[..], &["incremental=cache"]].concat();
        assert_eq!(in_one_unit_if_first(given.clone()), [&common[..], &["codegen-units=1"]].concat());
        std::fs::write(dir.path().join("store-1f.d"), "").expect("it is writable");
        assert_eq!(in_one_unit_if_first(given.clone()), given);
        assert_eq!(in_one_unit_if_first(vec!["rustc", "-vV"]), ["rustc", "-vV"]);
    }

    #[test]
    fn only_tests_at_the_level_of_the_profile_lose_their_optimisation() {
        for (given, expected) in [
            ("rustc -C opt-level=1 --test", "rustc -C opt-level=0 --test"),
            (
                "rustc --crate-name store -C opt-level=1 --test",
                "rustc --crate-name store -C opt-level=1 --test",
            ),
            ("rustc -C opt-level=2 --test", "rustc -C opt-level=2 --test"),
            ("rustc -C opt-level=1 --crate-type lib", "rustc -C opt-level=1 --crate-type lib"),
        ] {
            let given: Vec<String> = given.split(' ').map(str::to_owned).collect();
            assert_eq!(unoptimised_if_test(&given).collect::<Vec<_>>().join(" "), expected);
        }
    }
}
