//! Arguments for any command, drawn from its syntax in the command table.
//!
//! The name of an argument decides its value, or else its type does. A new command whose arguments need other
//! values never succeeds, and a test says so: give their names a line in [`Arguments::value`].

use super::MEMBERS;
use crate::{CommandLine, pick};
use commands::Command;
use commands::syntax::{Argument, arguments_of};
use stdx::Random;

/// Share of optional arguments that are given.
const OPTIONS_SHARE: f64 = 0.4;
/// Share of keys that are drawn without regard to those that the command has already.
const ANY_KEY_SHARE: f64 = 0.15;
/// Options that are never drawn, because time stands still in the model.
const EXPIRY_OPTIONS: [&str; 4] = ["EX", "PX", "EXAT", "PXAT"];

pub(super) struct Arguments<'a> {
    command: &'static Command,
    keys: &'a [String],
    weight_prefix: &'a str,
    written: &'a mut u64,
    random: &'a mut Random,
    /// How often every repeated argument comes: so keys, weights and ids match each other and `numkeys`.
    repeats: u64,
    last_key: usize,
    line: CommandLine,
}

impl<'a> Arguments<'a> {
    /// `command` on some of `keys`.
    pub(super) fn generate(
        command: &'static Command,
        keys: &'a [String],
        weight_prefix: &'a str,
        written: &'a mut u64,
        random: &'a mut Random,
    ) -> CommandLine {
        let repeats = *pick(random, &[1, 2, 2, 2, 3]);
        let last_key = random.below(keys.len() as u64) as usize;
        let line = command.name.split('|').map(str::to_uppercase).collect();
        let mut arguments =
            Arguments { command, keys, weight_prefix, written, random, repeats, last_key, line };
        arguments_of(command).iter().for_each(|argument| arguments.add(argument));
        arguments.line
    }

    fn add(&mut self, argument: &Argument) {
        if argument.is_optional && !self.random.chance(OPTIONS_SHARE) {
            return;
        }
        for repeat in 0..if argument.is_multiple { self.repeats } else { 1 } {
            if repeat == 0 || argument.repeats_token {
                self.line.extend(argument.token.map(str::to_owned));
            }
            match argument.kind {
                "pure-token" => {}
                "block" => argument.parts.iter().for_each(|part| self.add(part)),
                "oneof" => {
                    let is_timeless =
                        |part: &&Argument| part.token.is_none_or(|it| !EXPIRY_OPTIONS.contains(&it));
                    let choices: Vec<&Argument> = argument.parts.iter().filter(is_timeless).collect();
                    let choice = *pick(self.random, &choices);
                    self.add(choice);
                }
                _ => {
                    let value = self.value(argument);
                    self.line.push(value);
                }
            }
        }
    }

    fn value(&mut self, argument: &Argument) -> String {
        let choices: &[&str] = match (argument.name.as_str(), argument.kind) {
            (_, "key") => {
                let step = if self.random.chance(ANY_KEY_SHARE) { self.random.below(4) as usize } else { 1 };
                self.last_key = (self.last_key + step) % self.keys.len();
                return self.keys[self.last_key].clone();
            }
            (_, "pattern") => return format!("{}*", self.weight_prefix),
            ("numkeys", _) => return self.repeats.to_string(),
            ("member", _) => return (1 + self.random.below(MEMBERS)).to_string(),
            ("id", _) if self.command.name == "xreadgroup" => &[">", ">", ">", "0"],
            // From the beginning, or only what is yet to be added.
            ("id", _) if self.random.chance(0.5) => return format!("{}-1", self.written),
            ("id" | "destination-db", _) => &["0"],
            // A blocked client gives up soon: it has no other operation meanwhile.
            ("timeout", _) => &["0.01", "0.05"],
            ("milliseconds", _) => &["10", "50"],
            // Never reached: time stands still in the model.
            ("min-idle-time", _) => &["9000000000000"],
            ("operation", _) => &["AND", "OR", "XOR", "NOT", "DIFF", "DIFF1", "ANDOR", "ONE"],
            ("path", _) => &["$", "$.a", "$.a", ".b", "$.list[-1]"],
            ("group", _) => &["group"],
            ("consumer", _) => &["first", "second"],
            ("longitude", _) => &["10.2"],
            ("latitude", _) => &["50.2"],
            ("radius" | "width" | "height", _) => &["30", "100000"],
            ("min" | "offset", _) => &["0", "1"],
            ("max", _) => &["-1", "2", "100"],
            (_, "integer" | "double") => &["1", "2", "3"],
            _ => {
                *self.written += 1;
                return self.written.to_string();
            }
        };
        (*pick(self.random, choices)).to_owned()
    }
}
