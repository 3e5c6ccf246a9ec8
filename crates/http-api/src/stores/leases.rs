//! `/api/stores/{name}/leases/{key}`: CACHE.GET, CACHE.FILL and CACHE.RELEASE.

use super::entry::{Entry, SECONDS, Write};
use super::{Exchange, Replies, Words, unexpected};
use crate::failure::Failure;
use crate::field::{Field, Kind};
use crate::route::{Answer, Call};
use hyper::StatusCode;

const LEASE_MS_MAX: i64 = 3_600_000;
/// Proxies commonly give up on a request after a minute.
const WAIT_MS_MAX: i64 = 60_000;

const LEASE: Field = Field::optional(
    "lease_ms",
    Kind::Integer(0, LEASE_MS_MAX),
    "How long a token holds; 10000 by default, 0 takes none.",
);
const WAIT: Field =
    Field::optional("wait_ms", Kind::Integer(0, WAIT_MS_MAX), "How long to wait for another client's fill.");
const EARLY: Field =
    Field::optional("early", SECONDS, "Seconds before expiry from which one client gets a token.");
pub(crate) const ACQUIRE: &[Field] = &[LEASE, WAIT, EARLY];
pub(crate) const TOKEN: Field =
    Field::required("token", Kind::Bytes(1, usize::MAX), "The token of the lease.");

struct Found {
    state: String,
    entry: Option<Entry>,
    token: Option<String>,
}

pub(crate) async fn acquire(call: Call<'_>) -> Answer {
    let (mut exchange, key) = Exchange::on_key(call).await?;
    let [lease, wait, early] = [LEASE, WAIT, EARLY].map(|field| exchange.input.take(&field));
    let mut words: Words<'_> = vec![b"CACHE.GET", &key];
    for (option, value) in [(b"LEASE", &lease), (b"EARLY", &early)] {
        if let Some(value) = value {
            words.extend([&option[..], value]);
        }
    }
    let mut found = get_now(&mut exchange, words.clone()).await?;
    if let Some(wait) = wait.filter(|ms| found.state == "busy" && ms != b"0") {
        found = get_after_wait(&wait, &mut exchange, words).await?;
    }
    Ok(exchange.ok(|object| {
        let object = object.field("state", found.state).field("token", found.token);
        match found.entry {
            Some(entry) => entry.show(&key, object),
            None => object,
        }
    }))
}

/// CACHE.GET, with the content type and TTL of the same moment.
async fn get_now(exchange: &mut Exchange<'_>, words: Words<'_>) -> Result<Found, Failure> {
    let mut replies = exchange.atomically(&Entry::commands(words)).await?;
    let mut reply = replies.array()?;
    let state = reply.text()?.ok_or_else(unexpected)?;
    Ok(Found { state, entry: Entry::read(reply.bytes()?, &mut replies)?, token: reply.text()? })
}

/// Waits for a fill. A transaction cannot wait, so a value that comes is read again with its content type.
async fn get_after_wait(
    wait_ms: &[u8],
    exchange: &mut Exchange<'_>,
    words: Words<'_>,
) -> Result<Found, Failure> {
    let mut reply = Replies::of(exchange.run(&[&words[..], &[b"WAIT", wait_ms]].concat()).await?)?;
    let state = reply.text()?.ok_or_else(unexpected)?;
    match (reply.bytes()?.is_some(), reply.text()?) {
        (false, token) => Ok(Found { state, entry: None, token }),
        (true, None) => get_now(exchange, words).await,
        (true, token) => {
            let found = get_now(exchange, vec![words[0], words[1], b"LEASE", b"0"]).await?;
            let state = if found.entry.is_some() { found.state } else { "miss".to_owned() };
            Ok(Found { state, entry: found.entry, token })
        }
    }
}

pub(crate) async fn fill(call: Call<'_>) -> Answer {
    let (mut exchange, key) = Exchange::on_key(call).await?;
    let token = exchange.input.require(&TOKEN);
    let write = Write::from_fields(&mut exchange.input)?;
    let commands = exchange.with_ttl(write.command(vec![b"CACHE.FILL", &key, &token]));
    let mut replies = exchange.atomically(&commands).await?;
    if replies.integer()? == 0 {
        let message = "the token is void: it is used up or too old, or the key was written or invalidated";
        return Err(Failure::new(StatusCode::CONFLICT, message));
    }
    let entry = write.written(replies.ttl()?);
    Ok(entry.label(exchange.ok(|object| entry.acknowledge(&key, object))))
}

pub(crate) async fn release(call: Call<'_>) -> Answer {
    let (mut exchange, key) = Exchange::on_key(call).await?;
    let token = exchange.input.require(&TOKEN);
    let released =
        exchange.run(&[b"CACHE.RELEASE", &key, &token]).await?.as_integer().ok_or_else(unexpected)?;
    Ok(exchange.ok(|object| object.field("released", released > 0)))
}
