//! Messages of a backup, between the node that sends it to a client and those that hold its checkpoints.
//!
//! A request is a [`crate::wire::Message::Backup`]. A reply ends with its status byte.

use crate::base::TransactionId;
use protocol::{Reply, Value};
use stdx::NodeId;
use store::Reached;

const STATUSES: [Reached; 3] = [Reached::WithinValue, Reached::NextKey, Reached::End];
/// The status after the text of an error.
const FAILED: u8 = 3;

/// What a node is to do with its checkpoint.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Order {
    /// Reply with the next chunk.
    Read,
    /// Keep it: the client is still there.
    Keep,
    Abandon,
}

/// The next RDB records of a node.
pub(crate) struct Chunk {
    pub(crate) bytes: Vec<u8>,
    pub(crate) reached: Reached,
}

impl Chunk {
    pub(crate) fn encode(read: Result<Chunk, &str>) -> Vec<u8> {
        match read {
            Ok(Chunk { mut bytes, reached }) => {
                bytes.extend((0..).zip(STATUSES).filter_map(|(code, it)| (it == reached).then_some(code)));
                bytes
            }
            Err(why) => [why.as_bytes(), &[FAILED]].concat(),
        }
    }

    /// A request that was lost has an empty reply.
    pub(crate) fn decode(mut bytes: Vec<u8>) -> Result<Chunk, String> {
        match STATUSES.get(usize::from(bytes.pop().ok_or("it does not answer")?)) {
            Some(&reached) => Ok(Chunk { bytes, reached }),
            None => Err(String::from_utf8_lossy(&bytes).into_owned()),
        }
    }
}

/// A node's checkpoint, as the result of the transaction that began it.
#[derive(Clone, Copy)]
pub(crate) struct Begun {
    pub(crate) node: NodeId,
    pub(crate) id: TransactionId,
    pub(crate) keys: u64,
}

impl Begun {
    pub(crate) fn encode(self, reply: &mut Reply<'_>) {
        reply.array(1);
        reply.bulk(&[&self.node.0.to_le_bytes()[..], &self.keys.to_le_bytes(), &self.id.to_bytes()].concat());
    }

    /// The joined results of all participants.
    pub(crate) fn decode_all(reply: &[u8]) -> Option<Vec<Begun>> {
        let (Value::Array(all), _) = protocol::decode(reply).ok()?? else { return None };
        let decode = |value: &Value| {
            let (node, rest) = value.as_bytes()?.split_first_chunk()?;
            let (keys, id) = rest.split_first_chunk()?;
            let id = TransactionId::from_bytes(id.try_into().ok()?);
            Some(Begun { node: NodeId(u64::from_le_bytes(*node)), id, keys: u64::from_le_bytes(*keys) })
        };
        all.iter().map(decode).collect()
    }
}
