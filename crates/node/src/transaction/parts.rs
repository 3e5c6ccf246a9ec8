//! The operations by which a transaction moves a large value in parts (`docs/internals/design/0016-large-values-in-parts.md`).
//!
//! ```text
//! arguments          task u8 | the four numbers of `Need`, u64,   key,   name,   data
//! result of a read   effects | next position | its length u64                    (little-endian)
//! result of a write  nothing, or an error reply
//! ```

/// What a participant does under the lock of the key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Task {
    /// Reads the key's TTL and attributes.
    Describe,
    /// Reads the key's value as effects on the name. The data is their database and the position.
    ReadValue,
    /// The same as effects on the key, the last with its TTL and attributes.
    ReadKey,
    /// Takes the next part of the result in the workspace.
    ReadResult,
    /// Stages the effects in the data.
    Stage,
    /// Applies them to the operands in the workspace.
    Import,
}

const TASKS: [Task; 6] =
    [Task::Describe, Task::ReadValue, Task::ReadKey, Task::ReadResult, Task::Stage, Task::Import];

/// The memory that a value needs where it is going.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Need {
    pub(crate) bytes: u64,
    /// What the command's keys take there, which cannot be evicted for it.
    pub(crate) locked_bytes: u64,
    /// What the command frees at its end.
    pub(crate) freed_bytes: u64,
    /// What earlier commands of the transaction have staged.
    pub(crate) earlier_bytes: u64,
}

/// One such operation.
#[derive(Clone, Copy)]
pub(crate) struct Part<'a> {
    pub(crate) task: Task,
    pub(crate) need: Need,
    /// It names the partition, too.
    pub(crate) key: &'a [u8],
    /// That of the staged value, and of the workspace.
    pub(crate) name: &'a [u8],
    pub(crate) data: &'a [u8],
}

impl<'a> Part<'a> {
    /// Passes its arguments, followed by `more`.
    pub(crate) fn encode<T>(&self, more: &[&[u8]], send: impl FnOnce(&[&[u8]]) -> T) -> T {
        let Need { bytes, locked_bytes, freed_bytes, earlier_bytes } = self.need;
        let mut head = vec![self.task as u8];
        head.extend([bytes, locked_bytes, freed_bytes, earlier_bytes].into_iter().flat_map(u64::to_le_bytes));
        send(&[&[&head[..], self.key, self.name, self.data], more].concat())
    }

    /// With the arguments that follow its own.
    pub(crate) fn decode(arguments: &'a [&'a [u8]]) -> Option<(Part<'a>, &'a [&'a [u8]])> {
        let [[task, numbers @ ..], key, name, data, more @ ..] = arguments else { return None };
        let [bytes, locked_bytes, freed_bytes, earlier_bytes] =
            numbers.as_chunks().0.first_chunk()?.map(u64::from_le_bytes);
        let need = Need { bytes, locked_bytes, freed_bytes, earlier_bytes };
        Some((Part { task: *TASKS.get(usize::from(*task))?, need, key, name, data }, more))
    }
}

/// Ends a result with bytes that [`super::operands::split_result`] splits off again.
pub(crate) fn append_tail(tail: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(tail);
    out.extend_from_slice(&(tail.len() as u64).to_le_bytes());
}
