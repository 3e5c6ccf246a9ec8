//! The commands of a client's open replies. A reply may turn out slow, large or an error after its request has
//! left the input. Few do, so keeping a command is one copy, and finding it again takes the work.

use crate::observation::base::log_arguments;
use commands::{Args, Command};
use protocol::{Limits, Parsed, Parser};

/// Bytes that stay allocated, or stay in the buffer after their replies have left.
const SPARE_BYTES_MAX: usize = 4 * 1024;

/// The bytes of the commands, oldest first.
#[derive(Default)]
pub(super) struct KeptCommands {
    bytes: Vec<u8>,
    /// How many have been removed from the front.
    dropped: usize,
}

/// Where the commands of one record are.
#[derive(Clone, Copy, Default)]
pub(super) struct Kept {
    start: usize,
    /// A bit for each command that has a slot of its own. Consecutive others share one.
    waiting: u64,
    pub(super) commands: u32,
    /// They are as the client sent them. Otherwise each is the index of its row and its short form.
    pub(super) is_verbatim: bool,
}

impl KeptCommands {
    pub(super) fn keep_one(&mut self, command: &Command, args: Args<'_>) -> Kept {
        let kept = self.begin(1, 1);
        self.add(command, args);
        kept
    }

    /// Begins a record's commands, which [`KeptCommands::add`] then takes one by one.
    #[inline(always)]
    pub(super) fn begin(&self, commands: usize, waiting: u64) -> Kept {
        Kept {
            start: self.dropped + self.bytes.len(),
            waiting,
            commands: commands as u32,
            is_verbatim: false,
        }
    }

    pub(super) fn add(&mut self, command: &Command, args: Args<'_>) {
        self.bytes.extend_from_slice(&command.index().to_le_bytes());
        log_arguments::shorten(command, args, &mut self.bytes);
    }

    /// Keeps a batch as it was sent.
    #[inline(always)]
    pub(super) fn keep_verbatim(&mut self, commands: usize, waiting: u64, input: &[u8]) -> Kept {
        let kept = Kept { is_verbatim: true, ..self.begin(commands, waiting) };
        self.bytes.extend_from_slice(input);
        kept
    }

    /// The row and the logged arguments of the command that is `later_slots` before the last slot of its record.
    pub(super) fn find(&self, kept: Kept, later_slots: u64) -> Option<(&'static Command, Vec<Vec<u8>>)> {
        let index = kept.index_of(later_slots)?;
        let mut bytes = &self.bytes[kept.start - self.dropped..];
        if kept.is_verbatim {
            return parse_nth(bytes, index);
        }
        let mut commands = std::iter::from_fn(|| {
            let row = usize::from_le_bytes(*bytes.split_off(..size_of::<usize>())?.first_chunk()?);
            Some((&commands::table::all()[row], log_arguments::render(&mut bytes)?))
        });
        commands.nth(index)
    }

    /// Frees the commands before these, once they are most of the buffer.
    pub(super) fn forget_before(&mut self, kept: Kept) {
        let unused = kept.start.saturating_sub(self.dropped);
        if unused > SPARE_BYTES_MAX.max(self.bytes.len() / 2) {
            self.bytes.drain(..unused);
            self.dropped += unused;
        }
    }

    #[inline(always)]
    pub(super) fn clear(&mut self) {
        self.bytes.clear();
        if self.bytes.capacity() > SPARE_BYTES_MAX {
            self.bytes = Vec::new();
        }
    }
}

impl Kept {
    fn index_of(self, later_slots: u64) -> Option<usize> {
        let last = (self.commands as usize).checked_sub(1)?;
        // A command is the last of its slot if it, or the next one, has a slot of its own.
        let ends_slot = |index: &usize| *index == last || self.waiting >> index & 0b11 != 0;
        (0..=last).rev().filter(ends_slot).nth(later_slots as usize)
    }
}

fn parse_nth(mut bytes: &[u8], mut index: usize) -> Option<(&'static Command, Vec<Vec<u8>>)> {
    let mut parsed = protocol::Args::new();
    loop {
        match Parser::new().parse(bytes, &mut parsed, &Limits::default()).ok()? {
            Parsed::Command { .. } if index == 0 => break,
            Parsed::Command { consumed } => {
                bytes = &bytes[consumed..];
                index -= 1;
            }
            Parsed::Empty { consumed } => bytes = &bytes[consumed..],
            Parsed::Incomplete { .. } => return None,
        }
    }
    let argv: Vec<&[u8]> = parsed.from(bytes, 0).collect();
    let command = commands::find(Args::new(&argv)).ok()?;
    Some((command, log_arguments::of(command, Args::new(&argv))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_lead_to_their_commands_after_older_ones_are_freed() {
        let mut all = KeptCommands::default();
        all.keep_verbatim(1, 1, &[b'x'; 2 * SPARE_BYTES_MAX]);
        let kept = all.keep_verbatim(5, 0b11001, b"GET a\r\nGET b\r\n\r\nGET c\r\nGET d\r\nGET e\r\n");
        all.forget_before(kept);
        assert!(all.bytes.len() < SPARE_BYTES_MAX);
        let keys: Vec<u8> = (0..9).filter_map(|later| Some(all.find(kept, later)?.1[1][0])).collect();
        assert_eq!(keys, b"edca");
    }
}
