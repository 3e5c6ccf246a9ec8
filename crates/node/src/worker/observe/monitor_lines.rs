//! The order of one connection's lines in MONITOR.
//!
//! A script may run later than the commands behind it are sent on, and on another node. Their lines wait for
//! those of its calls, until the script has ended or its request is answered. The commands do not wait.

use crate::base::{Owner, ReplyTo, SlabId};
use crate::shared::Shared;
use commands::server::monitor;
use commands::{Args, Command, Run};
use std::collections::{HashMap, VecDeque};
use std::fmt::Display;
use stdx::Wall;

/// A script whose calls are still to come, or to be shown.
struct Script {
    /// The place of its request among the connection's replies.
    slot: u64,
    has_ended: bool,
    calls: Vec<Vec<u8>>,
    /// The connection's commands from here up to the next script, that one included.
    following: Vec<Vec<u8>>,
}

/// The lines of a worker's connections that wait for a script.
#[derive(Default)]
pub(crate) struct MonitorLines {
    /// Oldest first, and never empty.
    scripts: HashMap<SlabId, VecDeque<Script>>,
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
        self.scripts.is_empty()
    }

    /// Adds a client's command. A script comes before it runs, and belongs to the reply in `slot`.
    #[cold]
    pub(crate) fn add(&mut self, shared: &Shared, conn_id: SlabId, addr: &str, slot: u64, shown: Shown<'_>) {
        let Some(line) = shown.line(&addr) else { return };
        match self.scripts.get_mut(&conn_id).and_then(VecDeque::back_mut) {
            Some(script) => script.following.push(line),
            None => shared.show_to_all(line),
        }
        if matches!(shown.command.run, Run::Script(_)) {
            let script = Script { slot, has_ended: false, calls: Vec::new(), following: Vec::new() };
            self.scripts.entry(conn_id).or_default().push_back(script);
        }
    }

    /// Notes that the calls of `request` will be reported for the multi-node operation `op`.
    pub(crate) fn note_operation(&mut self, op: SlabId, request: ReplyTo) {
        if !self.is_empty() {
            self.requests.insert(op, request);
        }
    }

    /// Adds a call of a script of this request; an empty line ends the script.
    pub(crate) fn add_call(&mut self, shared: &Shared, reply_to: ReplyTo, line: Vec<u8>) {
        match self.running_script(reply_to) {
            Some(script) if line.is_empty() => script.has_ended = true,
            Some(script) => script.calls.push(line),
            None if line.is_empty() => {}
            // It began before the first client ran MONITOR.
            None => shared.show_to_all(line),
        }
    }

    /// Ends the scripts of a request that was answered at once, since the next request gets the same slot.
    #[cold]
    pub(crate) fn end_request(&mut self, shared: &Shared, conn_id: SlabId, awaits: impl Fn(u64) -> bool) {
        let Some(scripts) = self.scripts.get_mut(&conn_id) else { return };
        let answered = scripts.iter_mut().rev().take_while(|it| !it.has_ended && !awaits(it.slot));
        answered.for_each(|script| script.has_ended = true);
        show(shared, scripts, awaits);
        if scripts.is_empty() {
            self.scripts.remove(&conn_id);
        }
    }

    /// Shows all lines that wait for no script any more.
    #[cold]
    pub(crate) fn show_ready(&mut self, shared: &Shared, awaits: impl Fn(SlabId, u64) -> bool) {
        self.scripts.retain(|conn_id, scripts| {
            show(shared, scripts, |slot| awaits(*conn_id, slot));
            !scripts.is_empty()
        });
        self.requests
            .retain(|_, it| matches!(it.owner, Owner::Connection(conn_id) if awaits(conn_id, it.slot)));
    }

    fn running_script(&mut self, mut request: ReplyTo) -> Option<&mut Script> {
        if let Owner::FanOut(op) = request.owner {
            request = *self.requests.get(&op)?;
        }
        let Owner::Connection(conn_id) = request.owner else { return None };
        let scripts = self.scripts.get_mut(&conn_id)?;
        let first = scripts.partition_point(|script| script.slot < request.slot);
        scripts.range_mut(first..).take_while(|it| it.slot == request.slot).find(|it| !it.has_ended)
    }
}

/// Shows a connection's lines, up to the calls so far of the first script that still runs.
fn show(shared: &Shared, scripts: &mut VecDeque<Script>, mut awaits: impl FnMut(u64) -> bool) {
    while let Some(script) = scripts.front_mut() {
        script.calls.drain(..).for_each(|line| shared.show_to_all(line));
        if !script.has_ended && awaits(script.slot) {
            return;
        }
        script.following.drain(..).for_each(|line| shared.show_to_all(line));
        scripts.pop_front();
    }
}
