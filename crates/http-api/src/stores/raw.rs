//! `/api/stores/{name}/raw/{key}`: one value as the body itself, with its content type.

use super::entry::{BINARY, Entry, MEDIA_TYPE, STALE, TAG_LIST, TTL, Write};
use super::{Exchange, entries};
use crate::failure::Failure;
use crate::field::Field;
use crate::respond::{self, Body};
use crate::route::{Answer, Call};
use hyper::Response;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use std::mem::take;

const TAG: Field = Field::optional("tag", TAG_LIST, "A tag of the key; repeat it for more.");
pub(crate) const QUERY: &[Field] = &[TTL, STALE, TAG];

/// Any user can store a page, and the console has the same origin. So a value that a browser opens gets an
/// origin of its own and no scripts, and foreign pages cannot embed it as a script or an image.
const CONFINEMENT: [(&str, &str); 3] = [
    ("content-security-policy", "sandbox; default-src 'none'; frame-ancestors 'none'"),
    ("x-content-type-options", "nosniff"),
    ("cross-origin-resource-policy", "same-origin"),
];

pub(crate) async fn get(call: Call<'_>) -> Answer {
    entries::read(call, show).await
}

fn show(exchange: Exchange<'_>, _key: &[u8], entry: &mut Entry) -> Response<Body> {
    let mut response = respond::fresh(BINARY, take(&mut entry.value));
    response.body_mut().hold(exchange.session.into_room());
    let headers = response.headers_mut();
    // A Redis client may have stored a type that no header can carry.
    if let Some(Ok(content_type)) = entry.content_type.as_deref().map(HeaderValue::from_bytes) {
        headers.insert(CONTENT_TYPE, content_type);
    }
    for (name, value) in CONFINEMENT {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

pub(crate) async fn put(call: Call<'_>) -> Answer {
    let content_type = call.request.headers().get(CONTENT_TYPE).map_or(Ok(BINARY), HeaderValue::to_str);
    let refused = || Failure::bad_request(format!("Content-Type must be {}", MEDIA_TYPE.expected));
    let content_type = content_type.ok().and_then(MEDIA_TYPE.parse).ok_or_else(refused)?;
    let (mut exchange, key) = Exchange::on_key(call).await?;
    let tags = exchange.input.take_all(&TAG);
    let write = Write::new(take(&mut exchange.raw), Some(content_type.into()), tags, &mut exchange.input);
    let entry = entries::set(&mut exchange, &key, write).await?;
    Ok(entry.label(exchange.ok(|object| entry.acknowledge(&key, object))))
}
