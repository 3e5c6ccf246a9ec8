//! Specialised handlers for GET, MGET, plain SET and PING, which run without a context.
//!
//! These are nearly all of a cache's traffic. What other handlers find out through their context (the
//! partition, the key's location, how to log a change) is known here, so a pipeline of them pays only for the
//! store and the reply. They behave exactly like the ordinary handlers and share their parts.

use crate::{Access, string};
use effect::Effect;
use protocol::Reply;
use std::sync::Arc;
use stdx::SharedPart;
use store::{EntryRef, Locator, Partition, Wanted};

/// What the commands of one client have in common.
pub type Client = store::Reader;

/// Lets the replies of a batch refer to one large value in place of a copy.
#[derive(Default)]
pub struct Sharing {
    /// The longest value that may be shared.
    pub bytes_max: usize,
    /// The one that is.
    pub part: Option<SharedPart>,
}

/// GET; true if the key was there.
#[inline(always)]
pub fn get(
    store: &Partition,
    client: Client,
    key: &[u8],
    at: Locator,
    reply: &mut Reply<'_>,
    sharing: &mut Sharing,
) -> bool {
    let entry = store.look_up(client, key, at);
    let found = entry.is_some();
    match entry.and_then(|entry| entry.plain()) {
        Some(bytes) => reply.bulk(bytes),
        None => share_or_copy(entry, reply, sharing),
    }
    found
}

#[inline(never)]
fn share_or_copy(entry: Option<EntryRef<'_>>, reply: &mut Reply<'_>, sharing: &mut Sharing) {
    match entry.and_then(|it| it.shared_string()).filter(|it| it.len() <= sharing.bytes_max) {
        Some(bytes) => {
            let part = SharedPart { at: reply.bulk_without_bytes(bytes.len()), bytes: Arc::clone(bytes) };
            *sharing = Sharing { bytes_max: 0, part: Some(part) };
        }
        None => string::get::reply_entry(reply, entry),
    }
}

/// The values in the reply of MGET; how many of the keys were there.
#[inline(always)]
pub fn get_many<'p>(keys: impl Iterator<Item = Wanted<'p>>, client: Client, reply: &mut Reply<'_>) -> u64 {
    let mut found = 0;
    store::get_many(keys, client, |entry| {
        found += u64::from(entry.is_some());
        match entry.and_then(|entry| entry.plain()) {
            Some(bytes) => reply.bulk(bytes),
            None => string::many::reply_one_of_many(reply, entry),
        }
    });
    found
}

/// SET of key and value with nothing else.
#[inline(always)]
pub fn set(
    access: &mut Access<'_>,
    client: Client,
    key: &[u8],
    value: &[u8],
    at: Locator,
    reply: &mut Reply<'_>,
) {
    let effect = Effect::SetString { db: client.db, key, value, expire_at: None };
    access.emit(&effect, at, client.now);
    reply.ok();
}
