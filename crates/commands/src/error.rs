//! The error replies of data commands, with Redis's exact texts.
//!
//! Handlers decide everything that can go wrong before they write or emit anything, as functions that return
//! `Result<_, CommandError>`; the row's function turns the outcome into a reply in one place.

use protocol::Reply;
use std::fmt;
use stdx::limits;

/// An error reply of a data command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CommandError {
    /// The key holds another type.
    WrongType,
    /// A value in a JSON document has another type; says which was expected and which found.
    WrongJsonType(String),
    /// RESTORE got a sound payload of a type or encoding that this server lacks, with what to do.
    LackingEncoding(String),
    /// Options that do not exist or contradict each other.
    Syntax,
    /// An argument or a value is no 64-bit integer.
    NotInteger,
    /// An argument or a value is no floating-point number.
    NotFloat,
    /// A number of seconds or milliseconds that is not a valid expiry time; holds the command's name.
    InvalidExpire(&'static str),
    /// The wrong number of arguments, found out by the handler; holds the command's name.
    Arity(&'static str),
    /// A string would grow beyond the limit.
    TooLong,
    /// One command would copy, or take out, more than the limit: [`copies`].
    TooMuch,
    /// The key does not exist.
    NoSuchKey,
    /// Source and destination are the same key.
    SameObject,
    /// The database does not exist.
    DatabaseRange,
    /// The key exists already.
    BusyKey,
    /// Another error with a text of its own, without its code `ERR`.
    Other(&'static str),
    /// Another error with a text of its own that has no code, as many of RedisBloom's.
    Bare(&'static str),
    /// A stream or a group of it that does not exist, without the code `NOGROUP`.
    NoGroup(String),
    /// An error whose text repeats an argument, without its code `ERR`.
    Echo(String),
}

impl fmt::Display for CommandError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            CommandError::WrongType => "WRONGTYPE Operation against a key holding the wrong kind of value",
            CommandError::WrongJsonType(text) => {
                return write!(f, "WRONGTYPE wrong type of path value - {text}");
            }
            CommandError::LackingEncoding(why) => return write!(f, "ERR Bad data format: {why}"),
            CommandError::Syntax => "ERR syntax error",
            CommandError::NotInteger => "ERR value is not an integer or out of range",
            CommandError::NotFloat => "ERR value is not a valid float",
            CommandError::InvalidExpire(name) => {
                return write!(f, "ERR invalid expire time in '{name}' command");
            }
            CommandError::Arity(name) => {
                return write!(f, "ERR wrong number of arguments for '{name}' command");
            }
            CommandError::TooLong => "ERR string exceeds maximum allowed size (proto-max-bulk-len)",
            CommandError::TooMuch => TOO_MUCH,
            CommandError::NoSuchKey => "ERR no such key",
            CommandError::SameObject => "ERR source and destination objects are the same",
            CommandError::DatabaseRange => "ERR DB index is out of range",
            CommandError::BusyKey => "BUSYKEY Target key name already exists.",
            CommandError::Other(text) => return write!(f, "ERR {text}"),
            CommandError::Bare(text) => text,
            CommandError::NoGroup(text) => return write!(f, "NOGROUP {text}"),
            CommandError::Echo(text) => return write!(f, "ERR {text}"),
        })
    }
}

impl std::error::Error for CommandError {}

/// The reply when the result of a command, or what it takes to compute it, does not fit.
pub const NO_ROOM: &str = "OOM command not allowed when the memory that it needs would exceed 'maxmemory'.";

/// The reply when one step would change more than [`limits::COPIED_BYTES_MAX`].
pub const TOO_MUCH: &str = "ERR one command, script or transaction cannot change more than 1 GB of values";

/// Checks that a command may copy or remove `bytes` bytes of values.
pub(crate) fn copies(bytes: usize) -> Outcome<()> {
    if bytes > limits::COPIED_BYTES_MAX { Err(CommandError::TooMuch) } else { Ok(()) }
}

/// Outcome of a command that may answer with an error.
pub(crate) type Outcome<T> = Result<T, CommandError>;

/// Writes the error reply, if there is one; the handler has written the rest.
#[inline]
pub(crate) fn answer(outcome: Outcome<()>, reply: &mut Reply<'_>) {
    if let Err(error) = outcome {
        reply.error(&error.to_string());
    }
}

/// Writes an integer or the error.
#[inline]
pub(crate) fn answer_integer(outcome: Outcome<i64>, reply: &mut Reply<'_>) {
    match outcome {
        Ok(number) => reply.integer(number),
        Err(error) => reply.error(&error.to_string()),
    }
}

/// Writes an array of integers.
pub(crate) fn reply_numbers(reply: &mut Reply<'_>, numbers: &[i64]) {
    reply.array(numbers.len());
    numbers.iter().for_each(|number| reply.integer(*number));
}

/// Parses an argument as a 64-bit integer, by the rules of Redis's `string2ll`.
#[inline]
pub(crate) fn integer(arg: &[u8]) -> Outcome<i64> {
    protocol::parse_i64(arg).ok_or(CommandError::NotInteger)
}

/// Parses a number of at least `least`; any failure gives `error`.
pub(crate) fn at_least(least: usize, arg: &[u8], error: &'static str) -> Outcome<usize> {
    let number = protocol::parse_i64(arg).and_then(|number| usize::try_from(number).ok());
    number.filter(|number| *number >= least).ok_or(CommandError::Other(error))
}
