//! Specialised handlers for GET, MGET, plain SET and PING, which run without a context.
//!
//! These are nearly all of a cache's traffic. What other handlers find out through their context (the
//! partition, the key's location, how to log a change) is known here, so a pipeline of them pays only for the
//! store and the reply. They behave exactly like the ordinary handlers and share their parts.

use crate::table::{ReadFn, SessionFn, WriteFn};
use crate::{Access, Command, Run, connection, string};
use effect::Effect;
use protocol::Reply;
use stdx::Wall;
use store::{Locator, Partition, Wanted};

/// How a command may be run without a context.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FastOp {
    /// It needs a context.
    No,
    /// By [`get`].
    Get,
    /// By [`set`].
    Set,
    /// By [`get_many`]: every argument after the name is a key.
    GetMany,
    /// A PING that is answered with PONG, unless the session is a special one.
    Ping,
}

/// What the commands of one client have in common.
#[derive(Clone, Copy, Debug)]
pub struct Client {
    /// The database that it has selected.
    pub db: u8,
    /// Whether looking at a key counts as an access.
    pub touch: bool,
    /// The time of its commands.
    pub now: Wall,
}

impl Command {
    /// The specialised handler for this command with this argument count.
    pub fn fast_op(&self, argc: usize) -> FastOp {
        match self.run {
            // If the function address is not recognised, the command runs with a context, merely slower.
            Run::Read(run) if std::ptr::fn_addr_eq(run, string::get::get as ReadFn) && argc == 2 => {
                FastOp::Get
            }
            Run::Write(run) if std::ptr::fn_addr_eq(run, string::set::set as WriteFn) && argc == 3 => {
                FastOp::Set
            }
            Run::Fanout { local: Run::Read(run), .. }
                if std::ptr::fn_addr_eq(*run, string::many::mget as ReadFn) =>
            {
                FastOp::GetMany
            }
            Run::Session(run) if std::ptr::fn_addr_eq(run, connection::ping as SessionFn) && argc == 1 => {
                FastOp::Ping
            }
            _ => FastOp::No,
        }
    }
}

/// GET; true if the key was there.
#[inline(always)]
pub fn get(store: &Partition, client: Client, key: &[u8], at: Locator, reply: &mut Reply<'_>) -> bool {
    let Client { db, touch, now } = client;
    let entry = if touch { store.get(db, key, at, now) } else { store.peek(db, key, at, now) };
    let found = entry.is_some();
    match entry.and_then(|entry| entry.plain()) {
        Some(bytes) => reply.bulk(bytes),
        None => string::get::reply_entry(reply, entry),
    }
    found
}

/// The values in the reply of MGET; how many of the keys were there.
#[inline(always)]
pub fn get_many<'p>(keys: impl Iterator<Item = Wanted<'p>>, client: Client, reply: &mut Reply<'_>) -> u64 {
    let mut found = 0;
    store::get_many(keys, (client.db, client.touch, client.now), |entry| {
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
    (key, value): (&[u8], &[u8]),
    at: Locator,
    reply: &mut Reply<'_>,
) {
    let effect = Effect::SetString { db: client.db, key, value, expire_at: None };
    access.emit(&effect, at, client.now);
    reply.ok();
}
