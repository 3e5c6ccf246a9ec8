//! A client's connection to one worker. Bytes pass without delay; a stopped node reads them when it resumes.

use crate::world::{Place, World};
use node::SlabId;
use protocol::Value;
use std::time::Duration;

/// How long clients prefer the same node.
const FAVOURITE_FOR: Duration = Duration::from_secs(1);

/// An open connection.
pub(crate) struct Connection {
    pub(crate) place: Place,
    pub(crate) key: SlabId,
    /// Written and not yet read by the node.
    pub(crate) outgoing: Vec<u8>,
    /// Received and not yet a whole reply.
    incoming: Vec<u8>,
}

impl Connection {
    /// What the node has not read yet, and where it goes.
    pub(crate) fn take_outgoing(&mut self) -> (Place, SlabId, Vec<u8>) {
        (self.place, self.key, std::mem::take(&mut self.outgoing))
    }

    /// The replies that are whole with these bytes.
    pub(crate) fn receive(&mut self, bytes: &[u8]) -> Vec<Value> {
        self.incoming.extend(bytes);
        let mut replies = Vec::new();
        while let Some((reply, length)) = protocol::decode(&self.incoming).expect("nodes write valid replies")
        {
            self.incoming.drain(..length);
            replies.push(reply);
        }
        replies
    }
}

impl World {
    /// Connects to a random node, or to the currently preferred one; `None` if it does not answer.
    pub(crate) fn connect_anywhere(&mut self) -> Option<Connection> {
        let favourite = stdx::hash::mix64(self.setup.seed ^ (self.now.0 / FAVOURITE_FOR.as_nanos() as u64));
        let drawn = if self.random.chance(0.5) { favourite } else { self.random.next_u64() };
        self.connect_to((drawn % self.machines.len() as u64) as usize)
    }

    /// Connects to a random worker of `node`; `None` if it does not answer.
    pub(crate) fn connect_to(&mut self, node: usize) -> Option<Connection> {
        let (place, key) = self.accept(node, 0, false)?;
        Some(Connection { place, key, outgoing: Vec::new(), incoming: Vec::new() })
    }

    /// Has a random worker of `node` take a socket, which may be that of a task within the node.
    pub(crate) fn accept(
        &mut self,
        node: usize,
        descriptor: i32,
        is_loader: bool,
    ) -> Option<(Place, SlabId)> {
        let worker = self.random.below(self.setup.workers as u64) as usize;
        let process = self.machines[node].process.as_ref()?;
        if is_loader {
            process.shared.expect_loader(descriptor);
        }
        let place = Place { node, worker, incarnation: process.incarnation };
        Some((place, self.worker(place)?.accept("client".into(), "node".into(), descriptor).ok()?))
    }

    /// A worker reads what a client has written, if that is anything.
    pub(crate) fn deliver(&mut self, place: Place, key: SlabId, bytes: Vec<u8>) {
        if bytes.is_empty() {
            return;
        }
        self.turn(place, |worker| {
            if let Some(input) = worker.input(key) {
                input.extend(bytes);
                worker.process(key);
            }
        });
    }
}
