//! Whether this node may serve: its lease, fencing, and loss of the quorum.

use crate::base::{Delivery, ReplyTo};
use crate::shared::shortcuts::Reason;
use crate::shared::{Mail, Shared};
use std::sync::atomic::{AtomicBool, Ordering};

/// What decides, beside the lease, whether this node serves.
#[derive(Default)]
pub(crate) struct Serving {
    /// The map has no other member: no node could take over, so no lease is needed.
    pub(crate) is_sole_member: AtomicBool,
    /// There has been no lease for so long that the quorum must be lost, or out of reach.
    is_cut_off: AtomicBool,
    is_fenced: AtomicBool,
    /// The node is about to stop: its proposer hands over every partition that has a replica.
    hands_over_all: AtomicBool,
    /// Loads in progress.
    loads: parking_lot::Mutex<u32>,
    /// The socket of the next connection through which the process loads data.
    pub(crate) loader_sockets: parking_lot::Mutex<std::collections::BTreeSet<i32>>,
}

impl Serving {
    /// Whether [`Shared::hand_over_all`] has been called.
    pub(crate) fn is_stopping(&self) -> bool {
        self.hands_over_all.load(Ordering::Acquire)
    }

    pub(crate) fn is_cut_off(&self) -> bool {
        self.is_cut_off.load(Ordering::Acquire)
    }
}

impl Shared {
    /// Stops serving until a restart, whatever map and lease say: acknowledged writes would not be durable.
    pub fn fence(&self) {
        self.node.serving.is_fenced.store(true, Ordering::SeqCst);
        self.node.lease.revoke();
        self.node.serving.is_sole_member.store(false, Ordering::SeqCst);
        self.give_up_replies();
        self.node.changed();
    }

    /// Fails the replies that wait for replicas or the disk as unconfirmed.
    pub(crate) fn give_up_replies(&self) {
        let mut mail: Vec<Vec<(ReplyTo, Delivery)>> =
            (0..self.node.config.workers).map(|_| Vec::new()).collect();
        for handle in self.node.partition_locks().iter() {
            for (reply_to, wrote) in handle.state.lock().give_up_replies() {
                mail[usize::from(reply_to.worker)].push((reply_to, Delivery::Unconfirmed { wrote }));
            }
        }
        for (worker, deliveries) in mail.into_iter().enumerate() {
            self.node.post(worker, Mail::Deliver(deliveries));
        }
    }

    /// Asks full nodes to take replicas without waiting for a down member: this stopping node has the last.
    pub fn ask_for_copies(&self) {
        self.node.post(0, Mail::AskForCopies);
    }

    /// Makes the [`crate::Proposer`] hand over every partition that has a replica, before shutdown.
    pub fn hand_over_all(&self) {
        self.node.serving.hands_over_all.store(true, Ordering::Release);
    }

    /// Sets whether the lease is considered lost. Commands are then refused at once instead of deferred, and
    /// stale reads are served if they are enabled.
    pub fn set_cut_off(&self, is_cut_off: bool) {
        if self.node.serving.is_cut_off.swap(is_cut_off, Ordering::AcqRel) != is_cut_off {
            if is_cut_off {
                self.give_up_replies();
            }
            self.node.changed();
        }
    }

    /// Whether [`Shared::fence`] was called.
    pub fn is_fenced(&self) -> bool {
        self.node.serving.is_fenced.load(Ordering::SeqCst)
    }

    /// While data is being loaded, most commands are refused with LOADING. Loads may be nested.
    pub fn set_loading(&self, loading: bool) {
        let mut loads = self.node.serving.loads.lock();
        *loads = if loading { *loads + 1 } else { loads.saturating_sub(1) };
        self.node.shortcuts.set(Reason::Loading, *loads > 0);
    }

    /// Exempts the connection that is about to be accepted with this socket from LOADING, ACLs, `maxclients`
    /// and `rename-command`. The process itself must hold the other end.
    pub fn expect_loader(&self, fd: i32) {
        self.node.serving.loader_sockets.lock().insert(fd);
    }
}
