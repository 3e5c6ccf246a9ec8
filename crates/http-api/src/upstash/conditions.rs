//! Transactions that run only while reads give expected replies. Upstash has no such thing.
//!
//! A client cannot WATCH, since its connection ends with the request. So it sends what it has read along with
//! the transaction, and the request reads that again under WATCH. Unlike a script, this needs no further ACL
//! permission.

use super::request::Kind;
use crate::failure::Failure;
use crate::session::{self, Session};
use commands::{Args, Flags};
use hyper::{HeaderMap, StatusCode};
use node::Argv;
use protocol::Value;

/// Says how many of the first commands are conditions.
const HEADER: &str = "HyperCache-Conditions";
const CONDITIONS_MAX: usize = 16;

/// Reads, each with the expected reply as its last word.
pub(super) struct Conditions(Vec<Argv>);

impl Conditions {
    /// Takes them from the front of a request's commands, if it has the header.
    pub(super) fn take(
        headers: &HeaderMap,
        kind: Kind,
        commands: &mut Vec<Argv>,
    ) -> Result<Option<Conditions>, Failure> {
        let Some(given) = headers.get(HEADER) else { return Ok(None) };
        if kind != Kind::Transaction {
            return Err(Failure::bad_request(format!("only /multi-exec takes the header {HEADER}")));
        }
        match given.to_str().ok().and_then(|text| text.parse().ok()) {
            Some(count @ 1..=CONDITIONS_MAX) if count < commands.len() => {
                Ok(Some(Conditions(commands.drain(..count).collect())))
            }
            _ => Err(Failure::bad_request(format!(
                "the header {HEADER} must be from 1 to {CONDITIONS_MAX}, and less than the number of commands"
            ))),
        }
    }

    /// Watches their keys, and fails unless all hold.
    pub(super) async fn watch(&self, session: &mut Session) -> Result<(), Failure> {
        for (nth, condition) in (1..).zip(&self.0) {
            let mut read: Vec<&[u8]> = condition.iter().collect();
            let expected = read.pop().unwrap_or_default();
            let malformed = |why: &str| Failure::bad_request(format!("condition {nth}: {why}"));
            if read.is_empty() {
                return Err(malformed("it needs a command and the expected reply"));
            }
            let command = session.find(&read).map_err(|error| malformed(&error))?;
            let mut watch: Vec<&[u8]> = vec![b"WATCH"];
            watch.extend(command.keys_with_flags(Args::new(&read)).map(|(index, _)| read[index]));
            if watch.len() == 1 || !command.flags.has(Flags::READONLY) || command.flags.has(Flags::BLOCKING) {
                return Err(malformed("its command must only read keys, and not block"));
            }
            session::checked(session.call(&watch).await?)?;
            session.queue(command, &read);
            let holds = match session::parse(&session.reply().await?)? {
                Value::Bulk(text) | Value::Simple(text) => text == expected,
                Value::Integer(number) => number.to_string().as_bytes() == expected,
                Value::Null | Value::NullArray => false,
                Value::Error(error) => return Err(malformed(&String::from_utf8_lossy(&error))),
                _ => return Err(malformed("its reply must be a string or a number")),
            };
            if !holds {
                let message = format!("condition {nth} does not hold, and nothing was executed");
                return Err(Failure::new(StatusCode::PRECONDITION_FAILED, message));
            }
        }
        Ok(())
    }
}
