//! Memory reservations for large bodies and responses, in the node's `maxmemory-clients` budget.

use super::Server;
use node::{LARGE_BYTES, Reservation};
use std::sync::Arc;
use tokio::sync::Notify;

/// Copies of a value in flight: as JSON, as a command or reply, and in a record or a link's buffer.
const COPIES: u64 = 3;

/// A request's memory reservation, pending or granted.
#[derive(Clone)]
pub(crate) struct Room {
    reservation: Arc<Reservation>,
    granted: Arc<Notify>,
}

impl Room {
    /// Requests memory for a value of this length; `None` if it needs none.
    #[inline]
    pub(crate) fn request(server: &Server, length: usize) -> Option<Room> {
        if length <= LARGE_BYTES {
            return None;
        }
        let granted = Arc::new(Notify::new());
        let told = Arc::clone(&granted);
        let reservation =
            server.backend.reserve(COPIES * length as u64, Box::new(move || told.notify_one()))?;
        Some(Room { reservation: Arc::new(reservation), granted })
    }

    /// Requests memory, and waits until it is granted.
    pub(crate) async fn take(server: &Server, length: usize) -> Option<Room> {
        let room = Room::request(server, length)?;
        room.wait().await;
        Some(room)
    }

    pub(crate) fn is_granted(&self) -> bool {
        self.reservation.is_granted()
    }

    /// Whether others wait for it.
    pub(crate) fn is_contended(&self) -> bool {
        self.reservation.is_contended()
    }

    pub(crate) async fn wait(&self) {
        while !self.is_granted() {
            self.granted.notified().await;
        }
    }
}
