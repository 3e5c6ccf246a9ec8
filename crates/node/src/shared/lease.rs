//! Whether this node may serve: its lease, fencing, and loss of the quorum.

use super::Shared;
use super::mail::Mail;
use crate::base::reply_to::{Delivery, ReplyTo};
use std::sync::atomic::Ordering;

impl Shared {
    /// Stops serving until a restart, whatever map and lease say: acknowledged writes would not be durable.
    pub fn fence(&self) {
        self.is_fenced.store(true, Ordering::SeqCst);
        self.lease.revoke();
        self.is_sole_member.store(false, Ordering::SeqCst);
        self.give_up_replies();
        self.changed();
    }

    /// Fails the replies that wait for replicas or the disk as unconfirmed.
    pub(crate) fn give_up_replies(&self) {
        let mut mail: Vec<Vec<(ReplyTo, Delivery)>> = (0..self.config.workers).map(|_| Vec::new()).collect();
        for cell in self.cells().iter() {
            for (reply_to, wrote) in cell.state.lock().give_up_replies() {
                mail[usize::from(reply_to.worker)].push((reply_to, Delivery::Unconfirmed { wrote }));
            }
        }
        for (worker, deliveries) in mail.into_iter().enumerate() {
            self.post(worker, Mail::Deliver(deliveries));
        }
    }
}
