//! A copy of the log for the local syslog daemon: one datagram a line, in the form of RFC 3164.
//!
//! Unlike syslog(3), it never waits: a daemon that hangs must not make the node lose its lease. Lines that cannot
//! be sent are counted, and the count is sent when the daemon reads again.

use std::io::{self, Write};
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{PoisonError, RwLock};
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

/// The values of `syslog-facility`.
pub const FACILITIES: &[&str] =
    &["user", "daemon", "local0", "local1", "local2", "local3", "local4", "local5", "local6", "local7"];
const FACILITY_CODES: [u8; FACILITIES.len()] = [1, 3, 16, 17, 18, 19, 20, 21, 22, 23];
/// A longer message is cut, as rsyslog would cut it.
const MESSAGE_BYTES_MAX: usize = 8_096;

/// The code of the facility, and the tag.
static IDENTITY: RwLock<(u8, String)> = RwLock::new((0, String::new()));

/// The `syslog-*` directives.
#[derive(Debug)]
pub struct Syslog {
    /// Where the daemon listens.
    pub socket: PathBuf,
    /// The name of the program.
    pub ident: String,
    /// One of [`FACILITIES`].
    pub facility: String,
}

impl Syslog {
    /// Fails unless a daemon listens now.
    pub(super) fn probe(&self) -> io::Result<()> {
        UnixDatagram::unbound()?.connect(&self.socket)
    }
}

/// Sends later lines under this name and facility.
pub fn set_syslog_identity(syslog: &Syslog) {
    let at =
        FACILITIES.iter().position(|name| *name == syslog.facility).expect("the directive allows no other");
    let tag = format!("{}[{}]", syslog.ident, std::process::id());
    *IDENTITY.write().unwrap_or_else(PoisonError::into_inner) = (FACILITY_CODES[at], tag);
}

pub(super) struct Sender {
    /// Not connected, so that it outlasts a restart of the daemon.
    socket: UnixDatagram,
    path: PathBuf,

    lines_lost: AtomicU64,
}

impl Sender {
    pub(super) fn open(syslog: &Syslog) -> io::Result<Sender> {
        set_syslog_identity(syslog);
        let socket = UnixDatagram::unbound()?;
        socket.set_nonblocking(true)?;

        Ok(Sender { socket, path: syslog.socket.clone(), lines_lost: AtomicU64::new(0) })
    }

    /// Sends a text that stands for this many lines of the log.
    fn send(&self, level: Level, text: &str, lines: u64) {
        let severity = match level {
            Level::ERROR => 3,
            Level::WARN => 4,
            Level::INFO => 5,
            _ => 7,
        };
        let (facility, tag) = &*IDENTITY.read().unwrap_or_else(PoisonError::into_inner);
        let mut message = format!("<{}>{tag}: {text}", facility * 8 + severity);
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
        if self.socket.send_to(message.as_bytes(), &self.path).is_err() {
            self.lines_lost.fetch_add(lines, Ordering::Relaxed);
        }
    }
}

impl<'a> MakeWriter<'a> for Sender {
    type Writer = Message<'a>;

    fn make_writer(&'a self) -> Message<'a> {
        Message { sender: self, level: Level::INFO }
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> Message<'a> {
        Message { sender: self, level: *event.level() }
    }
}

/// Takes one line, in one write.
pub(super) struct Message<'a> {
    sender: &'a Sender,
    level: Level,
}

impl Write for Message<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let lost = self.sender.lines_lost.swap(0, Ordering::Relaxed);
        if lost > 0 {
            self.sender.send(Level::WARN, &format!("{lost} lines could not be sent to syslog"), lost);
        }
        self.sender.send(self.level, String::from_utf8_lossy(line).trim_end(), 1);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
