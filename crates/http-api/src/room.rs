//! Memory reservations for large bodies and responses, in the node's `maxmemory-clients` budget.

use super::Server;
use node::{LARGE_BYTES, Pipe, Reservation};
use std::sync::Arc;
use tokio::sync::Notify;

/// Copies of a value in flight: as JSON, as a command or reply, and in a record or a link's buffer.
const COPIES: u64 = 3;

/// A request's share of that budget.
#[derive(Clone)]
pub(crate) enum Room {
    /// A reservation, pending or granted.
    Reserved { reservation: Arc<Reservation>, granted: Arc<Notify> },
    /// A reply that the node counts as unread, and has reserved memory for if that is short.
    Reply(Arc<Pipe>),
}

impl Room {
    /// Requests memory for a value of this length; `None` if it needs none.
    #[inline]
    pub(crate) fn request(server: &Server, length: usize) -> Option<Room> {
        if length <= LARGE_BYTES {
            return None;
        }
        let granted = Arc::new(Notify::new());
        let notify = Arc::clone(&granted);
        let reservation =
            server.backend.reserve(COPIES * length as u64, Box::new(move || notify.notify_one()))?;
        Some(Room::Reserved { reservation: Arc::new(reservation), granted })
    }

    /// Requests memory, and waits until it is granted.
    pub(crate) async fn take(server: &Server, length: usize) -> Option<Room> {
        let room = Room::request(server, length)?;
        room.wait().await;
        Some(room)
    }

    pub(crate) fn into_reservation(self) -> Option<Reservation> {
        match self {
            Room::Reserved { reservation, .. } => Arc::into_inner(reservation),
            Room::Reply(_) => None,
        }
    }

    pub(crate) fn is_granted(&self) -> bool {
        match self {
            Room::Reserved { reservation, .. } => reservation.is_granted(),
            Room::Reply(_) => true,
        }
    }

    /// Whether others wait for it.
    pub(crate) fn is_contended(&self) -> bool {
        match self {
            Room::Reserved { reservation, .. } => reservation.is_contended(),
            Room::Reply(pipe) => pipe.is_closed(),
        }
    }

    /// The client has read a part of the response.
    pub(crate) fn progressed(&self) {
        if let Room::Reply(pipe) = self {
            pipe.notify();
        }
    }

    pub(crate) async fn wait(&self) {
        while let Room::Reserved { granted, .. } = self
            && !self.is_granted()
        {
            granted.notified().await;
        }
    }
}
