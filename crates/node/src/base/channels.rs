//! Sets of pub/sub channels whose messages may be lost.

use std::collections::{BTreeMap, BTreeSet};
use stdx::NodeId;

/// Most bytes of names in a set. Beyond that, it has all channels.
const NAMES_BYTES_MAX: usize = 64 * 1024;

/// Some channels, or all.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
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
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct AtRisk(pub(crate) BTreeMap<Option<NodeId>, Channels>);

impl AtRisk {
    /// See [`Channels::add`].
    pub(crate) fn add(&mut self, node: Option<NodeId>, channel: Option<&[u8]>) -> bool {
        self.0.entry(node).or_default().add(channel)
    }

    /// What [`AtRisk::add`] takes to make this.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Option<NodeId>, Option<&[u8]>)> {
        self.0.iter().flat_map(|(node, channels)| channels.iter().map(|channel| (*node, channel)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_names_become_all_channels() {
        let mut at_risk = AtRisk::default();
        at_risk.add(None, Some(b"news"));
        at_risk.add(Some(NodeId(7)), Some(&[b'x'; NAMES_BYTES_MAX]));
        assert_eq!(at_risk.iter().collect::<Vec<_>>(), [(None, Some(&b"news"[..])), (Some(NodeId(7)), None)]);
    }
}
