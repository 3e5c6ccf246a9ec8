//! `POST /api/stores/{name}/counters/{key}`: adds to an integer.

use super::entry::Remaining;
use super::{Exchange, Replies, Words};
use crate::failure::Failure;
use crate::field::{Field, Kind};
use crate::input::Input;
use crate::json::Object;
use crate::route::{Answer, Call};
use hyper::StatusCode;

/// The largest integer that JavaScript holds exactly.
const STEP_MAX: i64 = (1 << 53) - 1;

pub(crate) const BY: Field =
    Field::optional("by", Kind::Integer(-STEP_MAX, STEP_MAX), "What to add; 1 by default.");
pub(crate) const TTL: Field =
    Field::optional("ttl", Kind::Ttl, "Seconds to live, if the counter has no TTL yet.");

/// An increment to be made.
pub(super) struct Increment {
    by: Vec<u8>,
    ttl_ms: Option<String>,
}

/// A counter after an increment.
pub(super) struct Counter(i64, Remaining);

impl Increment {
    pub(super) fn from_fields(input: &mut Input) -> Increment {
        Increment {
            by: input.take(&BY).unwrap_or(b"1".to_vec()),
            ttl_ms: input.ttl_ms.map(|ms| ms.to_string()),
        }
    }

    pub(super) fn command<'a>(&'a self, key: &'a [u8]) -> Words<'a> {
        let mut words = vec![b"INCREX", key, b"BYINT", &self.by];
        words.extend(self.ttl_ms.iter().flat_map(|ms| [b"PX", ms.as_bytes(), b"ENX"]));
        words
    }

    pub(super) fn read(&self, replies: &mut Replies) -> Result<Counter, Failure> {
        let mut pair = replies.array()?;
        let value = pair.integer()?;
        let added = pair.integer()?;
        if added == 0 && self.by != b"0" {
            return Err(Failure::new(StatusCode::CONFLICT, "the counter would overflow 64 bits"));
        }
        Ok(Counter(value, replies.ttl()?))
    }
}

impl Counter {
    pub(super) fn show(&self, key: &[u8], object: Object) -> Object {
        object.nested("data", |data| self.1.show(data.bytes("key", key).field("value", self.0)))
    }
}

pub(crate) async fn increment(call: Call<'_>) -> Answer {
    let (mut exchange, key) = Exchange::on_key(call).await?;
    let increment = Increment::from_fields(&mut exchange.input);
    let commands = exchange.with_ttl(increment.command(&key));
    let counter = increment.read(&mut exchange.atomically(&commands).await?)?;
    Ok(exchange.ok(|object| counter.show(&key, object)))
}
