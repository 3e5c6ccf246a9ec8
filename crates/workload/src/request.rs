//! How an operation is sent, and what its replies say about its effect.
//!
//! All scripts and functions are the same few lines of Lua, which call the commands given as arguments. So a
//! checker needs no Lua to know what a script does, and a server cannot learn its keys from its text.

use crate::operation::{Form, Outcome, Script, keys_of, line, show};
use crate::{CommandLine, Operation};
use protocol::Value;
use sha1::{Digest, Sha1};
use std::sync::LazyLock;

/// `ARGV` is `call` or `pcall`, then each command preceded by its length.
const SCRIPT: &str = "local call, replies, at = redis[ARGV[1]], {}, 2 \
    while ARGV[at] do local last = at + ARGV[at] \
    replies[#replies + 1] = call(unpack(ARGV, at + 1, last)) at = last + 1 end return replies";
static SCRIPT_SHA1: LazyLock<String> =
    LazyLock::new(|| Sha1::digest(SCRIPT).iter().map(|byte| format!("{byte:02x}")).collect());

/// Errors that promise that nothing was written.
const REFUSALS: &[&str] = &["TRYAGAIN", "CLUSTERDOWN", "OOM", "BUSY", "NOREPLICAS", "MISCONF", "LOADING"];
const EXEC_REFUSED: &str = commands::transaction::EXEC_REFUSED;

/// The command that loads the workloads' functions. It must succeed before the first operation.
pub fn load_library() -> CommandLine {
    let code = format!(
        "#!lua name=workload\nlocal function run(KEYS, ARGV) {SCRIPT} end\n\
         redis.register_function('run', run)\n\
         redis.register_function{{function_name = 'read', callback = run, flags = {{'no-writes'}}}}"
    );
    [line("FUNCTION LOAD REPLACE"), vec![code]].concat()
}

/// The pipeline that begins an operation; for any form but `Watch`, the only one.
pub(crate) fn first_request(operation: &Operation) -> Vec<CommandLine> {
    let commands = &operation.commands;
    match operation.form {
        Form::Plain => commands.clone(),
        Form::Multi => multi(commands),
        Form::Watch { reads } => {
            let watch = [line("WATCH"), keys_of(&commands[..reads])].concat();
            [&[watch], &commands[..reads]].concat()
        }
        Form::Script(script) => vec![call(script, commands)],
    }
}

pub(crate) fn multi(commands: &[CommandLine]) -> Vec<CommandLine> {
    [&[line("MULTI")], commands, &[line("EXEC")]].concat()
}

fn call(script: Script, commands: &[CommandLine]) -> CommandLine {
    let subject = match script.command {
        "FCALL" => "run",
        "FCALL_RO" => "read",
        "EVALSHA" | "EVALSHA_RO" => &SCRIPT_SHA1,
        _ => SCRIPT,
    };
    let mut keys = keys_of(commands);
    keys.truncate(script.declared_max);
    let mut call = vec![script.command.to_owned(), subject.to_owned(), keys.len().to_string()];
    call.extend(keys);
    call.push(if script.stops_at_error { "call" } else { "pcall" }.to_owned());
    for command in commands {
        call.push(command.len().to_string());
        call.extend_from_slice(command);
    }
    call
}

/// The first word of an error.
pub(crate) fn code(error: &str) -> &str {
    error.split(' ').next().unwrap_or_default()
}

fn error_text(reply: &Value) -> Option<String> {
    match reply {
        Value::Error(text) => Some(String::from_utf8_lossy(text).into_owned()),
        _ => None,
    }
}

pub(crate) fn is_refused_write(reply: &Value) -> bool {
    error_text(reply).is_some_and(|text| matches!(code(&text), "OOM" | "MISCONF"))
}

/// What an error of the cluster means; `None` for any other reply, the errors of commands included.
pub(crate) fn cluster_error(reply: &Value) -> Option<Outcome> {
    let text = error_text(reply)?;
    match code(text.strip_prefix(EXEC_REFUSED).unwrap_or(&text)) {
        "INDOUBT" => Some(Outcome::InDoubt(text)),
        code if REFUSALS.contains(&code) => Some(Outcome::Refused(text)),
        _ => None,
    }
}

/// The outcome of an operation and the replies to its commands, from the replies to its last pipeline.
/// The error is the replies as text, if such a request must never get them.
pub(crate) fn interpret(form: Form, replies: &[Value]) -> Result<(Outcome, Vec<Value>), String> {
    let unexpected = || replies.iter().map(show).collect::<Vec<_>>().join(", ");
    let (last, before) = replies.split_last().ok_or("no reply")?;
    let is_accepted = |reply: &Value| matches!(reply, Value::Simple(_));
    // Without MULTI the commands after it would run one by one.
    if before.first().is_some_and(|multi| !is_accepted(multi)) {
        return Err(unexpected());
    }
    if let Some(rejected) = before.iter().find(|reply| !is_accepted(reply)) {
        return match cluster_error(rejected) {
            Some(refused @ Outcome::Refused(_)) if last.is_error() => Ok((refused, Vec::new())),
            _ => Err(unexpected()),
        };
    }
    let outcome = match (cluster_error(last), form, last, error_text(last)) {
        (Some(outcome), ..) => outcome,
        (_, Form::Plain, ..) => return Ok((Outcome::Committed, vec![last.clone()])),
        (_, Form::Watch { .. }, Value::Null | Value::NullArray, _) => {
            Outcome::Refused("a watched key changed".to_owned())
        }
        (_, _, Value::Array(inner), _) => match inner.iter().find_map(cluster_error) {
            None => return Ok((Outcome::Committed, inner.clone())),
            Some(in_doubt @ Outcome::InDoubt(_)) => in_doubt,
            // As in Redis, `redis.pcall` returns these errors for single writes.
            Some(refused) if matches!(form, Form::Script(_)) && inner.iter().all(is_refused_write) => refused,
            Some(_)
                if matches!(form, Form::Script(_))
                    && inner.iter().all(|it| is_refused_write(it) || cluster_error(it).is_none()) =>
            {
                return Ok((Outcome::Committed, inner.clone()));
            }
            // Otherwise the cluster refuses a transaction as a whole, never one of its commands.
            Some(_) => return Err(unexpected()),
        },
        (_, Form::Script(script), _, Some(error)) => match code(&error) {
            "NOSCRIPT" if script.command.starts_with("EVALSHA") => Outcome::Refused(error),
            _ if script.stops_at_error => Outcome::Stopped(error),
            _ => return Err(unexpected()),
        },
        _ => return Err(unexpected()),
    };
    Ok((outcome, Vec::new()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operation::handmade::reply;

    fn check(form: Form, replies: &[&str], expected: &str) {
        let replies: Vec<Value> = replies.iter().map(|text| reply(text)).collect();
        let found = format!("{:?}", interpret(form, &replies));
        assert!(found.trim_start_matches("Ok((").starts_with(expected), "{replies:?}: {found}");
    }

    #[test]
    fn replies_show_whether_anything_was_written() {
        check(Form::Plain, &["-BUSY script"], "Refused");
        check(Form::Plain, &["-BUSYKEY exists"], "Committed");
        check(Form::Plain, &["-INDOUBT"], "InDoubt");
        check(Form::Multi, &["OK", "QUEUED", "[-WRONGTYPE]"], "Committed");
        check(Form::Multi, &["OK", "QUEUED", &format!("-{EXEC_REFUSED}OOM full")], "Refused");
        check(Form::Multi, &["OK", "-CLUSTERDOWN", "-EXECABORT"], "Refused");
        check(Form::Multi, &["OK", "-ERR unknown", "-EXECABORT"], "Err");
        check(Form::Multi, &["OK", "QUEUED", "QUEUED", "[:1 -TRYAGAIN]"], "Err");
        check(Form::Multi, &["OK", "QUEUED", "nil"], "Err");
        check(Form::Watch { reads: 1 }, &["OK", "QUEUED", "nil"], "Refused");
        let script =
            |command, stops_at_error| Form::Script(Script { command, declared_max: 0, stops_at_error });
        check(script("EVAL", true), &["-WRONGTYPE"], "Stopped");
        check(script("EVAL", false), &["-WRONGTYPE"], "Err");
        check(script("EVALSHA", true), &["-NOSCRIPT"], "Refused");
    }
}
