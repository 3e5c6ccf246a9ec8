//! Builds with cargo, and reads from its messages which executables came of it and where they are.

use crate::Result;
use crate::command::{cargo_program, command, run_command};
use std::path::{Path, PathBuf};
use std::process::Command;

/// A program or a test executable.
#[derive(Debug, PartialEq)]
pub(crate) struct Executable {
    /// The name of its cargo target.
    pub(crate) name: String,
    /// The kind of that target: `lib`, `bin` or `test`.
    pub(crate) kind: String,
    /// The directory of its package, in which its tests expect to run.
    pub(crate) package_dir: PathBuf,
    /// The file itself.
    pub(crate) path: String,
    /// Whether it runs tests.
    pub(crate) is_test: bool,
}

/// The executables of one build.
pub(crate) struct Build(Vec<Executable>);

impl Build {
    /// Runs `cargo build` with these options.
    pub(crate) fn run(dir: &Path, options: &[&str]) -> Result<Build> {
        Build::run_with(command(dir, &cargo_program()), options)
    }

    /// Like [`Build::run`], with a cargo that has its own environment or priority.
    pub(crate) fn run_with(mut cargo: Command, options: &[&str]) -> Result<Build> {
        let build = ["build", "--locked", "--message-format", "json-render-diagnostics"];
        let messages = run_command(cargo.args(build).args(options))?;
        messages.lines().filter_map(|line| executable(line).transpose()).collect::<Result<_>>().map(Build)
    }

    /// The path of the program of this name.
    pub(crate) fn program(&self, name: &str) -> Result<&str> {
        let program = self.0.iter().find(|executable| !executable.is_test && executable.name == name);
        program.map(|program| program.path.as_str()).ok_or_else(|| format!("{name} was not built"))
    }

    /// The executables that run tests.
    pub(crate) fn tests(&self) -> impl Iterator<Item = &Executable> {
        self.0.iter().filter(|executable| executable.is_test)
    }
}

/// The executable that a message announces, if any. A malformed one is an error, or its tests would not run.
fn executable(message: &str) -> Result<Option<Executable>> {
    let Some(path) = string_after(message, r#""executable":"#) else { return Ok(None) };
    let read = || {
        let (_, target) = message.split_once(r#""target":{"#)?;
        let (profile, _) = message.split_once(r#""profile":{"#)?.1.split_once('}')?;
        Some(Executable {
            name: string_after(target, r#""name":"#)?,
            kind: string_after(target, r#""kind":["#)?,
            package_dir: Path::new(&string_after(message, r#""manifest_path":"#)?).parent()?.to_path_buf(),
            path,
            is_test: profile.split_once(r#""test":"#)?.1.starts_with("true"),
        })
    };
    read().map(Some).ok_or_else(|| format!("cannot read this message of cargo: {message}"))
}

/// The JSON string that follows `key`. Names and paths escape only quotes and backslashes.
fn string_after(json: &str, key: &str) -> Option<String> {
    let mut characters = json.split_once(key)?.1.strip_prefix('"')?.chars();
    let mut string = String::new();
    loop {
        match characters.next()? {
            '"' => return Some(string),
            '\\' => string.push(characters.next()?),
            character => string.push(character),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(is_test: bool, executable: &str) -> String {
        format!(
            r#"{{"reason":"compiler-artifact","manifest_path":"/a \"b\"/sim/Cargo.toml","target":{{"kind":["bin"],"name":"simulate","test":true}},"profile":{{"opt_level":"1","test":{is_test}}},"executable":{executable},"fresh":true}}"#
        )
    }

    #[test]
    fn the_profile_tells_a_program_from_its_tests() {
        for is_test in [false, true] {
            let expected = Executable {
                name: "simulate".to_owned(),
                kind: "bin".to_owned(),
                package_dir: PathBuf::from(r#"/a "b"/sim"#),
                path: "/t/simulate".to_owned(),
                is_test,
            };
            assert_eq!(executable(&message(is_test, r#""/t/simulate""#)), Ok(Some(expected)));
        }
    }

    #[test]
    fn other_messages_are_passed_over_but_an_unreadable_executable_is_not() {
        assert_eq!(executable(&message(false, "null")), Ok(None));
        assert_eq!(executable(r#"{"reason":"build-finished","success":true}"#), Ok(None));
        assert!(executable(r#"{"executable":"/t/simulate"}"#).is_err());
    }
}
