//! A safe wrapper of io_uring, which hands this server's memory to the kernel.
//!
//! Safety rests on the ownership of each operation's bytes:
//!
//! ```text
//! receive   the kernel picks one of the ring's BUFFERS_COUNT buffers; a completion turns it into a `Filled`,
//!           which no other code can make or copy, and `take` gives it back to the kernel
//! send      the `Outgoing` moves into the ring and comes back with the completion
//! the rest  has no memory: accepts, wake-ups and hang-ups are operations on descriptors
//! ```
//!
//! Dropping the ring first ends every operation, and leaks the memory of those that will not end. Descriptors
//! are borrowed only while an operation is queued: the caller keeps them open until its last completion.
//!
//! Sends come in two kinds. A `Prompt` one never waits for socket buffer space: the kernel runs it during
//! submission and posts a completion only if it falls short, so that a turn's replies do not end the wait for
//! the next requests. A `Patient` one waits for space, and its completion ends the wait.
#![allow(unsafe_code)]

mod buffers;

use super::Outgoing;
use super::sizing::{BUFFERS_COUNT, BufferId, MEMORY_BYTES, Sizing, used_bytes_max};
use buffers::Buffers;
use io_uring::squeue::{Entry, Flags};
use io_uring::types::{CancelBuilder, Fd, SubmitArgs, Timespec};
use io_uring::{EnterFlags, IoUring, cqueue, opcode};
use slab::Slab;
use std::io;
use std::mem::ManuallyDrop;
use std::net::TcpStream;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use stdx::Mono;

/// Size of the submission queue; more operations cost a system call in the middle of a turn.
const SUBMISSIONS_MAX: u32 = 1024;
/// The same for all rings together, which then take 2 MB. A kernel may charge them to the user's limit of
/// locked memory, usually 8 MB.
const ALL_SUBMISSIONS_MAX: usize = 16 * 1024;
/// Completions that fit before the kernel has to keep them aside.
const COMPLETIONS_PER_SUBMISSION: u32 = 4;
/// The buffers' group; there is only one.
const GROUP: u16 = 0;
/// Most bytes per send; the next sends the rest. This shows a slow client's progress on a long reply.
const SEND_BYTES_MAX: usize = 1 << 20;
/// Longest wait for the operations of a ring that is dropped, and in how many steps.
const DROP_STEP: Duration = Duration::from_millis(20);
const DROP_STEPS_MAX: usize = 50;

const ACCEPT: u64 = 0;
const WAKE: u64 = 1;
const RECEIVE: u64 = 2;
const SEND: u64 = 3;
const HANG_UP: u64 = 4;
const IGNORED: u64 = 5;
const KIND_SHIFT: u32 = 60;

/// The owner of an operation: a slot in the caller's table, and the slot's generation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Token {
    /// The slot.
    pub index: u32,
    /// The slot's generation; only the lower 28 bits count.
    pub generation: u32,
}

/// Bits of a generation that travel with an operation.
pub(crate) const GENERATION_MASK: u32 = (1 << 28) - 1;

/// A send in flight.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SendId(u32);

/// How a send treats a socket that is full.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SendMode {
    /// Sends what fits.
    Prompt,
    /// Waits until everything is sent.
    Patient,
}

static NEXT_RING_ID: AtomicU64 = AtomicU64::new(0);

/// A buffer with received bytes.
#[derive(Debug)]
pub struct Filled {
    /// The [`Ring::id`] of the ring that owns the buffer.
    ring: u64,
    buffer: BufferId,
    len: usize,
}

/// What has happened.
#[derive(Debug)]
#[allow(missing_docs, reason = "each variant describes its fields")]
pub enum Completion {
    /// A client has connected, or accepting failed; without `more`, accepting has ended.
    Accepted { result: io::Result<TcpStream>, more: bool },
    /// Another thread has woken this one; without `more`, this was the last time.
    Woken { more: bool },
    /// Bytes have arrived, `None` being the end of the stream; without `more`, receiving has ended.
    Received { token: Token, result: io::Result<Option<Filled>>, more: bool },
    /// The watch of a socket has ended: the peer has closed its side or reset the connection, or it was cancelled.
    HungUp { token: Token, is_reset: bool },
    /// A send has ended. `outgoing` counts what was sent, which after an error may be less than everything.
    Sent { token: Token, outgoing: Outgoing, error: Option<io::Error> },
}

/// How long completions may gather before a wait ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Gather {
    /// This many completions end the wait at once.
    pub count: u32,
    /// After this many microseconds, one completion is enough.
    pub longest_us: u32,
}

impl Gather {
    /// The first ends the wait.
    const NOTHING: Gather = Gather { count: 1, longest_us: 0 };
}

/// `struct io_uring_getevents_arg` of io_uring_enter(2). The crate's version lacks the time to gather.
#[repr(C)]
struct WaitArguments {
    mask: u64,
    mask_bytes: u32,
    gather_us: u32,
    time: *const Timespec,
}

struct Sending {
    token: Token,
    outgoing: Outgoing,
    send_mode: SendMode,
}

/// An io_uring with its receive buffers. Used by one thread, the one that called [`Ring::enable`].
pub struct Ring {
    uring: IoUring,
    buffers: ManuallyDrop<Buffers>,
    sizing: Sizing,
    sends: ManuallyDrop<Slab<Sending>>,
    /// Prompt sends, each of which ends with the submission of the queue.
    prompt: Vec<u32>,
    /// Operations whose last completion is still to come.
    under_way: usize,
    /// No other ring of the process has had it. An address would not do: a `Filled` may outlive its ring.
    id: u64,
    /// Each `Filled` that exists.
    filled: usize,
    /// The kernel fills buffers only while this thread is in a call on the ring.
    fills_only_when_asked: bool,
}

impl Ring {
    /// Sets up a ring and its buffers, not enabled yet: it then belongs to the thread that enables it.
    /// It is sized to be one of `rings`.
    pub fn new(rings: usize) -> io::Result<Ring> {
        let submissions = SUBMISSIONS_MAX.min((ALL_SUBMISSIONS_MAX / rings.next_power_of_two()) as u32);
        let deferred = build(true, submissions);
        // The feature stands for Linux 6.12, which never hands a multishot receive to a kernel thread.
        let fills_only_when_asked = deferred.as_ref().is_ok_and(|it| it.params().is_feature_min_timeout());
        let uring = deferred.or_else(|_| build(false, submissions))?;
        let buffers = Buffers::new(used_bytes_max(rings))?;
        // SAFETY: the entries are page-aligned and live until `Drop` has seen the last operation end; if it
        // has not, they are leaked.
        unsafe {
            uring.submitter().register_buf_ring_with_flags(
                buffers.entries.as_ptr() as u64,
                BUFFERS_COUNT,
                GROUP,
                0,
            )?;
        }
        Ok(Ring {
            uring,
            buffers: ManuallyDrop::new(buffers),
            sizing: Sizing::default(),
            sends: ManuallyDrop::new(Slab::new()),
            prompt: Vec::new(),
            under_way: 0,
            id: NEXT_RING_ID.fetch_add(1, Ordering::Relaxed),
            filled: 0,
            fills_only_when_asked,
        })
    }

    /// Makes the ring the calling thread's.
    pub fn enable(&mut self) -> io::Result<()> {
        self.uring.submitter().register_enable_rings()
    }

    /// Accepts clients until cancelled.
    pub(super) fn accept(&mut self, listener: &impl AsFd) -> io::Result<()> {
        let fd = Fd(listener.as_fd().as_raw_fd());
        self.push(
            opcode::AcceptMulti::new(fd).flags(libc::SOCK_CLOEXEC).build().user_data(ACCEPT << KIND_SHIFT),
        )
    }

    /// Reports every write to an eventfd. Its counter is never read: a write wakes whatever it is.
    pub(super) fn watch(&mut self, event: &impl AsFd) -> io::Result<()> {
        let events = u32::from(libc::POLLIN.unsigned_abs());
        let poll = opcode::PollAdd::new(Fd(event.as_fd().as_raw_fd()), events).multi(true);
        self.push(poll.build().user_data(WAKE << KIND_SHIFT))
    }

    /// Reports once that the peer has hung up, whether or not its bytes were read.
    pub(super) fn watch_hang_up(&mut self, socket: &impl AsFd, token: Token) -> io::Result<()> {
        let events = u32::from(libc::POLLRDHUP.unsigned_abs());
        let poll = opcode::PollAdd::new(Fd(socket.as_fd().as_raw_fd()), events);
        self.push(poll.build().user_data(pack(HANG_UP, token)))
    }

    /// Receives until the stream ends, buffers run out, or it is cancelled.
    pub fn receive(&mut self, socket: &impl AsFd, token: Token) -> io::Result<()> {
        let fd = Fd(socket.as_fd().as_raw_fd());
        self.push(opcode::RecvMulti::new(fd, GROUP).build().user_data(pack(RECEIVE, token)))
    }

    /// Receives at most one buffer.
    pub(super) fn receive_once(&mut self, socket: &impl AsFd, token: Token) -> io::Result<()> {
        let receive =
            opcode::Recv::new(Fd(socket.as_fd().as_raw_fd()), std::ptr::null_mut(), 0).buf_group(GROUP);
        self.push(receive.build().flags(Flags::BUFFER_SELECT).user_data(pack(RECEIVE, token)))
    }

    /// Sends what is unsent of `outgoing`.
    pub fn send(
        &mut self,
        socket: &impl AsFd,
        token: Token,
        outgoing: Outgoing,
        send_mode: SendMode,
    ) -> io::Result<SendId> {
        let rest = outgoing.unsent();
        let len = rest.len().min(SEND_BYTES_MAX);
        let mut flags = libc::MSG_NOSIGNAL | libc::MSG_WAITALL;
        let mut entry_flags = Flags::empty();
        if send_mode == SendMode::Prompt {
            // With WAITALL less than everything is a failure, and failures are reported in spite of the flag.
            flags |= libc::MSG_DONTWAIT;
            entry_flags = Flags::SKIP_SUCCESS;
        }
        let fd = Fd(socket.as_fd().as_raw_fd());
        let send = opcode::Send::new(fd, rest.as_ptr(), u32::try_from(len).expect("at most SEND_BYTES_MAX"));
        let id =
            u32::try_from(self.sends.insert(Sending { token, outgoing, send_mode })).expect("sends are few");
        let entry =
            send.flags(flags).build().flags(entry_flags).user_data(SEND << KIND_SHIFT | u64::from(id));
        self.push(entry)?;
        if send_mode == SendMode::Prompt {
            self.prompt.push(id);
        }
        Ok(SendId(id))
    }

    /// Ends accepting; its last completion marks the end.
    pub(super) fn cancel_accept(&mut self) -> io::Result<()> {
        self.cancel(CancelBuilder::user_data(ACCEPT << KIND_SHIFT))
    }

    /// Ends a receive; its last completion marks the end.
    pub(super) fn cancel_receive(&mut self, token: Token) -> io::Result<()> {
        self.cancel(CancelBuilder::user_data(pack(RECEIVE, token)))
    }

    /// Ends the watch of a socket; its completion marks the end.
    pub(super) fn cancel_hang_up(&mut self, token: Token) -> io::Result<()> {
        self.cancel(CancelBuilder::user_data(pack(HANG_UP, token)))
    }

    /// Ends a send; its completion marks the end.
    pub(super) fn cancel_send(&mut self, id: SendId) -> io::Result<()> {
        self.cancel(CancelBuilder::user_data(SEND << KIND_SHIFT | u64::from(id.0)))
    }

    /// Lets `take` have the bytes, then gives the buffer back.
    ///
    /// # Panics
    /// If another ring filled it: the kernel may be writing to this ring's buffer of that number.
    pub fn take<T>(&mut self, filled: Filled, take: impl FnOnce(&[u8]) -> T) -> T {
        assert!(filled.ring == self.id, "the buffer belongs to another ring");
        let taken = take(self.buffers.bytes(&filled));
        let successor = self.sizing.successor(filled.buffer, filled.len);
        self.buffers.give(successor);
        self.filled -= 1;
        taken
    }

    /// Returns the buffers' pages to the system if little has arrived lately.
    pub(super) fn release_idle_buffers(&mut self, now: Mono) {
        let is_drained = self.uring.completion().is_empty() && !self.uring.submission().cq_overflow();
        if self.fills_only_when_asked && is_drained && self.filled == 0 && self.sizing.has_become_idle(now) {
            // SAFETY: our own mapping, in which no buffer has unread bytes or is being filled.
            if unsafe {
                libc::madvise(self.buffers.memory.as_ptr().cast(), MEMORY_BYTES, libc::MADV_DONTNEED)
            } != 0
            {
                tracing::debug!(error = %io::Error::last_os_error(), "releasing receive buffers");
            }
        }
    }

    /// Operations that have not ended.
    pub(super) fn under_way(&self) -> usize {
        self.under_way
    }

    /// Submits what is queued without waiting for anything.
    pub fn submit(&mut self) -> io::Result<()> {
        ignore_transient(self.uring.submit())
    }

    /// Submits the queue, waits at most `timeout` for a completion, and appends completions to `happened`.
    pub(crate) fn wait(&mut self, timeout: Duration, happened: &mut Vec<Completion>) -> io::Result<()> {
        self.wait_for(Gather::NOTHING, timeout, happened)
    }

    /// Like `wait`, but batches completions as `gather` says. Kernels before Linux 6.12 do not batch.
    pub fn wait_for(
        &mut self,
        gather: Gather,
        timeout: Duration,
        happened: &mut Vec<Completion>,
    ) -> io::Result<()> {
        let time = Timespec::from(timeout);
        loop {
            if timeout.is_zero() {
                ignore_transient(self.look())?;
            } else if gather.count > 1 && self.uring.params().is_feature_min_timeout() {
                ignore_transient(self.enter(gather, &time))?;
            } else {
                ignore_transient(
                    self.uring.submitter().submit_with_args(1, &SubmitArgs::new().timespec(&time)),
                )?;
            }
            self.reap(happened);
            if !self.uring.submission().cq_overflow() {
                break;
            }
        }
        if self.uring.submission().is_empty() {
            self.end_prompt_sends(happened);
        }
        Ok(())
    }

    /// Submits what is queued and takes what has happened: no timer is set for a wait of no time.
    fn look(&mut self) -> io::Result<usize> {
        let queued = u32::try_from(self.uring.submission().len()).expect("the queue is small");
        // SAFETY: there are no arguments. What is queued was checked by `push`.
        unsafe { self.uring.submitter().enter::<()>(queued, 0, EnterFlags::GETEVENTS.bits(), None) }
    }

    fn enter(&mut self, gather: Gather, time: &Timespec) -> io::Result<usize> {
        let queued = u32::try_from(self.uring.submission().len()).expect("the queue is small");
        let flags = (EnterFlags::GETEVENTS | EnterFlags::EXT_ARG).bits();
        let arguments = WaitArguments { mask: 0, mask_bytes: 0, gather_us: gather.longest_us, time };
        // SAFETY: the arguments, and the time they point to, live until the call returns, and are laid out as
        // the kernel reads them. What is queued was checked by `push`.
        unsafe { self.uring.submitter().enter(queued, gather.count, flags, Some(&arguments)) }
    }

    fn reap(&mut self, happened: &mut Vec<Completion>) {
        loop {
            // Ends the borrow of the queue, which tells the kernel that the entry's place is free.
            let entry = self.uring.completion().next();
            let Some(entry) = entry else { return };
            happened.extend(self.completed(&entry));
        }
    }

    /// Call once all is submitted and reaped: a prompt send without a completion has fully succeeded.
    fn end_prompt_sends(&mut self, happened: &mut Vec<Completion>) {
        for id in self.prompt.drain(..) {
            let Sending { token, mut outgoing, .. } = self.sends.remove(id as usize);
            let len = outgoing.unsent().len().min(SEND_BYTES_MAX);
            outgoing.sent(len);
            self.under_way -= 1;
            happened.push(Completion::Sent { token, outgoing, error: None });
        }
    }

    fn completed(&mut self, entry: &cqueue::Entry) -> Option<Completion> {
        let data = entry.user_data();
        let more = cqueue::more(entry.flags());
        let kind = data >> KIND_SHIFT;
        if !more && kind != IGNORED {
            self.under_way -= 1;
        }
        let result = usize::try_from(entry.result());
        let error = || io::Error::from_raw_os_error(-entry.result());
        match kind {
            ACCEPT => {
                // SAFETY: the kernel has opened this descriptor for us just now; nothing else owns it.
                let stream = result.map(|_| unsafe { OwnedFd::from_raw_fd(entry.result()) }.into());
                Some(Completion::Accepted { result: stream.map_err(|_| error()), more })
            }
            WAKE => Some(Completion::Woken { more }),
            HANG_UP => {
                let is_reset = result.is_ok() && entry.result() & i32::from(libc::POLLERR) != 0;
                Some(Completion::HungUp { token: unpack(data), is_reset })
            }
            RECEIVE => {
                let filled = cqueue::buffer_select(entry.flags()).map(BufferId).map(|buffer| Filled {
                    ring: self.id,
                    buffer,
                    len: result.unwrap_or(0).min(buffer.extent().1),
                });
                let filled = match filled {
                    Some(empty) if empty.len == 0 => {
                        self.buffers.give(empty.buffer);
                        None
                    }
                    other => other,
                };
                self.filled += usize::from(filled.is_some());
                let result = result.map(|_| filled).map_err(|_| error());
                Some(Completion::Received { token: unpack(data), result, more })
            }
            SEND => {
                let id = data as u32;
                let Sending { token, mut outgoing, send_mode } = self.sends.remove(id as usize);
                if send_mode == SendMode::Prompt {
                    self.prompt.retain(|prompt| *prompt != id);
                }
                outgoing.sent(result.unwrap_or(0));
                let full = entry.result() == -libc::EAGAIN;
                let error = (result.is_err() && !full).then(error);
                Some(Completion::Sent { token, outgoing, error })
            }
            _ => None,
        }
    }

    fn cancel(&mut self, what: CancelBuilder) -> io::Result<()> {
        let entry = opcode::AsyncCancel2::new(what).build().flags(Flags::SKIP_SUCCESS);
        self.push(entry.user_data(IGNORED << KIND_SHIFT))?;
        // Cancellations complete with the last completion of what they cancel.
        self.under_way -= 1;
        Ok(())
    }

    fn push(&mut self, entry: Entry) -> io::Result<()> {
        if self.uring.submission().is_full() {
            self.uring.submit()?;
        }
        // SAFETY: what the entry points to, if anything, is the heap memory of a `Sending` in `self.sends`,
        // which stays there, unchanged, until its completion, or for good.
        unsafe { self.uring.submission().push(&entry) }
            .map_err(|_| io::Error::other("the kernel takes no submissions"))?;
        self.under_way += 1;
        Ok(())
    }
}

impl Drop for Ring {
    fn drop(&mut self) {
        let mut happened = Vec::new();
        for _ in 0..DROP_STEPS_MAX {
            if self.under_way == 0 {
                break;
            }
            let ended = self.cancel(CancelBuilder::any()).and_then(|()| self.wait(DROP_STEP, &mut happened));
            if let Err(error) = ended {
                tracing::error!(%error, "ending the operations of a ring");
                break;
            }
            happened.clear();
        }
        if self.under_way > 0 {
            tracing::error!(
                operations = self.under_way,
                "io_uring operations still pending at close; leaking their buffers"
            );
            return;
        }
        // SAFETY: both are dropped here and never used again. No operation is in flight, so the kernel
        // neither reads sends nor fills buffers; their registration only ends with the ring, right after.
        unsafe {
            ManuallyDrop::drop(&mut self.sends);
            if self.uring.submitter().unregister_buf_ring(GROUP).is_ok() {
                ManuallyDrop::drop(&mut self.buffers);
            }
        }
    }
}

/// Ignores harmless errors: a timeout, a signal, or completions that must be reaped first.
fn ignore_transient(outcome: io::Result<usize>) -> io::Result<()> {
    match outcome {
        Ok(_) => Ok(()),
        Err(error) => match error.raw_os_error() {
            Some(libc::ETIME | libc::EINTR | libc::EBUSY | libc::EAGAIN) => Ok(()),
            _ => Err(error),
        },
    }
}

fn pack(kind: u64, token: Token) -> u64 {
    kind << KIND_SHIFT | u64::from(token.generation & GENERATION_MASK) << 32 | u64::from(token.index)
}

fn unpack(data: u64) -> Token {
    Token { index: data as u32, generation: (data >> 32) as u32 & GENERATION_MASK }
}

/// With `deferred`, completions are prepared only when we ask for them (Linux 6.1); otherwise whenever we
/// enter the kernel for any reason, but without interrupting us.
fn build(deferred: bool, submissions: u32) -> io::Result<IoUring> {
    let mut builder = IoUring::builder();
    builder.setup_r_disabled().setup_submit_all().setup_single_issuer();
    builder.setup_cqsize(submissions * COMPLETIONS_PER_SUBMISSION);
    if deferred {
        builder.setup_defer_taskrun();
    } else {
        builder.setup_coop_taskrun();
    }
    let uring = builder.build(submissions)?;
    if !uring.params().is_feature_ext_arg() || !uring.params().is_feature_nodrop() {
        return Err(io::Error::from(io::ErrorKind::Unsupported));
    }
    Ok(uring)
}
