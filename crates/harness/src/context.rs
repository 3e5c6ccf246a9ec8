//! The command line of a scenario: server binary, length, seed, and where artefacts go.

use crate::Result;
use crate::cluster::Options;
use std::path::{Path, PathBuf};
use stdx::Random;

/// The options of a scenario.
#[derive(Clone)]
pub struct Context {
    /// The `hypercache` program under test.
    pub binary: PathBuf,
    /// True for the sizes that continuous integration uses.
    pub short: bool,
    /// Whether the scenarios that heed it compress every value.
    pub compresses: bool,
    /// The options of the nemesis that no seed draws, as in `log=always,standby=no`.
    pub options: String,
    /// Overrides a scenario's number of rounds.
    pub rounds: Option<u64>,
    /// Overrides a scenario's number of operations or cases.
    pub operations: Option<u64>,
    /// The families of commands that `differential` or `redis-tests` covers; all if empty.
    pub families: Vec<String>,
    /// The seed of all random choices. It is printed, so that a run can be repeated.
    pub seed: u64,
    /// The seed that was asked for with `--seed`, if one was.
    pub asked_seed: Option<u64>,
    /// The repository's root, for client scripts and artefacts.
    pub root: PathBuf,
}

impl Context {
    /// Splits the command line into the names of scenarios and their context.
    pub fn parse(arguments: &[String]) -> Result<(Vec<String>, Context)> {
        let root = repository_root();
        let mut context = Context {
            binary: root.join("target/dist/hypercache"),
            short: false,
            compresses: false,
            options: String::new(),
            rounds: None,
            operations: None,
            families: Vec::new(),
            seed: Random::system().next_u64() >> 32,
            asked_seed: None,
            root,
        };
        let mut names = Vec::new();
        let mut rest = arguments.iter();
        while let Some(argument) = rest.next() {
            let mut value = || rest.next().ok_or(format!("{argument} needs a value"));
            match argument.as_str() {
                "--short" => context.short = true,
                "--compressed" => context.compresses = true,
                "--with" => context.options.clone_from(value()?),
                "--rounds" => context.rounds = Some(value()?.parse()?),
                "--family" => context.families.push(value()?.clone()),
                "--operations" | "--commands" => context.operations = Some(value()?.parse()?),
                "--seed" => {
                    context.seed = value()?.parse()?;
                    context.asked_seed = Some(context.seed);
                }
                "--binary" => context.binary = PathBuf::from(value()?),
                option if option.starts_with('-') => return Err(format!("unknown option {option}").into()),
                name => names.push(name.to_owned()),
            }
        }
        Ok((names, context))
    }

    /// The number of rounds: as given on the command line, else `full` or `short`.
    pub fn rounds(&self, full: u64, short: u64) -> u64 {
        self.rounds.unwrap_or(if self.short { short } else { full })
    }

    /// The number of operations: as given on the command line, else `full` or `short`.
    pub fn operations(&self, full: u64, short: u64) -> u64 {
        self.operations.unwrap_or(if self.short { short } else { full })
    }

    /// These options, with every value compressed if `--compressed` was given.
    pub fn with_compression(&self, options: Options) -> Options {
        if self.compresses {
            options.flag("--compression", "always").flag("--compression-min-size", "0")
        } else {
            options
        }
    }

    /// Where artefacts for people (screenshots) are kept.
    pub fn artefacts(&self) -> PathBuf {
        self.root.join("target/artefacts")
    }
}

/// The workspace's root: two levels above this crate, as it was laid out when built.
pub fn repository_root() -> PathBuf {
    let crate_dir = Path::new(env!("CARGO_MANIFEST_DIR"));
    crate_dir.ancestors().nth(2).unwrap_or(crate_dir).to_path_buf()
}
