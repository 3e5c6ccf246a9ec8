//! One operation of a history: commands that must take effect atomically, their form, and the outcome.

use commands::{Args, Command, Flags};
use protocol::Value;
use std::fmt;
use stdx::{Mono, Random};

/// A command's name and arguments.
pub type CommandLine = Vec<String>;

/// The client that sends an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Client {
    /// Unique among the clients of a run.
    pub number: usize,
    /// The node that it is connected to.
    pub node: usize,
}

/// How the commands of an operation are sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Form {
    /// One command by itself.
    Plain,
    /// Between `MULTI` and `EXEC`.
    Multi,
    /// The first `reads` commands follow a `WATCH` of their keys; after their replies the rest go as `Multi`.
    Watch { reads: usize },
    /// As arguments of a script that calls them one by one.
    Script(Script),
}

/// How a script is called.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Script {
    /// `EVAL`, `EVALSHA`, `FCALL`, or the read-only form of one.
    pub(crate) command: &'static str,
    /// How many of its keys it declares at most.
    pub(crate) declared_max: usize,
    /// With `redis.call` the first error ends the script; with `redis.pcall` it goes on.
    pub(crate) stops_at_error: bool,
}

/// What a client knows about the effect of an operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Outcome {
    /// All commands ran.
    Committed,
    /// A script ended with this error of one of its commands. The commands before that one ran.
    Stopped(String),
    /// Nothing was written, for this reason.
    Refused(String),
    /// It takes effect wholly or not at all, at any later time.
    InDoubt(String),
}

/// Commands that must take effect in one atomic step.
#[derive(Clone, Debug)]
pub struct Operation {
    pub(crate) client: Client,
    pub(crate) form: Form,
    pub(crate) commands: Vec<CommandLine>,
    /// One for each command if it has committed; otherwise the replies to the reads after `WATCH`.
    pub(crate) replies: Vec<Value>,
    pub(crate) outcome: Outcome,
    /// When the client sent its first command.
    pub begun: Mono,
    /// When the client had the last reply, or gave up.
    pub(crate) ended: Mono,
}

impl Form {
    /// `MULTI` or a script of any kind.
    pub(crate) fn any_atomic(random: &mut Random, commands: &[CommandLine]) -> Form {
        // Redis lets no script give the option BLOCK.
        let suits_script = |line: &CommandLine| {
            !row(line).flags.has(Flags::NOSCRIPT) && !line.iter().any(|argument| argument == "BLOCK")
        };
        if random.chance(0.5) || !commands.iter().all(suits_script) {
            return Form::Multi;
        }
        // PFCOUNT only reads, but read-only scripts refuse it.
        let may_write = |line: &CommandLine| row(line).flags.has_any(Flags::WRITE.with(Flags::MAY_REPLICATE));
        let names = match commands.iter().any(may_write) || random.chance(0.3) {
            true => ["EVAL", "EVAL", "EVALSHA", "FCALL", "FCALL"],
            false => ["EVAL_RO", "EVAL_RO", "EVALSHA_RO", "FCALL_RO", "FCALL_RO"],
        };
        Form::Script(Script {
            command: names[random.below(names.len() as u64) as usize],
            declared_max: *crate::pick(random, &[0, 1, usize::MAX, usize::MAX]),
            stops_at_error: random.chance(0.5),
        })
    }
}

impl Operation {
    /// An operation that is not sent yet.
    pub(crate) fn new(form: Form, commands: Vec<CommandLine>) -> Operation {
        Operation {
            client: Client::default(),
            form,
            commands,
            replies: Vec::new(),
            outcome: Outcome::InDoubt("no reply yet".to_owned()),
            begun: Mono(0),
            ended: Mono(0),
        }
    }

    /// An operation in the form of `MULTI` or a script.
    pub(crate) fn atomic(random: &mut Random, commands: Vec<CommandLine>) -> Operation {
        Operation::new(Form::any_atomic(random, &commands), commands)
    }

    /// Removes some of the commands that have a reply.
    pub(crate) fn remove_answered(&mut self, is_removed: impl Fn(&CommandLine, &Value) -> bool) {
        for at in (0..self.replies.len()).rev() {
            if is_removed(&self.commands[at], &self.replies[at]) {
                self.commands.remove(at);
                self.replies.remove(at);
            }
        }
    }

    /// Whether the client knows that it was executed.
    pub(crate) fn is_acknowledged(&self) -> bool {
        matches!(self.outcome, Outcome::Committed | Outcome::Stopped(_))
    }

    pub(crate) fn is_refused(&self) -> bool {
        matches!(self.outcome, Outcome::Refused(_))
    }

    /// Whether it may or may not have changed something.
    pub(crate) fn is_write_in_doubt(&self) -> bool {
        matches!(self.outcome, Outcome::InDoubt(_)) && self.commands.iter().any(writes)
    }

    /// Whether it was acknowledged before `other` was sent.
    pub(crate) fn precedes(&self, other: &Operation) -> bool {
        self.is_acknowledged() && self.ended < other.begun
    }
}

/// Splits a command at its blanks.
pub(crate) fn line(text: &str) -> CommandLine {
    text.split(' ').map(str::to_owned).collect()
}

/// Calls `body` with a command as the command table takes it.
pub(crate) fn with_args<T>(line: &[String], body: impl FnOnce(&'static Command, Args<'_>) -> T) -> T {
    let arguments: Vec<&[u8]> = line.iter().map(String::as_bytes).collect();
    let args = Args::new(&arguments);
    match commands::find(args) {
        Ok(command) => body(command, args),
        Err(error) => panic!("a workload generated {line:?}: {error}"),
    }
}

/// The row of a command in the command table.
pub(crate) fn row(line: &[String]) -> &'static Command {
    with_args(line, |command, _| command)
}

pub(crate) fn writes(line: &CommandLine) -> bool {
    row(line).flags.has(Flags::WRITE)
}

/// The keys that these commands name, each once.
pub(crate) fn keys_of(commands: &[CommandLine]) -> Vec<String> {
    let mut keys = Vec::new();
    for line in commands {
        for position in with_args(line, |command, args| command.key_positions(args)) {
            if !keys.contains(&line[position]) {
                keys.push(line[position].clone());
            }
        }
    }
    keys
}

/// The number in an integer or string reply.
pub(crate) fn number(reply: &Value) -> Option<i64> {
    match reply {
        Value::Integer(number) => Some(*number),
        Value::Bulk(text) => protocol::parse_i64(text),
        _ => None,
    }
}

/// A reply on one line.
pub(crate) fn show(reply: &Value) -> String {
    match reply {
        Value::Simple(text) | Value::Bulk(text) => text.escape_ascii().to_string(),
        Value::Error(text) => format!("({})", text.escape_ascii()),
        Value::Integer(number) => number.to_string(),
        Value::Null | Value::NullArray => "nil".to_owned(),
        Value::Array(items) => format!("[{}]", items.iter().map(show).collect::<Vec<_>>().join(" ")),
        other => format!("{other:?}"),
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |at: Mono| at.0 as f64 / 1e6;
        let Client { number, node } = self.client;
        write!(f, "{:>10.3} {:>10.3}  client {number} at node {node}: ", ms(self.begun), ms(self.ended))?;
        match self.form {
            Form::Plain => {}
            Form::Multi => write!(f, "MULTI: ")?,
            Form::Watch { .. } => write!(f, "WATCH: ")?,
            Form::Script(Script { command, declared_max, stops_at_error }) => {
                let declared = keys_of(&self.commands).len().min(declared_max);
                let call = if stops_at_error { "call" } else { "pcall" };
                write!(f, "{command} ({declared} declared, {call}): ")?;
            }
        }
        for (index, line) in self.commands.iter().enumerate() {
            let separator = if index > 0 { "; " } else { "" };
            let multi = if self.form == (Form::Watch { reads: index }) { "MULTI: " } else { "" };
            write!(f, "{separator}{multi}{}", line.join(" "))?;
            if let Some(reply) = self.replies.get(index) {
                write!(f, " -> {}", show(reply))?;
            }
        }
        match &self.outcome {
            Outcome::Committed => Ok(()),
            Outcome::Stopped(error) => write!(f, " => stopped ({error})"),
            Outcome::Refused(reason) => write!(f, " => refused ({reason})"),
            Outcome::InDoubt(reason) => write!(f, " => in doubt ({reason})"),
        }
    }
}

#[cfg(test)]
pub(crate) mod handmade {
    //! Histories written as text, for the tests of the checkers.

    use super::*;

    /// `BEGUN ENDED command -> reply; command -> reply`. In the place of `ENDED`, `?` means in doubt and
    /// `refused` refused. A reply is `nil`, `OK`, `:integer`, `[a list]`, `-ERROR` or a string.
    pub(crate) fn history(operations: &[&str]) -> Vec<Operation> {
        operations.iter().map(|text| operation(text)).collect()
    }

    fn operation(text: &str) -> Operation {
        let [begun, ended, steps] = text.splitn(3, ' ').collect::<Vec<_>>()[..] else { panic!("{text}") };
        let mut operation = Operation::new(Form::Multi, Vec::new());
        for step in steps.split("; ") {
            let mut parts = step.split(" -> ");
            operation.commands.extend(parts.next().map(line));
            operation.replies.extend(parts.next().map(reply));
        }
        operation.begun = Mono(begun.parse().expect("a time"));
        (operation.ended, operation.outcome) = match ended {
            "?" => (operation.begun, Outcome::InDoubt("INDOUBT".to_owned())),
            "refused" => (operation.begun, Outcome::Refused("TRYAGAIN".to_owned())),
            time => (Mono(time.parse().expect("a time")), Outcome::Committed),
        };
        operation
    }

    pub(crate) fn reply(text: &str) -> Value {
        match text.split_at(1) {
            _ if text == "nil" => Value::Null,
            _ if text == "OK" || text == "QUEUED" => Value::Simple(text.into()),
            (":", number) => Value::Integer(number.parse().expect("a number")),
            ("-", error) => Value::Error(error.into()),
            ("[", items) => Value::Array(items.trim_end_matches(']').split_whitespace().map(reply).collect()),
            _ => Value::bulk(text),
        }
    }
}
