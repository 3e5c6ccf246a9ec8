//! The coordinator's copies of keys that a run writes and then reads. Operations on them are predicted by their own
//! handlers, so a chain of reads and writes on one key takes no further run for each link.

use super::predictor::{ByHash, Parsed};
use super::{Outgoing, Purpose};
use crate::base::Argv;
use crate::transaction::message::Action;
use crate::transaction::{Operation, Scratch};
use commands::cross_shard::{self, Fetched};
use commands::table::Group;
use commands::{Properties, Run};
use protocol::Reply;
use std::sync::Arc;
use stdx::Wall;

/// The most memory of a value that is copied. Each guess that a copy would have replaced allows more, up to a limit.
const VALUE_BYTES_AT_FIRST: u64 = 16 * 1024;
const VALUE_BYTES_PER_GUESS: u64 = 1024;
const VALUE_BYTES_MAX: u64 = 1024 * 1024;
/// Most keys that are copied, and most memory of all copies.
const KEYS_MAX: usize = 16 * 1024;
const BYTES_MAX: u64 = 8 * 1024 * 1024;

/// A key whose copy would help.
struct Wanted {
    key: Box<[u8]>,
    hash: u64,
    participant: usize,
    /// The operation that fetches it.
    fetch: Operation,
    guesses: u64,
    /// As it was before the transaction.
    value: Option<Fetched>,
    /// The scratch partition has it with all writes of the present run.
    is_current: bool,
}

/// Those of one attempt.
pub(super) struct Copies {
    seed: u64,
    wall: Wall,
    wanted: Vec<Wanted>,
    by_hash: ByHash<usize>,
    fetched_bytes: u64,
    /// With the time at which none of its keys had expired.
    scratch: Option<(Box<Scratch>, Wall)>,
    empty: Option<Box<Scratch>>,
}

impl Copies {
    pub(super) fn new(seed: u64, wall: Wall) -> Copies {
        Copies {
            seed,
            wall,
            wanted: Vec::new(),
            by_hash: ByHash::default(),
            fetched_bytes: 0,
            scratch: None,
            empty: None,
        }
    }

    /// Asks for the keys of an operation.
    pub(super) fn want(&mut self, parsed: &Parsed<'_>, participant: usize) {
        let Some(_) = handler(parsed) else { return };
        for &(key, hash) in &parsed.keys {
            if let Some(at) = self.by_hash.get(&hash) {
                self.wanted[*at].guesses += 1;
            } else if self.wanted.len() < KEYS_MAX {
                let fetch = Operation {
                    action: Action::Fetch,
                    touch: false,
                    is_uncounted: true,
                    member: 0,
                    ..parsed.operation
                };
                self.by_hash.insert(hash, self.wanted.len());
                let (guesses, value, is_current) = (0, None, false);
                self.wanted.push(Wanted {
                    key: key.into(),
                    hash,
                    participant,
                    fetch,
                    guesses,
                    value,
                    is_current,
                });
            }
        }
    }

    /// Hands out the fetches of the missing copies whose keys are unchanged at their primaries.
    pub(super) fn fetch(
        &self,
        is_unchanged: impl Fn(usize, u64) -> bool,
        out: &mut impl FnMut(Outgoing<'_>),
    ) {
        let mut room = BYTES_MAX.saturating_sub(self.fetched_bytes);
        for (number, wanted) in self.wanted.iter().enumerate() {
            let allowed =
                (VALUE_BYTES_AT_FIRST + VALUE_BYTES_PER_GUESS * wanted.guesses).min(VALUE_BYTES_MAX);
            let bytes_max = match wanted.value {
                None => allowed,
                Some(Fetched::Large(bytes)) if bytes <= allowed => bytes,
                _ => continue,
            };
            if bytes_max <= room && is_unchanged(wanted.participant, wanted.hash) {
                room -= bytes_max;
                let mut encoded = Argv::default();
                wanted.fetch.encode(&[b"FETCH", &wanted.key, &bytes_max.to_le_bytes()], &mut encoded);
                let (participant, member) = (wanted.participant, wanted.fetch.member);
                // It belongs to no command, so no timer has this index.
                let (purpose, timer) = (Purpose::Copy(number), usize::MAX);
                out(Outgoing { participant, encoded: &encoded.bytes, purpose, timer, member });
            }
        }
    }

    pub(super) fn take(&mut self, number: usize, result: &[u8]) {
        self.fetched_bytes += result.len() as u64;
        self.wanted[number].value = cross_shard::fetched(result);
    }

    /// A run begins: all copies are as they were fetched.
    pub(super) fn restore(&mut self) {
        let mut effects = Vec::new();
        for wanted in &mut self.wanted {
            wanted.is_current = matches!(wanted.value, Some(Fetched::Value(_)));
            if let Some(Fetched::Value(value)) = &wanted.value {
                effects.extend_from_slice(value);
            }
        }
        let is_needed = self.wanted.iter().any(|it| it.is_current);
        let scratch = is_needed.then(|| Scratch::single(&effects, self.seed, self.wall)).flatten();
        self.scratch = scratch.map(|scratch| {
            let now = scratch.time_before_expiry(self.wall);
            (Box::new(scratch), now)
        });
    }

    /// Runs an operation if all its keys have copies. A write that cannot run outdates them.
    pub(super) fn run(&mut self, parsed: &Parsed<'_>, participant: usize) -> Option<Arc<[u8]>> {
        if self.wanted.is_empty() {
            return None;
        }
        let is_current = |(_, hash): &(&[u8], u64)| {
            let wanted = self.by_hash.get(hash).map(|at| &self.wanted[*at]);
            wanted.is_some_and(|it| it.is_current && it.fetch.db == parsed.operation.db)
        };
        if let (Some((scratch, now)), Some(run)) = (&mut self.scratch, handler(parsed))
            && parsed.keys.iter().all(is_current)
        {
            let result = run_on(scratch, run, parsed, *now);
            if scratch.store.memory_bytes() > BYTES_MAX {
                self.lose_all();
            }
            return Some(result);
        }
        if parsed.writes && parsed.keys.iter().any(|(_, hash)| self.by_hash.contains_key(hash)) {
            if parsed.keys.len() > 1 {
                self.want(parsed, participant);
            }
            for at in parsed.keys.iter().filter_map(|(_, hash)| self.by_hash.get(hash)) {
                self.wanted[*at].is_current = false;
            }
        }
        None
    }

    /// What a read answers if none of its keys exists.
    pub(super) fn run_without_keys(&mut self, parsed: &Parsed<'_>) -> Option<Arc<[u8]>> {
        let run = handler(parsed).filter(|_| !parsed.writes)?;
        let empty = match &mut self.empty {
            Some(empty) => empty,
            none => none.insert(Box::new(Scratch::single(&[], self.seed, self.wall)?)),
        };
        Some(run_on(empty, run, parsed, self.wall))
    }

    /// No copy is current for the rest of the run.
    pub(super) fn lose_all(&mut self) {
        self.scratch = None;
    }

    pub(super) fn forget(&mut self) {
        (self.wanted, self.by_hash, self.scratch) = Default::default();
    }
}

/// `None` if copies do not tell the result, or a few bytes of arguments could make them huge.
fn handler(parsed: &Parsed<'_>) -> Option<Run> {
    let command = parsed.command;
    let may_be_huge = command.has(Properties::SIZED_BY_ARGUMENT)
        || parsed.writes && matches!(command.group, Group::Bloom | Group::Cuckoo)
        || parsed.args.as_slice().iter().any(|it| it.len() as u64 > VALUE_BYTES_MAX);
    match (parsed.operation.action, command.run) {
        _ if may_be_huge || parsed.keys.is_empty() || parsed.is_random() || parsed.reads_any_key() => None,
        (Action::Fetch, _) => Some(Run::Read(cross_shard::fetch)),
        (Action::Apply, _) => Some(Run::Write(cross_shard::apply)),
        (
            Action::Run | Action::Try,
            run @ (Run::Read(_) | Run::Write(_) | Run::Fanout { .. } | Run::Blocking(_)),
        ) => Some(run),
        _ => None,
    }
}

fn run_on(scratch: &mut Scratch, run: Run, parsed: &Parsed<'_>, now: Wall) -> Arc<[u8]> {
    let Operation { db, version, .. } = parsed.operation;
    let mut result = Vec::new();
    scratch.run(run, parsed.args, db, now, &mut Reply::new(&mut result, version));
    scratch.forget_effects();
    result.into()
}
