//! The logs of large requests and large replies, kept by the node that the client is connected to.
//!
//! A reply may become known after its request has left the input buffer. The general path therefore keeps the
//! shortened arguments on the connection; the fast path finds them in the request that it forwarded.

use crate::shared::telemetry::logged_arguments;
use crate::wire::frame::Argv;
use crate::worker::client::connection::Connection;
use crate::worker::{Env, Forward};
use commands::host::CommandLog;
use commands::{Args, Command};

impl Env {
    /// Logs a request of this many bytes if it is large.
    #[inline]
    pub(crate) fn note_request(
        &self,
        connection: &Connection,
        command: &Command,
        args: Args<'_>,
        bytes: usize,
    ) {
        if bytes >= self.limits.large_request_bytes {
            let log = (CommandLog::LargeRequest, self.limits.large_requests_len_max);
            self.log_large(log, connection, &logged_arguments(command, args), bytes);
        }
    }

    /// Logs a command whose reply has this many bytes if that is large.
    #[inline]
    pub(crate) fn note_reply(
        &self,
        connection: &Connection,
        command: &Command,
        args: Args<'_>,
        bytes: usize,
    ) {
        if bytes >= self.limits.large_reply_bytes {
            self.log_large_reply(connection, &logged_arguments(command, args), bytes);
        }
    }

    /// Keeps the arguments of the command that has just opened the connection's last slot.
    pub(crate) fn expect_reply(&self, connection: &mut Connection, command: &Command, args: Args<'_>) {
        if self.limits.large_reply_bytes != usize::MAX {
            let slot = connection.next_slot() - 1;
            connection.unanswered.push_back((slot, logged_arguments(command, args)));
        }
    }

    /// Like [`Env::note_reply`], for a reply that is about to fill a slot and may answer `forward`.
    #[inline]
    pub(crate) fn note_late_reply(
        &self,
        connection: &Connection,
        slot: u64,
        bytes: usize,
        forward: Option<&Forward>,
    ) {
        if bytes >= self.limits.large_reply_bytes {
            self.log_late_reply(connection, slot, bytes, forward);
        }
    }

    #[cold]
    fn log_late_reply(&self, connection: &Connection, slot: u64, bytes: usize, forward: Option<&Forward>) {
        if let Ok(at) = connection.unanswered.binary_search_by_key(&slot, |(slot, _)| *slot) {
            self.log_large_reply(connection, &connection.unanswered[at].1, bytes);
        } else if let Some(request) = forward.and_then(|forward| forward.message.as_command()) {
            let argv: Vec<&[u8]> = request.argv.iter().collect();
            if let Ok(command) = commands::find(Args::new(&argv)) {
                self.note_reply(connection, command, Args::new(&argv), bytes);
            }
        }
    }

    fn log_large_reply(&self, connection: &Connection, logged: &Argv, bytes: usize) {
        self.log_large(
            (CommandLog::LargeReply, self.limits.large_replies_len_max),
            connection,
            logged,
            bytes,
        );
    }

    #[cold]
    fn log_large(&self, log: (CommandLog, usize), connection: &Connection, logged: &Argv, bytes: usize) {
        let client = (connection.session.addr.as_str(), connection.session.name.as_slice());
        self.shared.log_command(log, logged, (self.wall, bytes as u64), client);
    }
}
