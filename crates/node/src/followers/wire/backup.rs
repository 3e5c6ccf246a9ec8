//! Messages of a backup, between the node that sends it to a client and those that hold its checkpoints.
//!
//! A request is a [`crate::wire::Message::Backup`]. A reply ends with its status byte.

use super::feed::split_words;
use crate::base::TransactionId;
use protocol::{Reply, Value};
use stdx::NodeId;
use stdx::PartitionId;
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
#[derive(Clone)]
pub(crate) struct Begun {
    pub(crate) node: NodeId,
    pub(crate) id: TransactionId,
    pub(crate) keys: u64,
    /// For a follower: each partition, and the cut behind which its later changes are.
    pub(crate) cuts: Vec<(PartitionId, u64)>,
}

impl Begun {
    pub(crate) fn encode(self, reply: &mut Reply<'_>) {
        reply.array(1);
        let cuts: Vec<u8> =
            self.cuts.iter().flat_map(|(id, cut)| [id.0.into(), *cut]).flat_map(u64::to_le_bytes).collect();
        reply.bulk(
            &[&self.node.0.to_le_bytes()[..], &self.keys.to_le_bytes(), &self.id.to_bytes(), &cuts].concat(),
        );
    }

    /// The joined results of all participants.
    pub(crate) fn decode_all(reply: &[u8]) -> Option<Vec<Begun>> {
        let (Value::Array(all), _) = protocol::decode(reply).ok()?? else { return None };
        let decode = |value: &Value| {
            let (node, rest) = value.as_bytes()?.split_first_chunk()?;
            let (keys, rest) = rest.split_first_chunk()?;
            let (id, rest) = rest.split_first_chunk()?;
            let id = TransactionId::from_bytes(*id);
            let cuts = rest
                .chunks(16)
                .filter_map(effect::words)
                .map(|[id, cut]| (PartitionId(id as u16), cut))
                .collect();
            Some(Begun { node: NodeId(u64::from_le_bytes(*node)), cuts, id, keys: u64::from_le_bytes(*keys) })
        };
        all.iter().map(decode).collect()
    }
}

/// The bytes of a backup's name.
const NAME_BYTES: usize = 40;

/// What follows that name in the operation that begins checkpoints. Release 0.1.0 sends and reads none.
#[derive(Clone, Copy, Default)]
pub(crate) struct Wishes {
    pub(crate) is_census: bool,
    pub(crate) is_for_valkey: bool,
    pub(crate) whole_json: bool,
    /// The follower for which later changes are to be kept.
    pub(crate) follower: Option<u64>,
}

impl Wishes {
    pub(crate) fn behind(self, name: &str) -> Vec<u8> {
        let words = [
            self.is_census.into(),
            self.is_for_valkey.into(),
            self.whole_json.into(),
            self.follower.is_some().into(),
            self.follower.unwrap_or(0),
        ];
        [name.as_bytes(), words.map(u64::to_le_bytes).as_flattened()].concat()
    }

    pub(crate) fn of(argument: &[u8]) -> Wishes {
        let ([census, valkey, json, has_follower, follower], _) =
            argument.get(NAME_BYTES..).and_then(split_words).unwrap_or_default();
        Wishes {
            is_census: census > 0,
            is_for_valkey: valkey > 0,
            whole_json: json > 0,
            follower: (has_follower > 0).then_some(follower),
        }
    }
}
