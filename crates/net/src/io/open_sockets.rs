//! The sockets of all I/O threads, so that another thread can peek at their input or close them.

use super::sockets::Place;
use node::Unread;
use parking_lot::Mutex;
use rustix::net::{RecvFlags, Shutdown};
use std::collections::HashMap;
use std::os::fd::AsFd;
use std::sync::Arc;

/// Bytes peeked from each socket.
const LOOK_BYTES: usize = 4096;

/// A socket that is read elsewhere.
pub(super) type Socket = Arc<dyn AsFd + Send + Sync>;

/// What others may know of a socket.
pub(super) struct Shown {
    pub(super) socket: Socket,
    /// Only its own thread can read it.
    pub(super) is_encrypted: bool,
}

/// Sockets by the worker that reads them and their places there.
#[derive(Default)]
pub(super) struct OpenSockets {
    open: Mutex<HashMap<(usize, Place), Shown>>,
    /// Sockets of drained clients, from [`OpenSockets::keep_ended`] on. They stay open until the process
    /// exits: closing a socket with unread input would discard the replies that are still in flight.
    ended: Mutex<Option<Vec<Socket>>>,
}

impl OpenSockets {
    pub(super) fn add(&self, worker: usize, place: Place, shown: Shown) {
        self.open.lock().insert((worker, place), shown);
    }

    /// To be called before the socket is closed.
    pub(super) fn remove(&self, worker: usize, place: Place) {
        let shown = self.open.lock().remove(&(worker, place));
        if let (Some(Shown { socket, .. }), Place::Client(_), Some(ended)) =
            (shown, place, &mut *self.ended.lock())
        {
            if let Err(error) = rustix::net::shutdown(socket.as_fd(), Shutdown::Write) {
                tracing::debug!(%error, "this client is gone already");
            }
            ended.push(socket);
        }
    }

    /// A worker's thread has ended, and its sockets with it.
    pub(super) fn remove_all_of(&self, worker: usize) {
        self.open.lock().retain(|(of, _), _| *of != worker);
    }

    /// From now on a removed client's socket is only shut down for writing, not closed.
    pub(super) fn keep_ended(&self) {
        self.ended.lock().get_or_insert_default();
    }

    /// How many clients there are.
    pub(super) fn clients(&self) -> usize {
        self.open.lock().keys().filter(|(_, place)| matches!(place, Place::Client(_))).count()
    }

    /// Peeks at the unread input of the unencrypted sockets.
    pub(super) fn unread(&self, look: &mut dyn FnMut(Unread<'_>)) {
        let mut buffer = [0; LOOK_BYTES];
        let open = self.open.lock();
        for ((worker, place), Shown { socket, .. }) in open.iter().filter(|(_, shown)| !shown.is_encrypted) {
            let flags = RecvFlags::PEEK | RecvFlags::DONTWAIT;
            // No data, or the peer is gone: the socket's own thread handles that.
            let Ok((length, _)) = rustix::net::recv(socket.as_fd(), &mut buffer[..], flags) else { continue };
            let connection = match place {
                Place::Client(key) => Some(*key),
                Place::Link(_) => None,
            };
            if let Some(bytes) = buffer.get(..length).filter(|bytes| !bytes.is_empty()) {
                look(Unread { worker: *worker, connection, bytes });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::{Ipv4Addr, TcpListener, TcpStream};

    #[test]
    fn looking_takes_nothing_away() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let mut client = TcpStream::connect(listener.local_addr().expect("bound")).expect("it listens");
        let stream = Arc::new(listener.accept().expect("a client").0);
        let (sockets, place) =
            (OpenSockets::default(), Place::Link(node::SlabId { index: 1, generation: 1 }));
        let socket = Arc::clone(&stream) as Socket;
        sockets.add(3, place, Shown { socket, is_encrypted: false });
        let seen = || {
            let mut seen = Vec::new();
            sockets
                .unread(&mut |unread| seen.push((unread.worker, unread.connection, unread.bytes.to_vec())));
            seen
        };
        assert!(seen().is_empty(), "and no client waits");
        client.write_all(b"abc").expect("a short word");
        while seen().is_empty() {
            std::thread::yield_now();
        }
        assert_eq!(seen(), [(3, None, b"abc".to_vec())]);
        let mut read = [0; 3];
        (&*stream).read_exact(&mut read).expect("it is still there");
        assert_eq!(&read, b"abc");
        sockets.remove(3, place);
        assert_eq!(Arc::strong_count(&stream), 1);
    }
}
