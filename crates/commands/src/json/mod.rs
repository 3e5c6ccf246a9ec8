//! JSON documents, with the commands and replies of RedisJSON. The manual is `docs/use/json.md`.
//!
//! A command evaluates its [`path`] on the unchanged document, and a write collects its changes in a `plan`.
//! Only a plan that is within all limits becomes effects, so a command that fails has changed nothing.

pub(crate) mod array;
mod compare;
pub(crate) mod get;
pub(crate) mod inspect;
pub mod path;
mod plan;
pub(crate) mod remove;
pub(crate) mod scalar;
pub(crate) mod set;

use crate::error::{CommandError, Outcome, answer};
use crate::table::{Categories, Group, KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, WriteCtx};
use path::{Match, Path, Work};
use plan::Plan;
use protocol::Reply;
use store::json::text::{self, TextError};
use store::json::{Json, Limit};
use store::{EntryRef, ValueRef};

/// Defaults for a row that reads.
const READ: Command = Command {
    flags: Flags::READONLY,
    keys: Keys(&[KeySpec::at(1, READS)]),
    categories: Categories::JSON,
    group: Group::Json,
    since: "1.0.0",
    complexity: "O(N) where N is the number of values that the path visits.",
    ..Command::BLANK
};
/// Defaults for a row that may make a document larger.
const WRITE: Command =
    Command { flags: Flags::WRITE.with(Flags::DENYOOM), keys: Keys(&[KeySpec::at(1, UPDATES)]), ..READ };
const READS: KeyFlags = KeyFlags::RO.with(KeyFlags::ACCESS);
/// A filter in a path makes any write depend on the content.
const UPDATES: KeyFlags = KeyFlags::RW.with(KeyFlags::ACCESS).with(KeyFlags::UPDATE);

const NO_KEY: CommandError =
    CommandError::Other("could not perform this operation on a key that doesn't exist");

impl From<Limit> for CommandError {
    fn from(limit: Limit) -> CommandError {
        CommandError::Echo(limit.to_string())
    }
}

impl From<TextError> for CommandError {
    fn from(error: TextError) -> CommandError {
        CommandError::Echo(error.0)
    }
}

/// Runs a handler that may fail after it has begun its reply.
fn replying(reply: &mut Reply<'_>, handler: impl FnOnce(&mut Reply<'_>) -> Outcome<()>) {
    let start = reply.len();
    let outcome = handler(reply).inspect_err(|_| reply.truncate(start));
    answer(outcome, reply);
}

/// The root of the document in an entry, or WRONGTYPE.
fn root_of(entry: Option<EntryRef<'_>>) -> Outcome<Option<Json<'_>>> {
    match entry.map(|entry| entry.value()) {
        None => Ok(None),
        Some(ValueRef::Json(document)) => Ok(Some(document.root())),
        Some(_) => Err(CommandError::WrongType),
    }
}

/// The path at `index`, which is the last argument; the legacy root if it is left out.
fn last_path(args: Args<'_>, index: usize) -> Outcome<Path<'_>> {
    if args.len() > index + 1 {
        return Err(CommandError::Syntax);
    }
    Path::parse(args.get(index).unwrap_or(b"."))
}

/// The name that JSON.TYPE gives a value.
fn type_name(value: Json<'_>) -> &'static str {
    match value {
        Json::Null => "null",
        Json::Bool(_) => "boolean",
        Json::Integer(_) => "integer",
        Json::Unsigned(_) | Json::Float(_) => "number",
        Json::String(_) => "string",
        Json::Array(_) => "array",
        Json::Object(_) => "object",
    }
}

fn wrong_value(expected: &'static str, found: Json<'_>) -> CommandError {
    CommandError::WrongJsonType(format!("expected {expected} but found {}", type_name(found)))
}

/// Changes the matches of a path in an existing document. `change` returns `None` for one of the wrong type.
fn change_each<T>(
    ctx: &mut WriteCtx<'_>,
    key: &[u8],
    path: &Path<'_>,
    mut change: impl for<'a> FnMut(&mut Plan<'a, '_>, &Match<'a>) -> Outcome<Option<T>>,
) -> Outcome<Vec<Option<T>>> {
    let root = root_of(ctx.get(key))?.ok_or(NO_KEY)?;
    let work = &mut Work::default();
    let matches = path.locate(root, work)?;
    let mut plan = Plan::new(key, Some(root), work);
    let results = matches.iter().map(|found| change(&mut plan, found)).collect::<Outcome<_>>()?;
    plan.finish()?.emit(ctx, key);
    Ok(results)
}

/// Replies with all results of [`change_each`], or for a legacy path with the last. Without one, such a path
/// "does not exist or" is as `otherwise` says.
fn reply_each<T>(
    reply: &mut Reply<'_>,
    path: &Path<'_>,
    otherwise: &str,
    results: Vec<Option<T>>,
    write: impl Fn(&mut Reply<'_>, T),
) -> Outcome<()> {
    if path.is_legacy() {
        write(reply, results.into_iter().flatten().next_back().ok_or_else(|| path.missing_or(otherwise))?);
        return Ok(());
    }
    reply.array(results.len());
    for result in results {
        match result {
            Some(result) => write(reply, result),
            None => reply.null(),
        }
    }
    Ok(())
}

fn reply_len(reply: &mut Reply<'_>, len: usize) {
    reply.integer(len as i64);
}
