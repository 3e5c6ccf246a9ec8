//! Moves a value from one participant to another. Each round writes a part and reads the next.

use super::corrupt;
use crate::transaction::message::Action;
use crate::transaction::operands::split_result;
use crate::transaction::parts::{Need, Part, Task};
use crate::transaction::round::Slot;
use crate::transaction::{Operation, Planner};

/// What is done at one end, under the lock of which key.
pub(super) struct End {
    pub(super) task: Task,
    pub(super) db: u8,
    pub(super) key: Vec<u8>,
}

pub(super) struct Transfer {
    from: End,
    to: End,
    need: Need,
    read: Option<Slot>,
    written: Slot,
}

impl End {
    pub(super) fn ask(&self, planner: &mut Planner<'_>, name: &[u8], need: Need, data: &[u8]) -> Slot {
        let participant = planner.participant_of(&self.key);
        let operation = Operation { action: Action::Part, db: self.db, ..planner.operation };
        Part { task: self.task, need, key: &self.key, name, data }
            .encode(&[], |arguments| planner.rounds.push(participant, operation, arguments))
    }
}

impl Transfer {
    /// Its first write has no part, and asks for the memory of all.
    pub(super) fn begin(planner: &mut Planner<'_>, name: &[u8], from: End, to: End, need: Need) -> Transfer {
        let written = to.ask(planner, name, need, &[]);
        let read = Some(from.ask(planner, name, need, &[to.db]));
        Transfer { from, to, need: Need { bytes: 0, ..need }, read, written }
    }

    /// Goes on after a round. Returns whether all has arrived, or the reply with which the command fails.
    pub(super) fn resume(&mut self, planner: &mut Planner<'_>, name: &[u8]) -> Result<bool, Vec<u8>> {
        let read = self.read.take().map(|slot| planner.rounds.take(slot));
        let refusal = planner.rounds.take(self.written);
        if !refusal.is_empty() {
            return Err(refusal);
        }
        let Some(read) = read else { return Ok(true) };
        let (effects, position) = split_result(&read).ok_or_else(|| corrupt(planner))?;
        self.written = self.to.ask(planner, name, self.need, effects);
        if !position.is_empty() {
            self.read = Some(self.from.ask(planner, name, self.need, &[&[self.to.db], position].concat()));
        }
        Ok(false)
    }
}
