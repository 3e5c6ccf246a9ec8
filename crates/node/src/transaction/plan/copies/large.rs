//! A command whose operands or result are too large for one message or record.
//!
//! RENAME and its like run here on a placeholder. Any other runs at its host, once that has the large operands of
//! other nodes. Then the value is staged at the primary of its new key, and only its name is in the effects.

use super::transfer::{End, Transfer};
use super::{Copies, Operand, Value, corrupt, fetch, finish};
use crate::transaction::message::Action;
use crate::transaction::operands::split_result;
use crate::transaction::parts::{Need, Part, Task};
use crate::transaction::plan::{Answer, Next, Plan};
use crate::transaction::round::Slot;
use crate::transaction::{Planner, Scratch};
use commands::cross_shard::stores_from_keys;
use commands::error::NO_ROOM;
use commands::table::ValueFrom;
use commands::{Args, Run};
use effect::{Effect, RecordBuilder};
use stdx::NodeId;

/// A node may go above `maxmemory` by this share for what other nodes free: placement evens that out.
const SHIFTED_SHARE: u64 = 25;

pub(super) struct Large {
    name: Vec<u8>,
    /// The index of a large operand at the host, whose branch has the workspace.
    anchor: usize,
    phase: Phase,
}

/// What the round in progress does.
enum Phase {
    Describing(Slot),
    Importing(Option<Transfer>),
    Running(Slot),
    Staging { transfer: Transfer, reply: Vec<u8>, effects: Vec<u8> },
}

/// The next phase, or the reply of the command.
type Progress = Result<Phase, Vec<u8>>;

pub(super) fn begin(mut copies: Box<Copies>, planner: &mut Planner<'_>) -> Next {
    let name = planner.rounds.new_name();
    let host = copies.host;
    let anchor = copies
        .operands
        .iter()
        .position(|it| Some(it.participant) == host && it.large_bytes().is_some())
        .expect("the host has a large operand");
    let mut large = Box::new(Large { name, anchor, phase: Phase::Importing(None) });
    if planner.command.value_from == ValueFrom::FirstKey {
        let slot =
            copies.operands[anchor].end(Task::Describe).ask(planner, &large.name, Need::default(), &[]);
        large.phase = Phase::Describing(slot);
    } else if !copies.fetch_what_fits(planner) {
        return large.resume(copies, planner);
    }
    copies.large = Some(large);
    Next::Wait(Plan::Copies(copies))
}

impl Large {
    pub(super) fn resume(mut self: Box<Self>, mut copies: Box<Copies>, planner: &mut Planner<'_>) -> Next {
        let phase = std::mem::replace(&mut self.phase, Phase::Importing(None));
        match self.advance(phase, &mut copies, planner) {
            Ok(phase) => self.phase = phase,
            Err(reply) => return Next::Done(Answer::Known(reply)),
        }
        copies.large = Some(self);
        Next::Wait(Plan::Copies(copies))
    }

    fn advance(&self, mut phase: Phase, copies: &mut Copies, planner: &mut Planner<'_>) -> Progress {
        if let Phase::Importing(Some(transfer)) | Phase::Staging { transfer, .. } = &mut phase
            && !transfer.resume(planner, &self.name)?
        {
            return Ok(phase);
        }
        match phase {
            Phase::Describing(slot) => {
                copies.host = None;
                let described = planner.rounds.take(slot);
                let (described, _) = split_result(&described).ok_or_else(|| corrupt(planner))?;
                let placeholders = [&copies.copies(), described].concat();
                let (reply, effects) = run_on(&placeholders, planner.command.run, planner.args, planner)?;
                let bytes = copies.operands[self.anchor].bytes();
                self.stage(copies, planner, Task::ReadValue, bytes, reply, &effects)
            }
            Phase::Importing(_) => Ok(self.import_or_run(copies, planner)),
            Phase::Running(slot) => self.take_result(slot, copies, planner),
            Phase::Staging { reply, effects, .. } => Err(finish(planner, reply, &effects)),
        }
    }

    fn import_or_run(&self, copies: &mut Copies, planner: &mut Planner<'_>) -> Phase {
        let anchor = copies.operands[self.anchor].end(Task::Import);
        let host = copies.operands[self.anchor].participant;
        let locked_bytes = copies.bytes_at(planner.rounds.participants[host].node, planner);
        let need = Need { locked_bytes, ..Need::default() };
        if let Some(operand) =
            copies.operands.iter_mut().find(|it| it.participant != host && it.large_bytes().is_some())
        {
            let need = Need { bytes: operand.bytes(), ..need };
            operand.value = Value::Imported(need.bytes);
            return Phase::Importing(Some(Transfer::begin(
                planner,
                &self.name,
                operand.end(Task::ReadKey),
                anchor,
                need,
            )));
        }
        let part =
            Part { task: anchor.task, need, key: &anchor.key, name: &self.name, data: &copies.copies() };
        Phase::Running(
            part.encode(planner.args.as_slice(), |arguments| {
                planner.run(host, Action::RunInParts, arguments)
            }),
        )
    }

    /// The result is that of `RunWithCopies`, with a tail: the memory and the key of a large value, or nothing.
    fn take_result(&self, slot: Slot, copies: &Copies, planner: &mut Planner<'_>) -> Progress {
        let mut result = planner.rounds.take(slot);
        let split = split_result(&result).and_then(|(rest, tail)| Some((split_result(rest)?, tail)));
        let ((reply, effects), tail) = split.ok_or_else(|| corrupt(planner))?;
        let Some((bytes, key)) = tail.split_first_chunk() else {
            let effects = effects.to_vec();
            result.truncate(reply.len());
            return Err(finish(planner, result, &effects));
        };
        // This finds the TTL that its store gives the key.
        let set = Run::Write(|ctx, args, _| ctx.set_string(args.at(1), b"", None));
        let (_, effects) = run_on(&[], set, Args::new(&[b"SET", key]), planner)?;
        self.stage(copies, planner, Task::ReadResult, u64::from_le_bytes(*bytes), reply.to_vec(), &effects)
    }

    /// Begins to stage the value, if the effects give its placeholder to a key.
    fn stage(
        &self,
        copies: &Copies,
        planner: &mut Planner<'_>,
        read: Task,
        bytes: u64,
        reply: Vec<u8>,
        effects: &[u8],
    ) -> Progress {
        let mut effects: Vec<_> = effect::decode(effects).flatten().collect();
        // The event of the former key comes first.
        effects.sort_by_key(|effect| !matches!(effect, Effect::Remove { .. }));
        let is_changed = |it: &&Operand| {
            effects.iter().any(|effect| (effect.db(), effect.key()) == (it.db, Some(&it.key)))
        };

        let (mut record, mut to) = (RecordBuilder::new(), None);
        for effect in effects.iter().copied() {
            if let Effect::SetString { db, key, expire_at, .. } = effect {
                record.push(&Effect::Install { db, key, name: &self.name, expire_at });
                to = Some(End { task: Task::Stage, db, key: key.to_vec() });
            } else {
                record.push(&effect);
            }
        }
        let Some(to) = to else { return Err(finish(planner, reply, record.bytes())) };
        let in_store: u64 =
            copies.operands.iter().filter(|it| it.db == to.db && !is_changed(it)).map(Operand::bytes).sum();
        if in_store + bytes > planner.shared.memory.store_limits.bytes_max(to.db) {
            return Err(planner.reply(|reply| reply.error(NO_ROOM)));
        }
        let changed = || copies.operands.iter().filter(is_changed);
        let freed_at =
            |node| changed().filter(|it| holders(planner, &it.key).contains(node)).map(Operand::bytes).sum();
        let freed_anywhere = changed()
            .map(Operand::bytes)
            .sum::<u64>()
            .min(planner.shared.memory.usage.limit() / SHIFTED_SHARE);
        let freed_bytes =
            holders(planner, &to.key).iter().map(freed_at).min().unwrap_or(0).max(freed_anywhere);
        let earlier_bytes = planner.rounds.staged_bytes;
        let locked_bytes =
            holders(planner, &to.key).iter().map(|node| copies.bytes_at(*node, planner)).max().unwrap_or(0);
        let from = copies.operands[self.anchor].end(read);
        let transfer = Transfer::begin(
            planner,
            &self.name,
            from,
            to,
            Need { bytes, locked_bytes, freed_bytes, earlier_bytes },
        );
        planner.rounds.staged_bytes += bytes;
        Ok(Phase::Staging { transfer, reply, effects: record.take() })
    }
}

impl Copies {
    /// Whether too much would go to the host, or may come from it, for one step.
    pub(super) fn needs_parts(&self, planner: &Planner<'_>) -> bool {
        let stores = stores_from_keys(planner.command, planner.args);
        let moved = self.operands.iter().filter(|it| stores || Some(it.participant) != self.host);
        moved.filter_map(Operand::large_bytes).sum::<u64>() > planner.shared.memory.usage.whole_bytes_max()
    }

    /// Fetches as many of the operands that the host lacks as one step may copy; false if that is none.
    fn fetch_what_fits(&mut self, planner: &mut Planner<'_>) -> bool {
        let mut room = planner.shared.memory.usage.whole_bytes_max();
        for operand in self.operands.iter_mut().filter(|it| Some(it.participant) != self.host) {
            if let Some(left) = operand.large_bytes().and_then(|bytes| room.checked_sub(bytes)) {
                room = left;
                operand.value =
                    fetch(planner, operand.participant, operand.db, &operand.key, u64::MAX, false);
            }
        }
        room < planner.shared.memory.usage.whole_bytes_max()
    }

    /// The memory of the large operands that a node holds.
    fn bytes_at(&self, node: NodeId, planner: &Planner<'_>) -> u64 {
        self.operands.iter().filter(|it| holders(planner, &it.key).contains(&node)).map(Operand::bytes).sum()
    }
}

impl Operand {
    fn end(&self, task: Task) -> End {
        End { task, db: self.db, key: self.key.clone() }
    }

    /// 0 unless it is large.
    fn bytes(&self) -> u64 {
        if let Value::Large(bytes) | Value::Imported(bytes) = self.value { bytes } else { 0 }
    }
}

fn holders<'a>(planner: &Planner<'a>, key: &[u8]) -> &'a [NodeId] {
    let partition = planner.routing.layout().partition_of(planner.operation.db, key);
    planner.routing.map.assignment(partition).map_or(&[], |it| &it.in_sync)
}

/// The reply and the effects of a handler on these copies.
fn run_on(
    copies: &[u8],
    run: Run,
    args: Args<'_>,
    planner: &Planner<'_>,
) -> Result<(Vec<u8>, Vec<u8>), Vec<u8>> {
    let mut scratch = Scratch::single(copies, planner.shared.node.hash_seed(), planner.wall)
        .ok_or_else(|| corrupt(planner))?;
    scratch.set_default_ttls(&planner.routing.map);
    let now = scratch.time_before_expiry(planner.wall);
    let reply = planner.reply(|reply| scratch.run(run, args, planner.operation.db, now, reply));
    scratch.mark_default_deadlines(now);
    Ok((reply, scratch.effects().to_vec()))
}
