//! Long frames that arrive in pieces, and the memory reserved for them.
//!
//! A long request's sender waits after the first piece for a reservation here ([`Status::Proceed`]). That
//! lasts until the replicas have the write, but not during a lock wait: the lock's holder may need memory.

use crate::base::SlabId;
use crate::shared::{LARGE_BYTES, Mail, Reservation, STALL_MAX};
use crate::wire::{Status, WITHDRAWN, frame};
use crate::worker::env::Env;
use crate::worker::peer::PeerLinks;
use crate::worker::queues::Queues;
use stdx::{Mono, planted};

/// A request is in its frame and in the record for replicas, and then in that and in the log.
const REQUEST_COPIES: u64 = 2;

/// What a link has received of long frames.
#[derive(Default)]
pub(crate) struct Inbox {
    /// The start of a frame.
    pub(super) pieces: Vec<u8>,
    /// The reservation for that frame, if it is a request.
    pub(super) admission: Option<Admission>,
    /// Reservations of requests whose replies wait for commits, by id.
    pub(crate) unconfirmed: Vec<(u64, Reservation)>,
}

pub(super) struct Admission {
    pub(super) id: u64,
    pub(super) reservation: Reservation,
    /// When the sender was told to proceed.
    granted_at: Option<Mono>,
}

impl Inbox {
    /// Whether a frame has begun to arrive.
    pub(crate) fn is_receiving(&self) -> bool {
        !self.pieces.is_empty()
    }

    pub(crate) fn buffered_bytes(&self) -> usize {
        self.pieces.capacity()
    }

    /// The request that waits for memory.
    pub(crate) fn waiting(&self) -> Option<u64> {
        self.admission.as_ref().filter(|it| it.granted_at.is_none()).map(|it| it.id)
    }

    /// A request no longer waits for commits.
    #[inline]
    pub(crate) fn answered(&mut self, id: u64) {
        if !self.unconfirmed.is_empty() {
            self.unconfirmed.retain(|(other, _)| *other != id);
        }
    }
}

impl PeerLinks {
    /// Reserves memory for a request of which `bytes` are still to come.
    pub(super) fn ask_for_room(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        link_id: SlabId,
        id: u64,
        bytes: u32,
    ) {
        let waker = || env.waker(move || Mail::Admit(link_id));
        let is_large = bytes as usize > LARGE_BYTES && !planted("admit-without-room");
        let reservation =
            is_large.then(|| env.memory.usage.reserve_for_peer(u64::from(bytes) * REQUEST_COPIES, waker));
        match (reservation.flatten(), self.links.get_mut(link_id)) {
            (Some(reservation), Some(link)) => {
                link.inbox.admission = Some(Admission { id, reservation, granted_at: None });
                self.admit_request(env, queues, link_id);
            }
            _ => self.respond(env, queues, link_id, id, Status::Proceed, &[]),
        }
    }

    /// Tells the sender of a long request to proceed, if its reservation has been granted.
    pub(crate) fn admit_request(&mut self, env: &Env, queues: &mut Queues, link_id: SlabId) {
        let admission = self.links.get_mut(link_id).and_then(|link| link.inbox.admission.as_mut());
        if let Some(admission) = admission.filter(|it| it.granted_at.is_none() && it.reservation.is_granted())
        {
            admission.granted_at = Some(env.now);
            let id = admission.id;
            self.respond(env, queues, link_id, id, Status::Proceed, &[]);
        }
    }

    /// Releases the reservation of a sender that has stalled mid-request, so that others need not wait.
    pub(crate) fn release_stalled_request(&mut self, env: &Env, link_id: SlabId) {
        let Some(link) = self.links.get_mut(link_id) else { return };
        let is_stalled = |at: Mono| env.now.since(at.max(link.outbox.progress_at)) > STALL_MAX;
        link.inbox.admission.take_if(|it| it.granted_at.is_some_and(is_stalled));
    }

    /// Takes a piece. Returns its frame if that is whole now, with the memory reserved for it.
    pub(crate) fn take_piece(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        link_id: SlabId,
        left: u32,
        bytes: &[u8],
    ) -> Option<(Vec<u8>, Option<Reservation>)> {
        let link = self.links.get_mut(link_id)?;
        link.outbox.progress_at = env.now;
        let inbox = &mut link.inbox;
        if left == WITHDRAWN {
            (inbox.pieces, inbox.admission) = (Vec::new(), None);
            return None;
        }
        let request = frame::request_id(bytes).filter(|_| !inbox.is_receiving());
        // The first piece of a request is only its head.
        inbox.pieces.reserve_exact(bytes.len() + if request.is_some() { 0 } else { left as usize });
        inbox.pieces.extend_from_slice(bytes);
        if left > 0 {
            self.ask_for_room(env, queues, link_id, request?, left);
            return None;
        }
        Some((std::mem::take(&mut inbox.pieces), inbox.admission.take().map(|it| it.reservation)))
    }
}
