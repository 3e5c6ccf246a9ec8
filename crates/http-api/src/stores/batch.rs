//! `POST /api/stores/{name}/batch`: reads and writes of several keys, in one transaction.

use super::counters::{self, Increment};
use super::entry::{CONTENT_TYPE, ENCODING, Entry, STALE, TAGS, TTL, VALUE, Write};
use super::{Exchange, Replies, Words, classified, failed, key_not_found};
use crate::failure::Failure;
use crate::field::{Field, Kind};
use crate::input::Input;
use crate::json::Object;
use crate::route::{Answer, Call};
use hyper::StatusCode;

/// Most operations of a batch.
const OPERATIONS_MAX: usize = 1_000;

const KEY: Field = Field::required("key", Kind::Bytes(1, usize::MAX), "The key.");
const OPERATION: Kind = Kind::OneOf(&[
    ("get", &[KEY]),
    ("set", &[KEY, VALUE, ENCODING, CONTENT_TYPE, TTL, STALE, TAGS]),
    ("increment", &[KEY, counters::BY, counters::TTL]),
    ("delete", &[KEY]),
]);
pub(crate) const FIELDS: &[Field] =
    &[Field::required("operations", Kind::List(&OPERATION, 0, OPERATIONS_MAX), "They run in this order.")];

enum Action {
    Get,
    Set(Write),
    Increment(Increment),
    Delete,
}

struct Step {
    key: Vec<u8>,
    action: Action,
    warning: Option<String>,
}

impl Step {
    fn new(op: &str, mut input: Input) -> Result<Step, Failure> {
        let action = match op {
            "get" => Action::Get,
            "set" => Action::Set(Write::from_fields(&mut input)?),
            "increment" => Action::Increment(Increment::from_fields(&mut input)),
            "delete" => Action::Delete,
            _ => unreachable!("the input was checked against OPERATION"),
        };
        Ok(Step { key: input.require(&KEY), action, warning: input.warning })
    }

    fn commands(&self, exchange: &Exchange<'_>) -> Vec<Words<'_>> {
        match &self.action {
            Action::Get => Entry::commands(vec![b"GET", &self.key]),
            Action::Set(write) => exchange.with_ttl(write.command(vec![b"SET", &self.key])),
            Action::Increment(increment) => exchange.with_ttl(increment.command(&self.key)),
            Action::Delete => vec![vec![b"DEL", &self.key]],
        }
    }

    fn result(self, mut replies: Replies) -> Result<Object, Failure> {
        let object = outcome(StatusCode::OK).optional("warning", self.warning);
        Ok(match self.action {
            Action::Get => Entry::read(replies.bytes()?, &mut replies)?
                .ok_or_else(key_not_found)?
                .show(&self.key, object),
            Action::Set(write) => {
                replies.value()?;
                write.written(replies.ttl()?).acknowledge(&self.key, object)
            }
            Action::Increment(increment) => increment.read(&mut replies)?.show(&self.key, object),
            Action::Delete => object.field("existed", replies.integer()? > 0),
        })
    }
}

fn outcome(status: StatusCode) -> Object {
    Object::new().field("success", status.is_success()).field("status", status.as_u16())
}

pub(crate) async fn run(call: Call<'_>) -> Answer {
    let mut exchange = Exchange::in_store(call).await?;
    let mut steps = Vec::new();
    for (at, (op, input)) in exchange.input.objects.drain(..).enumerate() {
        let located =
            |failure: Failure| Failure::bad_request(format!("operations[{at}]: {}", failure.message));
        steps.push(Step::new(op, input).map_err(located)?);
    }
    let commands: Vec<_> = steps.iter().map(|step| step.commands(&exchange)).collect();
    let counts: Vec<_> = commands.iter().map(Vec::len).collect();
    let mut replies = exchange.session.transaction(&commands.concat()).await.map_err(classified)?;
    let results = steps.into_iter().zip(counts).map(move |(step, count)| {
        let own: Vec<_> = replies.by_ref().take(count).collect();
        step.result(Replies(own.into_iter()))
            .unwrap_or_else(|failure| failed(outcome(failure.status), &failure))
    });
    Ok(exchange.list("results", results))
}
