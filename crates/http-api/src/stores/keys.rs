//! Keys of any type: listing them, their TTL and tags, and removing them by tag or prefix.

use super::entry::{self, STALE, TAG_LIST};
use super::{Exchange, Replies, Words, unexpected};
use crate::failure::Failure;
use crate::field::{Field, Form, Kind};
use crate::json;
use crate::route::{Answer, Call};
use crate::session::CONFLICT;
use commands::attributes::TAGS_MAX;
use protocol::Value;

const COUNT_DEFAULT: usize = 100;
const COUNT_MAX: i64 = 1_000;
/// Most calls of SCAN for one page. Where few keys match, they spare the client many empty pages.
const ROUNDS_MAX: usize = 32;
const CURSOR_LEN_MAX: usize = 20;
const CURSOR_FORM: Form = Form {
    pattern: "^[0-9]{1,20}$",
    expected: "the cursor of an earlier answer",
    parse: |text| {
        let is_number = text.bytes().all(|byte| byte.is_ascii_digit());
        (is_number && (1..=CURSOR_LEN_MAX).contains(&text.len())).then(|| text.to_owned())
    },
};

const PREFIX: Field =
    Field::optional("prefix", Kind::Bytes(0, usize::MAX), "Only keys that begin with this text.");
const TAG: Field = Field::optional("tag", entry::TAG, "Only keys with this tag.");
const CURSOR: Field = Field::optional("cursor", Kind::Text(CURSOR_FORM), "The cursor of the previous page.");
const COUNT: Field =
    Field::optional("count", Kind::Integer(1, COUNT_MAX), "About how many keys; 100 by default.");
pub(crate) const LIST: &[Field] = &[PREFIX, TAG, CURSOR, COUNT];

pub(crate) const TTL: Field =
    Field::optional("ttl", Kind::Ttl, "Seconds to live from now; 0 removes the TTL.");
const ADD: Field = Field::optional("add_tags", TAG_LIST, "Tags to add.");
const REMOVE: Field = Field::optional("remove_tags", TAG_LIST, "Tags to remove, before any are added.");
pub(crate) const UPDATE: &[Field] = &[TTL, ADD, REMOVE];

const TAGS: Field = Field::required("tags", Kind::List(&entry::TAG, 1, TAGS_MAX), "The tags.");
pub(crate) const INVALIDATE: &[Field] = &[TAGS, STALE];

pub(crate) async fn list(call: Call<'_>) -> Answer {
    let mut exchange = Exchange::in_store(call).await?;
    let [prefix, tag, cursor, count] = [PREFIX, TAG, CURSOR, COUNT].map(|field| exchange.input.take(&field));
    let wanted = count.and_then(|count| protocol::parse_i64(&count)).map_or(COUNT_DEFAULT, |it| it as usize);
    let pattern = pattern_of(&prefix.unwrap_or_default());
    let count = wanted.to_string();
    let mut keys = Vec::new();
    let mut cursor = cursor.unwrap_or(b"0".to_vec());
    for _ in 0..ROUNDS_MAX {
        let mut words: Words<'_> = match &tag {
            Some(tag) => vec![b"TAG.KEYS", tag],
            None => vec![b"SCAN"],
        };
        words.extend([&cursor[..], b"MATCH", &pattern, b"COUNT", count.as_bytes()]);
        let mut reply = Replies::of(exchange.run(&words).await?)?;
        cursor = reply.bytes()?.ok_or_else(unexpected)?;
        // SCAN itself shows any user all names.
        keys.extend(
            reply.array()?.strings()?.into_iter().filter(|key| exchange.session.permits(&[b"GET", key])),
        );
        if cursor == b"0" || keys.len() >= wanted {
            break;
        }
    }
    let cursor = (cursor != b"0").then(|| String::from_utf8_lossy(&cursor));
    Ok(exchange
        .ok(|object| object.list("keys", keys, |out, key| json::bytes(out, &key)).field("cursor", cursor)))
}

/// The glob pattern of the keys that begin with exactly these bytes.
fn pattern_of(prefix: &[u8]) -> Vec<u8> {
    let escaped = |&byte| br"*?[]\".contains(&byte).then_some(b'\\').into_iter().chain([byte]);
    prefix.iter().flat_map(escaped).chain(*b"*").collect()
}

/// Describes a key, after the changes that the request has.
pub(crate) async fn describe(call: Call<'_>) -> Answer {
    let (mut exchange, key) = Exchange::on_key(call).await?;
    let [removed, added] = [REMOVE, ADD].map(|field| exchange.input.take_all(&field));
    let ttl_ms = exchange.input.ttl_ms.map(|ms| ms.to_string());
    let mut commands: Vec<Words<'_>> = Vec::new();
    for (name, tags) in [(&b"TAG.REMOVE"[..], &removed), (b"TAG.ADD", &added)] {
        if !tags.is_empty() {
            commands.push([name, &key].into_iter().chain(tags.iter().map(Vec::as_slice)).collect());
        }
    }
    match &ttl_ms {
        Some(ms) => commands.push(vec![b"PEXPIRE", &key, ms.as_bytes()]),
        None if exchange.input.has_ttl => commands.push(vec![b"PERSIST", &key]),
        None => {}
    }
    let changes = commands.len();
    commands.extend(["TYPE", "TAG.LIST"].map(|name| vec![name.as_bytes(), &key]));
    commands.push(vec![b"OBJECT", b"PTTL", &key]);
    let replies = match ttl_ms {
        Some(_) => if_it_exists(&mut exchange, &key, &commands).await?,
        None => Some(exchange.atomically(&commands).await?),
    };
    let Some(mut replies) = replies else { return Ok(exchange.not_found(&key)) };
    (0..changes).try_for_each(|_| replies.value().map(drop))?;
    let Some(kind) = replies.text()?.filter(|kind| kind != "none") else {
        return Ok(exchange.not_found(&key));
    };
    let tags = replies.array()?.strings()?;
    let ttl = replies.ttl()?;
    Ok(exchange.ok(|object| {
        object.nested("data", |data| {
            ttl.show(data.bytes("key", &key).field("type", kind))
                .list("tags", tags, |out, tag| json::bytes(out, &tag))
        })
    }))
}

/// Runs commands unless the key is missing. PEXPIRE removes a stale value, and a 404 must change nothing.
async fn if_it_exists(
    exchange: &mut Exchange<'_>,
    key: &[u8],
    commands: &[Words<'_>],
) -> Result<Option<Replies>, Failure> {
    exchange.run(&[b"WATCH", key]).await?;
    let mut is_watched = true;
    loop {
        if exchange.run(&[b"TYPE", key]).await? == Value::Simple(b"none".to_vec()) {
            return Ok(None);
        }
        match exchange.atomically(commands).await {
            // The second try has no WATCH, or the TTL of a busy counter could never be changed.
            Err(failure) if failure.error == CONFLICT && is_watched => is_watched = false,
            other => return other.map(Some),
        }
    }
}

pub(crate) async fn invalidate(call: Call<'_>) -> Answer {
    let mut exchange = Exchange::in_store(call).await?;
    let tags = exchange.input.take_all(&TAGS);
    let stale = exchange.input.take(&STALE);
    let mut words: Words<'_> = vec![b"TAG.INVALIDATE"];
    words.extend(tags.iter().map(Vec::as_slice));
    // Always, so that no tag is taken for the option.
    words.extend([&b"STALE"[..], stale.as_deref().unwrap_or(b"0")]);
    exchange.run(&words).await?;
    Ok(exchange.ok(|object| object))
}

pub(crate) async fn delete_prefix(call: Call<'_>) -> Answer {
    if call.parts[1].is_empty() {
        return Err(Failure::bad_request("the prefix is empty"));
    }
    let (mut exchange, prefix) = Exchange::on_key(call).await?;
    exchange.run(&[b"DELPREFIX", &prefix]).await?;
    Ok(exchange.ok(|object| object))
}
