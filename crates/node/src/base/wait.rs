//! What WAIT and WAITAOF ask for, and what they answer.

use protocol::{Reply, Value};

/// What a WAIT waits for.
#[derive(Clone, Copy)]
pub(crate) enum Wanted {
    /// WAIT: the number of replicas.
    Replicas(i64),
    /// WAITAOF: whether this node's log must be durable up to `position`, and how many replicas' logs.
    Logs { own: bool, position: u64, replicas: i64 },
}

/// How far writes have come. The default confirms nothing.
#[derive(Clone, Copy, Default)]
pub(crate) struct Confirmed {
    /// They are in the logs on the primaries' disks.
    pub(crate) is_on_disk: bool,
    pub(crate) replicas: i64,
}

impl Wanted {
    pub(crate) fn is_met_by(self, confirmed: Confirmed) -> bool {
        match self {
            Wanted::Replicas(replicas) => confirmed.replicas >= replicas,
            Wanted::Logs { own, replicas, .. } => {
                (confirmed.is_on_disk || !own) && confirmed.replicas >= replicas
            }
        }
    }

    /// Writes the command's reply.
    pub(crate) fn reply(self, confirmed: Confirmed, reply: &mut Reply<'_>) {
        match self {
            Wanted::Replicas(_) => reply.integer(confirmed.replicas),
            Wanted::Logs { .. } => confirmed.encode(reply),
        }
    }
}

impl Confirmed {
    /// What holds for the writes of two nodes together.
    pub(crate) fn and(self, other: Confirmed) -> Confirmed {
        Confirmed {
            is_on_disk: self.is_on_disk && other.is_on_disk,
            replicas: self.replicas.min(other.replicas),
        }
    }

    /// As WAITAOF replies, and as one node tells another.
    pub(crate) fn encode(self, reply: &mut Reply<'_>) {
        reply.array(2);
        reply.integer(i64::from(self.is_on_disk));
        reply.integer(self.replicas);
    }

    pub(crate) fn decode(value: &Value) -> Option<Confirmed> {
        let Value::Array(items) = value else { return None };
        let [Value::Integer(is_on_disk), Value::Integer(replicas)] = items[..] else { return None };
        Some(Confirmed { is_on_disk: is_on_disk == 1, replicas })
    }
}
