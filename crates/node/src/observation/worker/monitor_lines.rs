//! The order of one connection's lines in MONITOR.
//!
//! A script may run later than the commands behind it are sent on, and on another node. Their lines wait for
//! those of its calls, until the script has ended or its request is answered. The commands do not wait.
//! Likewise the line of a write, or of a command in a MULTI, waits until its reply shows that it has run.

use crate::base::{Owner, ReplyTo, SlabId};
use crate::observation::Telemetry;
use commands::Flags;
use commands::server::monitor;
use commands::{Args, Command, Run};
use std::collections::{HashMap, VecDeque};
use std::fmt::Display;
use stdx::Wall;

/// A script whose calls are still to come or to be shown, or a command that may yet be refused.
struct Held {
    /// The place of its request among the connection's replies.
    slot: u64,
    /// Its own line, while it is not known to have run.
    line: Option<Vec<u8>>,
    is_script: bool,
    /// It is part of a MULTI.
    is_queued: bool,
    has_ended: bool,
    calls: Vec<Vec<u8>>,
    /// The connection's commands from here up to the next one that is held.
    following: Vec<Vec<u8>>,
}

/// The lines of a worker's connections that wait.
#[derive(Default)]
pub(crate) struct MonitorLines {
    /// Oldest first, and never empty.
    held: HashMap<SlabId, VecDeque<Held>>,
    /// The client's request for each EXEC that runs as a multi-node operation.
    requests: HashMap<SlabId, ReplyTo>,
}

/// A command as MONITOR shows it.
#[derive(Clone, Copy)]
pub(crate) struct Shown<'a> {
    pub(crate) time: Wall,
    pub(crate) db: u8,
    pub(crate) command: &'a Command,
    pub(crate) args: Args<'a>,
}

impl Held {
    fn new(slot: u64, line: Option<Vec<u8>>, command: &Command) -> Held {
        let is_script = matches!(command.run, Run::Script(_));
        Held {
            slot,
            line,
            is_script,
            is_queued: false,
            has_ended: false,
            calls: Vec::new(),
            following: Vec::new(),
        }
    }
}

impl Shown<'_> {
    /// Its line, unless MONITOR leaves such commands out.
    pub(crate) fn line(self, addr: &dyn Display) -> Option<Vec<u8>> {
        let is_shown = matches!(self.command.run, Run::Script(_)) || monitor::shows(self.command);
        is_shown.then(|| monitor::line(self.time, self.db, &addr.to_string(), self.args))
    }
}

impl MonitorLines {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// Adds a client's command. A script comes before it runs, and belongs to the reply in `slot`.
    #[cold]
    pub(crate) fn add(
        &mut self,
        telemetry: &Telemetry,
        conn_id: SlabId,
        addr: &str,
        slot: u64,
        shown: Shown<'_>,
    ) {
        let Some(line) = shown.line(&addr) else { return };
        match self.held.get_mut(&conn_id).and_then(VecDeque::back_mut) {
            Some(command) => command.following.push(line),
            None => telemetry.show_to_all(line),
        }
        if matches!(shown.command.run, Run::Script(_)) {
            let command = Held::new(slot, None, shown.command);
            self.held.entry(conn_id).or_default().push_back(command);
        }
    }

    /// Adds a command before it runs, whose line is dropped if the reply in `slot` is a refusal.
    #[cold]
    pub(crate) fn hold(&mut self, conn_id: SlabId, addr: &str, slot: u64, shown: Shown<'_>, is_queued: bool) {
        let Some(line) = shown.line(&addr) else { return };
        self.held
            .entry(conn_id)
            .or_default()
            .push_back(Held { is_queued, ..Held::new(slot, Some(line), shown.command) });
    }

    /// Takes the reply of a slot, as soon as it is known.
    #[inline(always)]
    pub(crate) fn note_reply(&mut self, conn_id: SlabId, slot: u64, reply: &[u8]) {
        if !self.is_empty() {
            self.drop_refused(conn_id, slot, reply);
        }
    }

    #[cold]
    fn drop_refused(&mut self, conn_id: SlabId, slot: u64, reply: &[u8]) {
        // The reply of an EXEC whose watched keys have changed.
        let is_nil = matches!(reply, b"*-1\r\n" | b"_\r\n");
        for command in self.running(conn_id, slot).into_iter().flatten() {
            if is_refusal(reply) || is_nil && command.is_queued {
                command.line = None;
            }
        }
    }

    /// Notes that the calls of `request` will be reported for the multi-node operation `op`.
    pub(crate) fn note_operation(&mut self, op: SlabId, request: ReplyTo) {
        if !self.is_empty() {
            self.requests.insert(op, request);
        }
    }

    /// Adds a call of a script of this request; an empty line ends the script.
    pub(crate) fn add_call(&mut self, telemetry: &Telemetry, reply_to: ReplyTo, line: Vec<u8>) {
        match self.running_script(reply_to) {
            Some(command) if line.is_empty() => command.has_ended = true,
            Some(command) => command.calls.push(line),
            None if line.is_empty() => {}
            // It began before the first client ran MONITOR.
            None => telemetry.show_to_all(line),
        }
    }

    /// Ends the scripts of a request that was answered at once, since the next request gets the same slot.
    #[cold]
    pub(crate) fn end_request(
        &mut self,
        telemetry: &Telemetry,
        conn_id: SlabId,
        awaits: impl Fn(u64) -> bool,
    ) {
        let Some(held) = self.held.get_mut(&conn_id) else { return };
        let answered = held.iter_mut().rev().take_while(|it| !it.has_ended && !awaits(it.slot));
        answered.for_each(|command| command.has_ended = true);
        show(telemetry, held, awaits);
        if held.is_empty() {
            self.held.remove(&conn_id);
        }
    }

    /// Shows all lines that wait for no script any more.
    #[cold]
    pub(crate) fn show_ready(&mut self, telemetry: &Telemetry, awaits: impl Fn(SlabId, u64) -> bool) {
        self.held.retain(|conn_id, held| {
            show(telemetry, held, |slot| awaits(*conn_id, slot));
            !held.is_empty()
        });
        self.requests
            .retain(|_, it| matches!(it.owner, Owner::Connection(conn_id) if awaits(conn_id, it.slot)));
    }

    fn running_script(&mut self, mut request: ReplyTo) -> Option<&mut Held> {
        if let Owner::FanOut(op) = request.owner {
            request = *self.requests.get(&op)?;
        }
        let Owner::Connection(conn_id) = request.owner else { return None };
        for command in self.running(conn_id, request.slot)? {
            if command.is_script {
                return Some(command);
            }
            // A later script of its MULTI runs, so it has run too.
            command.has_ended = true;
        }
        None
    }

    /// The commands of a request that have not ended.
    fn running(&mut self, conn_id: SlabId, slot: u64) -> Option<impl Iterator<Item = &mut Held>> {
        let held = self.held.get_mut(&conn_id)?;
        let first = held.partition_point(|command| command.slot < slot);
        Some(held.range_mut(first..).take_while(move |it| it.slot == slot).filter(|it| !it.has_ended))
    }
}

/// Shows a connection's lines, up to the calls so far of the first script that still runs.
fn show(telemetry: &Telemetry, held: &mut VecDeque<Held>, mut awaits: impl FnMut(u64) -> bool) {
    while let Some(command) = held.front_mut() {
        let is_running = !command.has_ended && awaits(command.slot);
        if is_running && command.calls.is_empty() {
            return;
        }
        command
            .line
            .take()
            .into_iter()
            .chain(command.calls.drain(..))
            .for_each(|line| telemetry.show_to_all(line));
        if is_running {
            return;
        }
        command.following.drain(..).for_each(|line| telemetry.show_to_all(line));
        held.pop_front();
    }
}

/// Whether a primary may refuse this command. One that blocks is shown before it waits, as in Redis.
#[inline]
pub(crate) fn may_be_refused(command: &Command) -> bool {
    command.flags.has(Flags::WRITE) && command.run.is_keyed() && !matches!(command.run, Run::Blocking(_))
}

/// Whether a reply says that its request was refused.
pub(crate) fn is_refusal(reply: &[u8]) -> bool {
    ["-OOM ", "-NOREPLICAS ", "-MISCONF ", "-EXECABORT "]
        .iter()
        .any(|code| reply.starts_with(code.as_bytes()))
}
