//! A script's loop over SCAN. Each page needs the cursor of the one before, so later pages are read ahead in one
//! larger SCAN, under the locks that the first has taken.
//!
//! A cursor is a place in the order of partitions and hashes, which all nodes share. So the coordinator can cut the
//! larger reply into pages with cursors that any node accepts. A key that the script creates meanwhile may be left
//! out, as SCAN allows.

use crate::base::{Argv, IdHasher};
use crate::worker::env::Env;
use commands::generic::scan::{self, COUNT_MAX, CursorForm, ScanRequest};
use commands::table::KeyFlags;
use commands::{Args, Command, Flags, Run};
use protocol::{Reply, Value, Version};
use std::collections::{HashMap, VecDeque};
use std::hash::BuildHasherDefault;
use stdx::planted;

/// Each read ahead covers so many times the keys of the last.
const GROWTH: usize = 4;
/// After writes to so many keys, reading again is cheaper than remembering them.
const WRITTEN_MAX: usize = 8 * COUNT_MAX;

/// What becomes of a call of SCAN.
pub(super) enum Page {
    /// It runs as it is.
    Plain,
    /// It runs with these arguments.
    Larger(Argv),
    Known(Vec<u8>),
}

/// The iteration that a script has called last.
pub(crate) struct ScanPages {
    db: u8,
    /// The call that would continue it.
    next: ScanRequest,
    /// The COUNT of the last SCAN that has run.
    count: usize,
    /// The keys that were read ahead, with their places, in that order.
    keys: VecDeque<(u64, Vec<u8>)>,
    /// The place up to which they were read, and the distance of one page. Equal to the cursor if none were.
    end: u64,
    stride: u64,
    /// The keys that the script has written since, by hash: whether the last write has removed them.
    written: HashMap<u64, bool, BuildHasherDefault<IdHasher>>,
}

/// Decides on a call, and notes what it changes.
pub(super) fn begin_call(
    pages: &mut Option<Box<ScanPages>>,
    env: &Env,
    db: u8,
    command: &Command,
    args: Args<'_>,
    version: Version,
) -> Page {
    if !matches!(command.run, Run::Scan) {
        pages
            .as_mut()
            .filter(|_| command.flags.has(Flags::WRITE))
            .into_iter()
            .for_each(|it| it.note_write(env, db, command, args));
        return Page::Plain;
    }
    let request = scan::parse_scan(command, args, env.routing.layout(), db).ok();
    let request = request.filter(|it| it.form == CursorForm::Number && it.tag.is_none());
    match (pages.as_mut(), request) {
        (Some(known), Some(request)) if known.db == db && known.next == request && request.cursor != 0 => {
            known.take_page(env, version).map_or_else(|| Page::Larger(known.read_ahead(args)), Page::Known)
        }
        (_, request) => {
            *pages = request.map(|next| {
                let (count, keys, written) = (next.count, VecDeque::new(), HashMap::default());
                Box::new(ScanPages { db, end: 0, next, count, keys, stride: 0, written })
            });
            Page::Plain
        }
    }
}

impl ScanPages {
    fn place(&self) -> u64 {
        scan::place_of_cursor(self.next.cursor)
    }

    fn note_write(&mut self, env: &Env, db: u8, command: &Command, args: Args<'_>) {
        if self.keys.is_empty() || planted("scan-a-key-that-was-deleted") {
            return;
        }
        if command.run.is_everywhere() || self.written.len() >= WRITTEN_MAX {
            return self.drop_keys();
        }
        // A command on a part of its keys never fails.
        let removes = db == self.db && matches!(command.run, Run::Fanout { .. });
        for (at, flags) in command.keys_with_flags(args).filter(|(_, flags)| !flags.has(KeyFlags::RO)) {
            self.written.insert(env.node.hash(args.at(at)), removes && flags.has(KeyFlags::RM));
        }
    }

    fn drop_keys(&mut self) {
        self.keys.clear();
        (self.end, self.count) = (0, self.next.count);
    }

    fn read_ahead(&mut self, args: Args<'_>) -> Argv {
        self.count = (self.count * GROWTH).min(COUNT_MAX);
        Argv::copy_of(&[args.as_slice(), &[b"COUNT", self.count.to_string().as_bytes()]].concat())
    }

    /// Takes the reply of a SCAN that has run, and returns that for the script.
    pub(super) fn end_call(
        &mut self,
        env: &Env,
        reply: Vec<u8>,
        version: Version,
        is_larger: bool,
    ) -> Vec<u8> {
        let Ok(Some((Value::Array(parts), _))) = protocol::decode(&reply) else { return reply };
        let [cursor, Value::Array(keys)] = &parts[..] else { return reply };
        let cursor = cursor.as_bytes().and_then(|text| CursorForm::Number.read(text)).unwrap_or(0);
        if !is_larger {
            self.next.cursor = cursor;
            return reply;
        }
        let (layout, start) = (env.routing.layout(), self.place());
        let placed = keys
            .iter()
            .filter_map(Value::as_bytes)
            .map(|key| (scan::place_of_key(layout, self.db, key, env.node.hash(key)), key.to_vec()));
        let mut keys: Vec<_> = placed.filter(|(place, _)| *place >= start).collect();
        keys.sort_unstable();
        self.keys = keys.into();
        self.written.clear();
        self.end =
            if cursor == 0 { scan::last_place(layout, self.db) } else { scan::place_of_cursor(cursor) };
        self.stride = self.end.saturating_sub(start).div_ceil((self.count / self.next.count) as u64);
        self.take_page(env, version).unwrap_or(reply)
    }

    /// The reply with the next page, if that was read ahead and is still true.
    fn take_page(&mut self, env: &Env, version: Version) -> Option<Vec<u8>> {
        let (start, last) = (self.place(), scan::last_place(env.routing.layout(), self.db));
        if start >= self.end {
            return None;
        }
        // A page has about COUNT keys at most, and covers about as many as a primary would look at.
        let end = match self.keys.get(self.next.count) {
            Some((place, _)) => (start + self.stride).min(*place).max(start + 1),
            None if self.end == last => last,
            None => (start + self.stride).min(self.end),
        };
        let len = self.keys.partition_point(|(place, _)| *place < end);
        let is_removed = |key: &[u8]| self.written.get(&env.node.hash(key)).copied();
        if self.keys.iter().take(len).any(|(_, key)| is_removed(key) == Some(false)) {
            self.drop_keys();
            return None;
        }
        let keys: Vec<_> =
            self.keys.drain(..len).map(|(_, key)| key).filter(|key| is_removed(key).is_none()).collect();
        self.next.cursor = if end == last { 0 } else { scan::cursor_of_place(end) };
        let mut reply = Vec::new();
        CursorForm::Number.reply(self.next.cursor, &keys, &mut Reply::new(&mut reply, version));
        Some(reply)
    }
}
