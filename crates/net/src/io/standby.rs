//! What becomes of new clients while a thread is in a long turn, with a script or a command on millions of keys: others accept in its
//! place, and get them.

use super::{Connection, Handle};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::io::{self, ErrorKind};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Whoever has been in one turn for longer does not look at new clients soon. Idle threads begin one more often.
const LONG_TURN: Duration = Duration::from_millis(250);
/// Longest wait for a client that somebody else has accepted just now.
const ACCEPT_MAX: Duration = Duration::from_millis(1);

impl Handle {
    /// The thread that gets the next client: each in turn, but for those that are in a long one.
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

/// The listener of the first thread, as another one has it.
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

    /// Accepts who waits if all threads before this one are in long turns.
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
