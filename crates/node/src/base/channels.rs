//! Sets of pub/sub channels whose messages may be lost.

use crate::base::Argv;
use std::collections::{BTreeMap, BTreeSet};
use stdx::NodeId;

/// Most bytes of names in a set. Beyond that, it has all channels.
const NAMES_BYTES_MAX: usize = 64 * 1024;

/// Some channels, or all.
#[derive(Default, PartialEq, Eq, Debug)]
pub(crate) struct Channels {
    names: BTreeSet<Vec<u8>>,
    names_bytes: usize,
    is_all: bool,
}

impl Channels {
    pub(crate) fn is_empty(&self) -> bool {
        !self.is_all && self.names.is_empty()
    }

    /// Adds a channel, or with `None` all; false if that changes nothing.
    pub(crate) fn add(&mut self, channel: Option<&[u8]>) -> bool {
        if self.is_all || channel.is_some_and(|name| self.names.contains(name)) {
            return false;
        }
        self.names_bytes += channel.map_or(0, <[u8]>::len) + size_of::<Vec<u8>>();
        match channel.filter(|_| self.names_bytes <= NAMES_BYTES_MAX) {
            Some(name) => _ = self.names.insert(name.to_vec()),
            None => *self = Channels { is_all: true, ..Channels::default() },
        }
        true
    }

    /// What [`Channels::add`] takes to make this set.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Option<&[u8]>> {
        self.names.iter().map(|name| Some(&name[..])).chain(self.is_all.then_some(None))
    }
}

/// The channels of messages that are lost if a worker's node fails now, by the node whose subscribers lose
/// them; `None` for every node.
#[derive(Default, PartialEq, Eq, Debug)]
pub(crate) struct AtRisk(pub(crate) BTreeMap<Option<NodeId>, Channels>);

impl AtRisk {
    /// See [`Channels::add`].
    pub(crate) fn add(&mut self, node: Option<NodeId>, channel: Option<&[u8]>) -> bool {
        self.0.entry(node).or_default().add(channel)
    }

    /// Two arguments for each channel: the node's id or nothing, and a colon and the name or nothing.
    pub(crate) fn encode(&self, argv: &mut Argv) {
        for (node, channels) in &self.0 {
            for channel in channels.iter() {
                argv.push(node.map(|node| node.0.to_le_bytes()).as_ref().map_or(&[], |id| id));
                argv.push(&channel.map(|name| [b":", name].concat()).unwrap_or_default());
            }
        }
    }

    /// The inverse of [`AtRisk::encode`].
    pub(crate) fn add_encoded(&mut self, arguments: &[&[u8]]) {
        for [node, channel] in arguments.as_chunks().0 {
            self.add(node.first_chunk().map(|id| NodeId(u64::from_le_bytes(*id))), channel.get(1..));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn channels_are_read_as_they_were_written() {
        let (mut written, mut read, mut argv) = (AtRisk::default(), AtRisk::default(), Argv::default());
        written.add(None, Some(b""));
        written.add(None, Some(b"news"));
        written.add(Some(NodeId(7)), Some(&[b'x'; NAMES_BYTES_MAX]));
        assert_eq!(written.0[&Some(NodeId(7))].iter().collect::<Vec<_>>(), [None]);
        written.encode(&mut argv);
        read.add_encoded(&argv.iter().collect::<Vec<_>>());
        assert_eq!(read, written);
    }
}
