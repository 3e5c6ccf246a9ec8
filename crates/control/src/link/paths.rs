//! Which nodes have fallen silent, and which are reached through a [tunnel](crate::tunnel).

use super::{Kind, Target};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::NodeId;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

/// A node counts as silent when its answer takes so much longer than two round trips.
const SILENCE: Duration = Duration::from_millis(100);
/// How often one late answer is reported. A report may come to nothing, as while a broken tunnel is still
/// in use. An answer that is later still is slow work, which must not keep a search for tunnels going.
const REPORTS_MAX: u32 = 20;

/// The way to a node that cannot be reached directly.
#[derive(Clone, Copy)]
pub(crate) struct Tunnel {
    pub(crate) through: Target,
    /// Whether data links take it too, or only the control link.
    pub(crate) carries_data: bool,
}

/// What this node knows of its paths to the others.
#[derive(Default)]
pub(crate) struct Paths {
    /// The round trip to the most distant node.
    pub(crate) round_trip: Mutex<Duration>,
    tunnels: watch::Sender<BTreeMap<NodeId, Tunnel>>,
    silent: Mutex<BTreeSet<NodeId>>,
    has_silent: Notify,
}

impl Paths {
    /// Awaits an answer of `node`, which is reported as silent if that fails, and for as long as it is late.
    pub(crate) async fn watch<T, E>(
        &self,
        node: NodeId,
        answer: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        tokio::pin!(answer);
        let patience = SILENCE + *self.round_trip.lock() * 2;
        for _ in 0..REPORTS_MAX {
            let outcome = timeout(patience, &mut answer).await;
            if !matches!(outcome, Ok(Ok(_))) {
                self.silent.lock().insert(node);
                self.has_silent.notify_one();
            }
            if let Ok(result) = outcome {
                return result;
            }
        }
        answer.await
    }

    pub(crate) async fn next_silent(&self) -> NodeId {
        loop {
            if let Some(node) = self.silent.lock().pop_first() {
                return node;
            }
            self.has_silent.notified().await;
        }
    }

    /// Applies to new links, and cancels the dials that take another path.
    pub(crate) fn set_tunnel(&self, node: NodeId, tunnel: Option<Tunnel>) {
        self.tunnels.send_modify(|tunnels| {
            tunnels.remove(&node);
            tunnels.extend(tunnel.map(|tunnel| (node, tunnel)));
        });
    }

    /// The nodes whose data links take a tunnel, each with the third node.
    pub(crate) fn data_tunnels(&self) -> Vec<[NodeId; 2]> {
        let tunnels = self.tunnels.borrow();
        tunnels.iter().filter(|(_, it)| it.carries_data).map(|(node, it)| [*node, it.through.node]).collect()
    }

    pub(crate) fn has_tunnel(&self, node: NodeId) -> bool {
        self.third_for(node, Kind::Control).is_some()
    }

    /// The node through which such a link is dialed.
    pub(super) fn third_for(&self, node: NodeId, kind: Kind) -> Option<Target> {
        self.tunnels
            .borrow()
            .get(&node)
            .filter(|it| it.carries_data || kind == Kind::Control)
            .map(|it| it.through)
    }

    /// Returns once [`Paths::third_for`] is no longer `third`.
    pub(super) async fn changed(&self, node: NodeId, kind: Kind, third: Option<Target>) {
        let mut changes = self.tunnels.subscribe();
        while self.third_for(node, kind) == third && changes.changed().await.is_ok() {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_node_is_reported_again_while_its_answer_is_missing() {
        let (paths, node) = (Paths::default(), NodeId(7));
        let reports = async { [paths.next_silent().await, paths.next_silent().await] };
        tokio::select! {
            reports = reports => assert_eq!(reports, [node, node]),
            _ = paths.watch(node, std::future::pending::<Result<(), ()>>()) => panic!("nothing answers"),
            () = tokio::time::sleep(Duration::from_secs(20)) => panic!("reported once at most"),
        }
    }
}
