//! The messages of committed transactions, in prepare records and on links: see [`crate::transaction::publication`].
//!
//! ```text
//! a publication   publisher u64 | number u64 | count u32 | count processes, u64 each | the messages   (little-endian)
//! a query         argument 1: empty in a recovery, else publisher u64 | next number u64 | the open numbers, u64 each
//!                 then one argument for each publication
//! ```

use crate::base::{Argv, PublishedMessage};

/// Names a publication. A publisher numbers its own without gaps.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct PublicationId {
    pub(crate) publisher: u64,
    pub(crate) number: u64,
}

/// The messages of one transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Publication<'a> {
    pub(crate) id: PublicationId,
    /// The processes that were live members when it was prepared.
    processes: &'a [[u8; 8]],
    messages: &'a [u8],
}

/// Which publications of one publisher may still have to be shown: the `open` ones, and those from `next` on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Progress {
    pub(crate) publisher: u64,
    pub(crate) next: u64,
    /// Ascending.
    pub(crate) open: Vec<u64>,
}

/// The query that has a node show publications.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Publications {
    /// That of their coordinator; `None` if a participant sends them in its place.
    pub(crate) progress: Option<Progress>,
    pub(crate) encoded: Argv,
}

impl<'a> Publication<'a> {
    /// `messages` are [`crate::base::Published::as_bytes`].
    pub(crate) fn encode(id: PublicationId, processes: &[u64], messages: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(20 + size_of_val(processes) + messages.len());
        bytes.extend([id.publisher, id.number].map(u64::to_le_bytes).as_flattened());
        bytes.extend(u32::try_from(processes.len()).expect("a cluster is smaller").to_le_bytes());
        bytes.extend(processes.iter().flat_map(|process| process.to_le_bytes()));
        bytes.extend_from_slice(messages);
        bytes
    }

    pub(crate) fn decode(bytes: &'a [u8]) -> Option<Publication<'a>> {
        let (publisher, rest) = bytes.split_first_chunk()?;
        let (number, rest) = rest.split_first_chunk()?;
        let (count, rest) = rest.split_first_chunk()?;
        let (processes, messages) = rest.split_at_checked(u32::from_le_bytes(*count) as usize * 8)?;
        let id =
            PublicationId { publisher: u64::from_le_bytes(*publisher), number: u64::from_le_bytes(*number) };
        Some(Publication { id, processes: processes.as_chunks().0, messages })
    }

    pub(crate) fn names_process(&self, process: u64) -> bool {
        self.processes.contains(&process.to_le_bytes())
    }

    pub(crate) fn messages(self) -> impl Iterator<Item = PublishedMessage<'a>> {
        PublishedMessage::all_in(self.messages)
    }
}

impl Publications {
    pub(crate) fn iter(&self) -> impl Iterator<Item = Publication<'_>> {
        self.encoded.iter().filter_map(Publication::decode)
    }

    pub(super) fn encode(&self, out: &mut Argv) {
        let numbers =
            self.progress.iter().flat_map(|it| [&it.publisher, &it.next].into_iter().chain(&it.open));
        out.push(&numbers.flat_map(|number| number.to_le_bytes()).collect::<Vec<u8>>());
        out.append(&self.encoded);
    }

    pub(super) fn decode(arguments: &[&[u8]]) -> Option<Publications> {
        let (progress, encoded) = arguments.split_first()?;
        let (numbers, []) = progress.as_chunks() else { return None };
        let mut numbers = numbers.iter().copied().map(u64::from_le_bytes);
        let progress = match numbers.next() {
            Some(publisher) => Some(Progress { publisher, next: numbers.next()?, open: numbers.collect() }),
            None => None,
        };
        let is_sound = encoded.iter().all(|bytes| Publication::decode(bytes).is_some());
        is_sound.then(|| Publications { progress, encoded: Argv::copy_of(encoded) })
    }
}
