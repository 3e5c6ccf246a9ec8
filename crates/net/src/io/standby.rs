//! Keeps accepting clients while a thread is in a long turn (a script, or a command on millions of keys):
//! other threads accept in its place and serve the new clients.

use super::{Connection, Handle};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::io::{self, ErrorKind};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A thread whose turn has lasted longer counts as busy. Idle threads begin turns more often than this.
const LONG_TURN: Duration = Duration::from_millis(250);
/// Longest wait in `accept`, in case another thread has just taken the client.
const ACCEPT_MAX: Duration = Duration::from_millis(1);

impl Handle {
    /// The thread that gets the next client: round-robin, skipping those in a long turn.
    pub(super) fn next_worker(&self) -> usize {
        let workers = self.workers();
        let first = self.common.dealt.fetch_add(1, Ordering::Relaxed);
        let mut others = (first..first + workers).map(|worker| worker % workers);
        others.find(|worker| !self.is_busy(*worker)).unwrap_or(first % workers)
    }

    fn is_busy(&self, worker: usize) -> bool {
        let shared = self.common.shared.upgrade();
        shared.is_some_and(|shared| shared.turn_time(worker, shared.clock().mono()) > LONG_TURN)
    }
}

/// Another thread's duplicate of the first thread's listener.
pub(super) struct Standby {
    listener: TcpListener,
    /// The thread that has this one.
    worker: usize,
}

impl Standby {
    pub(super) fn new(listener: &TcpListener, worker: usize) -> io::Result<Standby> {
        let listener = listener.try_clone()?;
        socket2::SockRef::from(&listener).set_read_timeout(Some(ACCEPT_MAX))?;
        Ok(Standby { listener, worker })
    }

    /// Accepts pending clients if all threads before this one are in long turns.
    // The scenario `shared-lines` finds this function by its symbol.
    #[inline(never)]
    pub(super) fn stand_in(&self, handle: &Handle) -> io::Result<()> {
        if !(0..self.worker).all(|worker| handle.is_busy(worker)) {
            return Ok(());
        }
        while let Some(stream) = self.accept()? {
            handle.adopt_client(Connection::from(stream));
        }
        Ok(())
    }

    fn accept(&self) -> io::Result<Option<TcpStream>> {
        let mut waiting = [PollFd::new(&self.listener, PollFlags::IN)];
        if poll(&mut waiting, Some(&Timespec { tv_sec: 0, tv_nsec: 0 }))? == 0 {
            return Ok(None);
        }
        match self.listener.accept() {
            Ok((stream, _)) => {
                stream.set_nonblocking(true)?;
                Ok(Some(stream))
            }
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
