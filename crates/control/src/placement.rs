//! Computes the ring in the background: with 1,000 members that takes longer than a lease lasts.
//!
//! Nothing else in a node computes it or waits for it. Maps take effect, leases are renewed and members are
//! failed over without it; only the moving of partitions pauses. The result goes into the cache that all maps
//! with the same members share. If the members change meanwhile, no newer map has that cache, so the result
//! is not used, and the next computation starts from the newest map.

use std::sync::Arc;

use super::core::Core;

/// Runs for as long as the node does.
pub(super) async fn run(core: Arc<Core>) {
    let mut maps = core.raft.watch();
    loop {
        let map = Arc::clone(&maps.borrow_and_update());
        if map.known_desired().is_none() {
            #[cfg(test)]
            let gate = Arc::clone(&core.placement_gate);
            core.off_thread(move |_| {
                #[cfg(test)]
                let _open = gate.lock();
                map.desired()
            })
            .await;
        }
        core.placed.send_replace(());
        if maps.changed().await.is_err() {
            return;
        }
    }
}
