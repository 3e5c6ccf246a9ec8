//! Any command on keys of several primaries: its own handler runs where all operands can be had cheaply.
//!
//! The first round locks the keys and fetches the small ones. If all are small, the command runs at the
//! coordinator; otherwise at the primary with the most large data, which gets copies of the rest. Changes to
//! copies are then applied to the keys. Operands and results above 1 MB go in parts: see [`large`].

mod large;
mod transfer;

use super::{Answer, Next, Plan};
use crate::transaction::message::Action;
use crate::transaction::operands::split_result;
use crate::transaction::round::Slot;
use crate::transaction::{Operation, Planner, Scratch};
use commands::Run;
use commands::cross_shard::{self, Fetched};
use commands::generic::sort;
use effect::{Effect, RecordBuilder};
use std::collections::{BTreeMap, BTreeSet};

/// Most memory of a value that is fetched before it is known where the command runs.
const SMALL_BYTES_MAX: u64 = 16 * 1024;
/// Most keys that follow from the content of others (SORT with BY or GET).
const DERIVED_KEYS_MAX: usize = 4 * 1024 * 1024;
/// Such a SORT takes about so many times the memory of its source.
const SORT_COPIES: u64 = 8;
/// Most keys of one operation that counts reads.
const COUNTED_KEYS_MAX: usize = 1_024;
const TOO_MANY_KEYS: &str = "ERR BY and GET of SORT name too many keys of other slots: at most 4194304";
const CORRUPT: &str = "ERR a node sent a value that is corrupt";

/// Such a command in progress.
#[derive(Default)]
pub(crate) struct Copies {
    operands: Vec<Operand>,
    /// The keys that follow from the first one's content have not been fetched yet.
    derives_keys: bool,
    /// Once they have been asked for: those whose fetch counts as a hit or miss.
    counted: Option<BTreeSet<Vec<u8>>>,
    /// The participant that runs it, once that is known, unless the coordinator does.
    host: Option<usize>,
    /// Its result there.
    ran: Option<Slot>,
    large: Option<Box<large::Large>>,
}

struct Operand {
    db: u8,
    key: Vec<u8>,
    participant: usize,
    /// Only whether it exists matters.
    is_overwritten: bool,
    value: Value,
}

enum Value {
    Asked(Slot),
    /// The effect that sets it; nothing if it does not exist.
    Copy(Vec<u8>),
    /// Its bytes of memory.
    Large(u64),
    /// The same, once it goes to the host in parts.
    Imported(u64),
}

pub(super) fn begin(planner: &mut Planner<'_>, derives_keys: bool) -> Next {
    let mut copies = Box::new(Copies { derives_keys, ..Copies::default() });
    for operand in cross_shard::operands(planner.command, planner.args, planner.operation.db) {
        let bytes_max = if derives_keys && !operand.is_overwritten {
            sorted_bytes_max(planner)
        } else {
            SMALL_BYTES_MAX.min(planner.shared.memory.usage.whole_bytes_max())
        };
        copies.add(planner, operand, bytes_max);
    }
    if copies.operands.is_empty() { copies.resume(planner) } else { Next::Wait(Plan::Copies(copies)) }
}

/// The most memory of a value that SORT fetches for BY or GET.
fn sorted_bytes_max(planner: &Planner<'_>) -> u64 {
    (planner.shared.memory.usage.room_up_to(planner.shared.memory.usage.excess_bytes_max()) / SORT_COPIES)
        .max(planner.shared.memory.usage.whole_bytes_max())
}

impl Copies {
    pub(super) fn resume(mut self: Box<Self>, planner: &mut Planner<'_>) -> Next {
        if let Some(slot) = self.ran {
            let result = planner.rounds.take(slot);
            let Some((reply, effects)) = split_result(&result) else { return planner.error(CORRUPT) };
            return Next::Done(Answer::Known(finish(planner, reply.to_vec(), effects)));
        }
        for operand in &mut self.operands {
            let Value::Asked(slot) = operand.value else { continue };
            operand.value = match cross_shard::fetched(&planner.rounds.take(slot)) {
                Some(Fetched::Value(effect)) => Value::Copy(effect),
                Some(Fetched::Large(bytes)) => Value::Large(bytes),
                None => return planner.error(CORRUPT),
            };
        }
        if std::mem::take(&mut self.derives_keys) {
            if let Err(text) = self.add_derived(planner) {
                return planner.error(text);
            }
            if self.operands.iter().any(|operand| matches!(operand.value, Value::Asked(_))) {
                return Next::Wait(Plan::Copies(self));
            }
        }
        let is_chosen = self.host.is_some();
        self.host = self.host.or_else(|| self.choose_host());
        if let Some(large) = self.large.take() {
            return large.resume(self, planner);
        }
        if !is_chosen && self.needs_parts(planner) {
            return large::begin(self, planner);
        }
        let Some(host) = self.host else { return self.run_here(planner) };
        let is_missing = |it: &Operand| it.participant != host && it.large_bytes().is_some();
        if self.operands.iter().any(is_missing) {
            for operand in self.operands.iter_mut().filter(|operand| is_missing(operand)) {
                operand.value =
                    fetch(planner, operand.participant, operand.db, &operand.key, u64::MAX, false);
            }
        } else {
            let copies = self.copies();
            let argv = [&[&copies[..]], planner.args.as_slice()].concat();
            self.ran = Some(planner.run(host, Action::RunWithCopies, &argv));
        }
        Next::Wait(Plan::Copies(self))
    }

    fn add(&mut self, planner: &mut Planner<'_>, operand: cross_shard::Operand<'_>, bytes_max: u64) {
        let cross_shard::Operand { db, key, is_overwritten, is_source } = operand;
        let participant = planner.participant_of(key);
        let value = fetch(planner, participant, db, key, bytes_max, is_source);
        self.operands.push(Operand { db, key: key.to_vec(), participant, is_overwritten, value });
    }

    fn add_derived(&mut self, planner: &mut Planner<'_>) -> Result<(), &'static str> {
        let db = planner.operation.db;
        let source = planner.args.at(1);
        if self.operands.iter().any(|it| it.large_bytes().is_some()) {
            return Err(commands::error::NO_ROOM);
        }
        let scratch =
            Scratch::single(&self.copies(), planner.shared.node.hash_seed(), planner.wall).ok_or(CORRUPT)?;
        let now = scratch.time_before_expiry(planner.wall);
        let entry = scratch.store.peek(db, source, scratch.store.hash(source), now);
        let mut derived = sort::derived_keys(planner.args, entry);
        if derived.len() > DERIVED_KEYS_MAX {
            return Err(TOO_MANY_KEYS);
        }
        // The destination may be among them, and then its value matters.
        self.operands.retain(|it| matches!(it.value, Value::Copy(_)) || !derived.contains_key(&it.key));
        for operand in &self.operands {
            derived.remove(&operand.key);
        }
        planner.rounds.takes_locks = true;
        for (key, &is_source) in &derived {
            self.add(planner, cross_shard::Operand { db, key, is_overwritten: false, is_source }, u64::MAX);
        }
        self.counted =
            Some(derived.into_iter().filter_map(|(key, is_read)| is_read.then_some(key)).collect());
        Ok(())
    }

    /// The participant with the most bytes of large operands, if there are any.
    fn choose_host(&self) -> Option<usize> {
        let mut bytes: BTreeMap<usize, u64> = BTreeMap::new();
        for (participant, large) in
            self.operands.iter().filter_map(|it| Some((it.participant, it.large_bytes()?)))
        {
            *bytes.entry(participant).or_default() += large;
        }
        bytes.into_iter().max_by_key(|(_, bytes)| *bytes).map(|(participant, _)| participant)
    }

    /// Copies of the operands that the host lacks. A large one that is only overwritten is sent empty.
    fn copies(&self) -> Vec<u8> {
        let mut record = RecordBuilder::new();
        for Operand { db, key, value, .. } in
            self.operands.iter().filter(|it| Some(it.participant) != self.host)
        {
            match value {
                Value::Copy(effect) => record.extend(effect),
                Value::Imported(_) => {}
                _ => record.push(&Effect::SetString { db: *db, key, value: b"", expire_at: None }),
            }
        }
        record.take()
    }

    fn run_here(&mut self, planner: &mut Planner<'_>) -> Next {
        let Some(mut scratch) =
            Scratch::single(&self.copies(), planner.shared.node.hash_seed(), planner.wall)
        else {
            return planner.error(CORRUPT);
        };
        scratch.set_default_ttls(&planner.routing.map);
        let now = scratch.time_before_expiry(planner.wall);
        if let Some(counted) = self.counted.take() {
            count_derived_reads(planner, &scratch, counted);
        }
        let run = if planner.operation.is_in_script {
            sort::in_script(planner.command)
        } else {
            planner.command.run
        };
        let reply = planner.reply(|reply| scratch.run(run, planner.args, planner.operation.db, now, reply));
        let reply = match planner.command.run {
            Run::Blocking(blocking) if reply.is_empty() => planner.nothing(blocking),
            _ => reply,
        };
        if !scratch.effects().is_empty() && run_shares(planner).is_some() {
            return Next::Done(Answer::Known(reply));
        }
        if planner.routing.orders_time() {
            scratch.mark_default_deadlines(now);
        }
        Next::Done(Answer::Known(finish(planner, reply, scratch.effects())))
    }
}

impl Operand {
    /// Its memory, if it is large and the command reads it.
    fn large_bytes(&self) -> Option<u64> {
        if let (Value::Large(bytes), false) = (&self.value, self.is_overwritten) {
            Some(*bytes)
        } else {
            None
        }
    }
}

fn fetch(
    planner: &mut Planner<'_>,
    participant: usize,
    db: u8,
    key: &[u8],
    bytes_max: u64,
    is_counted: bool,
) -> Value {
    let operation = Operation { action: Action::Fetch, db, is_uncounted: !is_counted, ..planner.operation };
    let words: [&[u8]; 4] = [b"FETCH", key, &bytes_max.to_le_bytes(), b"EXPIRED"];
    // A write on a standby has happened at the source, where its keys were alive.
    let wants_expired = planner.routing.site.has_synced && planner.command.flags.has(commands::Flags::WRITE);
    Value::Asked(planner.rounds.push(participant, operation, &words[..3 + usize::from(wants_expired)]))
}

/// Has the primaries count the hits and misses of SORT's BY and GET, but for one read of each `counted` key.
fn count_derived_reads(planner: &mut Planner<'_>, scratch: &Scratch, mut counted: BTreeSet<Vec<u8>>) {
    let store = &scratch.store;
    let now = scratch.time_before_expiry(planner.wall);
    let operation = Operation { action: Action::Run, is_uncounted: false, ..planner.operation };
    let reads = sort::derived_reads(planner.args, operation.is_in_script, |key| {
        store.peek(operation.db, key, store.hash(key), now)
    });
    let mut by_participant: BTreeMap<usize, Vec<&[u8]>> = BTreeMap::new();
    for key in reads.iter().filter(|key| !counted.remove(*key)) {
        by_participant.entry(planner.participant_of(key)).or_default().push(key);
    }
    for (participant, keys) in by_participant {
        for keys in keys.chunks(COUNTED_KEYS_MAX) {
            planner.rounds.push_blind(participant, operation, &[&[&b"EXISTS"[..]], keys].concat());
        }
    }
}

/// Has each primary run the command on its own keys, so that their TTL counts from its clock. A condition that
/// holds for all keys holds for each share. `None` if the command cannot be split.
fn run_shares(planner: &mut Planner<'_>) -> Option<()> {
    let command = planner.command;
    let args = planner.args;
    for participant in 0..planner.rounds.participants.len() {
        let share = cross_shard::share(command, args, |key| planner.participant_of(key) == participant)?;
        if !share.pairs.is_empty() {
            let count = (share.pairs.len() / 2).to_string();
            let argv = [&[args.name(), count.as_bytes()], &share.pairs[..], share.options].concat();
            planner.rounds.push_blind(
                participant,
                Operation { action: Action::Run, ..planner.operation },
                &argv,
            );
            planner.rounds.has_writes = true;
        }
    }
    Some(())
}

fn corrupt(planner: &Planner<'_>) -> Vec<u8> {
    planner.reply(|reply| reply.error(CORRUPT))
}

/// Makes the primaries apply the command's changes to the copies, and returns its reply.
fn finish(planner: &mut Planner<'_>, reply: Vec<u8>, effects: &[u8]) -> Vec<u8> {
    let mut changes: Vec<((u8, &[u8]), RecordBuilder)> = Vec::new();
    for effect in effect::decode(effects) {
        let Some((effect, key)) = effect.ok().and_then(|effect| Some((effect, effect.key()?))) else {
            return corrupt(planner);
        };
        let place = (effect.db(), key);
        if changes.last().is_none_or(|(last, _)| *last != place) {
            changes.push((place, RecordBuilder::new()));
        }
        changes.last_mut().into_iter().for_each(|(_, record)| record.push(&effect));
    }
    for ((db, key), record) in changes {
        let participant = planner.participant_of(key);
        let operation = Operation { action: Action::Apply, db, ..planner.operation };
        let change = cross_shard::Change {
            key,
            effects: record.bytes(),
            origin: Some(planner.command),
            source: planner.args.get(1),
        };
        planner.rounds.push_blind(participant, operation, &change.encode());
        planner.rounds.has_writes = true;
    }
    reply
}
