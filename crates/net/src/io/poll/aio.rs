//! Reads or writes of many sockets in one system call, without io_uring.
//!
//! Linux's older AIO interface, which containers usually allow, completes socket operations before
//! `io_submit` returns, as `read` and `write` would. With speculation mitigations, two system calls per
//! command take a fifth of a server's time. Sources: io_submit(2), `linux/aio_abi.h`; Majkowski, "io_submit:
//! the epoll alternative you've never heard about", 2019.
#![allow(unsafe_code)]

use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::net::UnixStream;

/// Most sockets of one call.
pub(super) const BATCH_MAX: usize = 30;
/// `IOCB_CMD_PREAD`.
const READ: u16 = 0;
/// `IOCB_CMD_PWRITE`.
const WRITE: u16 = 1;

/// Bytes transferred per socket, in batch order. After a zero, an ordinary call finds out the reason.
pub(super) type Moved = [usize; BATCH_MAX];

/// `struct iocb`.
#[derive(Clone, Copy, Default)]
#[repr(C)]
struct Request {
    data: u64,
    key_and_flags: u64,
    opcode: u16,
    priority: i16,
    fd: i32,
    buffer: u64,
    len: u64,
    unused: [u64; 3],
}

/// `struct io_event`.
#[derive(Clone, Copy, Default)]
#[repr(C)]
struct Completion {
    data: u64,
    request: u64,
    result: i64,
    unused: i64,
}

/// A kernel AIO context, with nothing in flight between calls.
pub(super) struct Aio(libc::c_ulong);

impl Aio {
    /// A context that was seen to work.
    /// Fails if the kernel lacks or forbids AIO, has no context left (`fs.aio-max-nr`), or rejects sockets.
    pub(super) fn new() -> io::Result<Aio> {
        let mut context: libc::c_ulong = 0;
        // SAFETY: only `context` is written (io_setup(2)).
        if unsafe { libc::syscall(libc::SYS_io_setup, BATCH_MAX, &raw mut context) } != 0 {
            return Err(io::Error::last_os_error());
        }
        let mut aio = Aio(context);
        aio.wait(&mut [])?;
        let (near, far) = UnixStream::pair()?;
        let mut byte = [0];
        far.set_nonblocking(true)?;
        aio.write([(near.as_fd(), &[1][..])].into_iter());
        aio.read([(far.as_fd(), &mut byte[..])].into_iter());
        if byte == [1] { Ok(aio) } else { Err(ErrorKind::Unsupported.into()) }
    }

    /// Reads each non-blocking socket into its buffer. Sockets beyond [`BATCH_MAX`] are skipped.
    pub(super) fn read<'a>(
        &mut self,
        sockets: impl Iterator<Item = (BorrowedFd<'a>, &'a mut [u8])>,
    ) -> Moved {
        let parts = sockets.map(|(socket, room)| (socket, room.as_mut_ptr().expose_provenance(), room.len()));
        // SAFETY: each buffer is lent for writing until this returns.
        unsafe { self.run(READ, parts) }
    }

    /// Writes what each socket accepts, like `read`. A closed peer raises SIGPIPE, which Rust ignores.
    pub(super) fn write<'a>(&mut self, sockets: impl Iterator<Item = (BorrowedFd<'a>, &'a [u8])>) -> Moved {
        let parts = sockets.map(|(socket, bytes)| (socket, bytes.as_ptr().expose_provenance(), bytes.len()));
        // SAFETY: each buffer is lent for reading until this returns.
        unsafe { self.run(WRITE, parts) }
    }

    /// # Safety
    /// Until this returns, each part must be memory that the kernel may access as `opcode` says.
    unsafe fn run<'a>(
        &mut self,
        opcode: u16,
        parts: impl Iterator<Item = (BorrowedFd<'a>, usize, usize)>,
    ) -> Moved {
        let mut requests = [Request::default(); BATCH_MAX];
        let mut list = [std::ptr::null_mut(); BATCH_MAX];
        let mut count = 0;
        for (request, (socket, address, len)) in requests.iter_mut().zip(parts) {
            (request.data, request.opcode, request.fd) = (count as u64, opcode, socket.as_raw_fd());
            (request.buffer, request.len) = (address as u64, len as u64);
            list[count] = std::ptr::from_mut(request);
            count += 1;
        }
        // SAFETY: `list` begins with `count` requests, which the kernel reads and marks during the call; the
        // caller vouches for their buffers, and the kernel is done with them after the wait below.
        let taken = unsafe { libc::syscall(libc::SYS_io_submit, self.0, count, list.as_mut_ptr()) };
        // An error says that none was taken.
        let completions = &mut [Completion::default(); BATCH_MAX][..usize::try_from(taken).unwrap_or(0)];
        self.wait(completions).expect("the call worked when this was made, and has no other way to fail");
        let mut moved = [0; BATCH_MAX];
        for completion in completions {
            moved[completion.data as usize] = usize::try_from(completion.result).unwrap_or(0);
        }
        moved
    }

    /// Waits until `room` is filled with completions.
    fn wait(&mut self, mut room: &mut [Completion]) -> io::Result<()> {
        loop {
            let len = room.len();
            let for_ever = std::ptr::null::<libc::timespec>();
            // SAFETY: at most `len` completions are written (io_getevents(2)).
            let got = unsafe {
                libc::syscall(libc::SYS_io_getevents, self.0, len, len, room.as_mut_ptr(), for_ever)
            };
            match usize::try_from(got).map_err(|_| io::Error::last_os_error()) {
                Ok(got) if got == len => return Ok(()),
                Ok(got) => room = &mut room[got..],
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }
}

impl Drop for Aio {
    fn drop(&mut self) {
        // SAFETY: the context is this one's alone, and nothing is in flight in it (io_destroy(2)).
        unsafe { libc::syscall(libc::SYS_io_destroy, self.0) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};

    fn pairs(count: usize) -> (Vec<UnixStream>, Vec<UnixStream>) {
        let (near, far): (Vec<_>, Vec<_>) = (0..count).map(|_| UnixStream::pair().expect("sockets")).unzip();
        near.iter().for_each(|socket| socket.set_nonblocking(true).expect("a socket"));
        (near, far)
    }

    #[test]
    fn each_socket_is_read_into_its_own_buffer_and_none_is_waited_for() {
        let (near, mut far) = pairs(BATCH_MAX + 1);
        for (len, mut socket) in far.iter().enumerate() {
            socket.write_all(&vec![len as u8; len]).expect("room");
        }
        let (silent, ended) = pairs(1);
        drop(ended);
        far.clear();
        let (waiting, _open) = pairs(1);
        let mut rooms = [[0u8; 8]; BATCH_MAX + 1];
        let sockets = waiting.iter().chain(&silent).chain(&near[2..]).map(AsFd::as_fd);
        let mut aio = Aio::new().expect("a kernel that has it");
        let moved = aio.read(sockets.zip(rooms.iter_mut().map(|room| &mut room[..])));
        assert_eq!(moved[..2], [0, 0]);
        for (len, room) in rooms.iter().enumerate().take(BATCH_MAX).skip(2) {
            assert_eq!(room[..moved[len]], vec![len as u8; len.min(8)]);
        }
        assert_eq!(rooms[BATCH_MAX], [0; 8], "it is left out");
    }

    #[test]
    fn a_socket_that_is_full_or_broken_holds_no_other_up() {
        let (near, mut far) = pairs(3);
        drop(far.remove(1));
        let (much, mut heard) = (vec![7; 16 << 20], [0; 4]);
        let mut aio = Aio::new().expect("a kernel that has it");
        let moved = aio.write(near.iter().map(AsFd::as_fd).zip([&much[..], b"lost", b"last"]));
        assert!((1..much.len()).contains(&moved[0]));
        assert_eq!(moved[1..3], [0, 4]);
        far[1].read_exact(&mut heard).expect("it was sent");
        assert_eq!(&heard, b"last");
    }
}
