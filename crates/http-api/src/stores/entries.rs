//! `/api/stores/{name}/cache/{key}`: one value, in a JSON envelope.

use super::Exchange;
use super::conditions::{self, Conditions};
use super::entry::{CONTENT_TYPE, ENCODING, Entry, STALE, TAGS, TTL, VALUE, Write};
use crate::failure::Failure;
use crate::field::Field;
use crate::respond::{self, Body};
use crate::route::{Answer, Call};
use hyper::{Response, StatusCode};

pub(crate) const FIELDS: &[Field] = &[VALUE, ENCODING, CONTENT_TYPE, TTL, STALE, TAGS];

pub(crate) async fn get(call: Call<'_>) -> Answer {
    read(call, |exchange, key, entry| exchange.ok(|object| entry.show(key, object))).await
}

/// Answers a read with 404, 412, 304 or what `show` makes of the value.
pub(super) async fn read(
    call: Call<'_>,
    show: fn(Exchange<'_>, &[u8], &mut Entry) -> Response<Body>,
) -> Answer {
    let (mut exchange, key) = Exchange::on_key(call).await?;
    let conditions = Conditions::of(exchange.headers)?;
    let mut replies = exchange.atomically(&Entry::commands(vec![b"GET", &key])).await?;
    let Some(mut entry) = Entry::read(replies.bytes()?, &mut replies)? else {
        return Ok(exchange.not_found(&key));
    };
    let response = match conditions.is_unmodified(Some(&entry.etag))? {
        true => respond::empty(StatusCode::NOT_MODIFIED),
        false => show(exchange, &key, &mut entry),
    };
    Ok(entry.label(response))
}

pub(crate) async fn put(call: Call<'_>) -> Answer {
    let (mut exchange, key) = Exchange::on_key(call).await?;
    let write = Write::from_fields(&mut exchange.input)?;
    let entry = set(&mut exchange, &key, write).await?;
    Ok(entry.label(exchange.ok(|object| entry.show(&key, object.field("message", "Key set successfully")))))
}

/// Writes a value under the conditions of the request.
pub(super) async fn set(exchange: &mut Exchange<'_>, key: &[u8], write: Write) -> Result<Entry, Failure> {
    let conditions = Conditions::of(exchange.headers)?;
    let mut commands = exchange.with_ttl(write.command(vec![b"SET", key]));
    let mut replies = match conditions.as_option() {
        Some(option) => {
            commands[0].push(option);
            exchange.atomically(&commands).await?
        }
        None => conditions.guard(exchange, key, &commands).await?,
    };
    replies.bytes()?.ok_or_else(conditions::unmet)?;
    Ok(write.written(replies.ttl()?))
}

pub(crate) async fn delete(call: Call<'_>) -> Answer {
    let (mut exchange, key) = Exchange::on_key(call).await?;
    let conditions = Conditions::of(exchange.headers)?;
    let commands = [vec![&b"DEL"[..], &key]];
    let must_exist = matches!(conditions.as_option(), Some(b"XX"));
    let mut replies = match must_exist {
        true => exchange.atomically(&commands).await?,
        false => conditions.guard(&mut exchange, &key, &commands).await?,
    };
    let existed = replies.integer()? > 0;
    if must_exist && !existed {
        return Err(conditions::unmet());
    }
    Ok(exchange.ok(|object| object.field("existed", existed).bytes("key", &key)))
}
