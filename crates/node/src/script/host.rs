//! What a running script asks of its node: commands above all.

use super::caller::Caller;
use super::spread::may_spread_late;
use super::undo::{Undo, VALUE_BYTES_ALONE_MAX, VALUE_BYTES_MAX};
use super::{Ran, Reached, ScriptCall, overheard};
use crate::execute::{Executor, Refusal, access};
use crate::host::NodeHost;
use crate::routing::Routing;
use crate::worker::ALONE_MAX;
use commands::acl::{LogContext, Refused as RefusedCommand, User, check_command};
use commands::generic::sort;
use commands::server::monitor;
use commands::session::{Session, SessionCtx};
use commands::{Access, Args, Command, FindError, Flags, Run};
use protocol::Reply;
use scripting::{Host, Level, Refusal as Refused, Tick};
use smallvec::SmallVec;
use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, PartitionId};

/// Longest that a script runs before it is ended: nothing else of its partitions runs meanwhile.
const RUN_MAX: Duration = Duration::from_secs(5);
/// The same for one that has written: ended, it leaves half of its work behind. A node with others to take over has lost
/// its lease by then, and nothing of it counts.
const WRITE_MAX: Duration = Duration::from_secs(60);
/// How often a script that runs long listens for the command that ends it.
const LISTEN_PERIOD: Duration = Duration::from_millis(100);
/// So much time may go by between two looks at the clock.
const TICK_TIME: Duration = Duration::from_millis(1);
/// The error of a command that needs every partition, where this node has not all of them.
const SPANS_NODES: &str =
    "ERR This command spans the nodes of the cluster and cannot be called from a script";
/// The error of a command on a partition that is changing hands.
const NOT_NOW: &str = "TRYAGAIN A partition that the script needs is moving to another node";

/// One run.
pub(super) struct ScriptHost<'h, 'a> {
    executor: &'h mut Executor<'a>,
    reached: &'h mut Reached<'a>,
    call: &'h ScriptCall<'h>,
    /// The digest, or the name of the function.
    name: &'h [u8],
    started: Mono,
    /// What TIME answers, once it was asked.
    time_us: Option<u64>,
    listened_at: Mono,
    ticked_at: Mono,
    /// By which number others know that it runs.
    shown: Option<u64>,
    pub(super) is_read_only: bool,
    /// There was no room for more data when it began.
    pub(super) is_short_of_memory: bool,
    /// It may go on beside everything else although it has written; at a node that is alone no other is ever undone.
    pub(super) may_run_dry: bool,
    /// What it has changed; `None` if something has come of it that cannot be undone.
    pub(super) undo: Option<Undo>,
    /// How many events there were before it.
    events_before: usize,
    /// It has asked for keys that it had not declared, and may ask for more.
    asks_for_others: bool,
    /// It has called a command that writes.
    has_written: bool,
    ran: Ran,
    /// Made when it first needs a partition that it has not.
    routing: Option<Arc<Routing>>,
}

impl Host for ScriptHost<'_, '_> {
    fn call(&mut self, words: &[&[u8]], reply: &mut Reply<'_>) {
        let before = reply.len();
        if let Err(refused) = self.run(Args::new(words), reply) {
            reply.truncate(before);
            reply.error(&refused);
        }
    }

    fn acl_check(&mut self, words: &[&[u8]]) -> Option<bool> {
        let args = Args::new(words);
        let command = commands::find(args).ok()?;
        Some(self.call.caller.is_none_or(|caller| check_command(&caller.user, command, args).is_ok()))
    }

    fn log(&mut self, level: Level, text: &[u8]) {
        super::log(level, text);
    }

    fn tick(&mut self) -> Tick {
        let shared = self.executor.shared;
        let is_function = matches!(self.call.command.run, Run::Script(scripted) if scripted.is_function());
        let name = (self.name, is_function);
        let now = shared.clock.mono();
        self.ticked_at = now;
        if now.since(self.started) > ALONE_MAX && self.may_go_aside() {
            self.give_up(Refusal::Aside, NOT_NOW, false);
            return Tick::Kill;
        }
        let words = self.call.words;
        if shared.script_turn.show(&mut self.shown, name, words, self.started, self.has_written) {
            return Tick::Kill;
        }
        if now.since(self.started) > if self.has_written { WRITE_MAX } else { RUN_MAX } {
            return Tick::TimeOut;
        }
        if now.since(self.listened_at) > LISTEN_PERIOD {
            self.listened_at = now;
            overheard::listen(shared);
        }
        Tick::Continue
    }

    fn is_slow(&mut self) -> bool {
        self.executor.shared.clock.mono().since(self.ticked_at) > TICK_TIME
    }
}

impl<'h, 'a> ScriptHost<'h, 'a> {
    pub(super) fn new(
        executor: &'h mut Executor<'a>,
        reached: &'h mut Reached<'a>,
        call: &'h ScriptCall<'h>,
        name: &'h [u8],
    ) -> ScriptHost<'h, 'a> {
        let ran = Ran { refusal: None, databases: 1 << executor.db };
        let events_before = executor.events.len();
        ScriptHost {
            started: executor.now,
            time_us: None,
            listened_at: executor.now,
            ticked_at: executor.now,
            executor,
            reached,
            call,
            name,
            shown: None,
            is_read_only: false,
            is_short_of_memory: false,
            may_run_dry: false,
            undo: None,
            events_before,
            asks_for_others: false,
            has_written: false,
            ran,
            routing: None,
        }
    }

    /// What has come of it.
    pub(super) fn end(self) -> Ran {
        self.executor.shared.script_turn.end(self.shown);
        self.ran
    }

    /// Whether it can begin anew beside everything else: it can be undone, and what it has done so far can be done there.
    fn may_go_aside(&self) -> bool {
        let is_noted = || self.executor.shared.scripts.lock().is_alone(Args::new(self.call.words).at(1));
        let needs_dry_run = self.has_written || self.asks_for_others;
        self.call.may_go_aside && self.undo.is_some() && (self.may_run_dry || !needs_dry_run) && !is_noted()
    }

    /// Runs a command of the script (`scriptCall` of Redis); the error is the whole reply.
    fn run(&mut self, args: Args<'_>, reply: &mut Reply<'_>) -> Result<(), String> {
        if self.ran.refusal.is_some() {
            return Err(NOT_NOW.to_owned());
        }
        let command = self.find(args)?;
        let (started, before) = (self.executor.shared.clock.mono(), reply.len());
        self.perform(command, args, reply)?;
        self.executor.count(command, started, &reply.buffer()[before..]);
        self.executor.shared.show_command(
            self.executor.wall,
            self.executor.db,
            monitor::SCRIPT,
            (command, args),
        );
        Ok(())
    }

    /// The command, unless it must not run.
    fn find(&mut self, args: Args<'_>) -> Result<&'static Command, String> {
        let command = commands::find(args).map_err(|error| match error {
            FindError::Arity(_) | FindError::Uneven(_) => Refused::WrongArity.text().to_owned(),
            _ => Refused::UnknownCommand.text().to_owned(),
        })?;
        if command.flags.has(Flags::NOSCRIPT) {
            return Err(Refused::NotFromScript.text().to_owned());
        }
        if let Some(caller) = self.call.caller {
            self.check(caller, command, args)?;
        }
        if self.is_read_only && (command.flags.has(Flags::WRITE) || command.flags.has(Flags::MAY_REPLICATE)) {
            return Err(Refused::ReadOnlyScript.text().to_owned());
        }
        // Once it has written it is not stopped in the middle.
        if command.flags.has(Flags::DENYOOM) && self.is_short_of_memory && !self.has_written {
            return Err("OOM command not allowed when used memory > 'maxmemory'.".to_owned());
        }
        Ok(command)
    }

    fn perform(
        &mut self,
        command: &'static Command,
        args: Args<'_>,
        reply: &mut Reply<'_>,
    ) -> Result<(), String> {
        match &command.run {
            Run::Read(_) | Run::Write(_) | Run::Fanout { .. } | Run::Blocking(_) => {
                self.run_on_keys(command, args, reply)
            }
            Run::Partitions { .. } | Run::Scan => {
                self.reach_everything()?;
                if command.flags.has(Flags::WRITE) {
                    self.decide()?;
                    self.has_written = true;
                }
                self.executor.run_on_held(command, self.reached, args, reply);
                Ok(())
            }
            Run::Session(_) | Run::Nodes { .. } => {
                if matches!(command.name, "publish" | "spublish") {
                    self.decide()?;
                }
                self.ask_node(command, args, reply);
                Ok(())
            }
            // Nothing waits in a script.
            Run::Connection if command.name == "wait" => {
                match args.tail(1).iter().all(|word| protocol::parse_i64(word).is_some()) {
                    true => {
                        let shared = self.executor.shared;
                        reply.integer(shared.replicas_in_sync(|| self.node().figures().lags));
                    }
                    false => reply.error(commands::transaction::NOT_AN_INTEGER),
                }
                Ok(())
            }
            _ => Err(Refused::NotFromScript.text().to_owned()),
        }
    }

    /// Whether whoever runs the script may run this command.
    fn check(&mut self, caller: &Caller, command: &Command, args: Args<'_>) -> Result<(), String> {
        check_command(&caller.user, command, args).map_err(|denial| {
            let (name, client) = (caller.user.name(), caller.client.clone());
            self.executor.refused.push(RefusedCommand::command(&denial, name, LogContext::Lua, client));
            denial.error_in_script(&caller.user)
        })
    }

    fn run_on_keys(
        &mut self,
        command: &'static Command,
        args: Args<'_>,
        reply: &mut Reply<'_>,
    ) -> Result<(), String> {
        let count = self.executor.cells.len();
        let keys = command.key_positions(args).filter_map(|at| args.get(at));
        let mut ids: SmallVec<[PartitionId; 2]> = keys.map(|key| PartitionId::of_key(key, count)).collect();
        if ids.is_empty() {
            // Any will do for a command without keys.
            ids = self.own_partitions().take(1).collect();
        } else if command.derives_keys() && sort::derives_keys(args) {
            // They follow from what is there, and may be anywhere.
            self.reach_everything()?;
            ids = self.own_partitions().collect();
        }
        self.reach(&ids)?;
        if command.flags.has(Flags::WRITE) {
            self.keep(command, args)?;
            self.has_written = true;
        }
        let encodes = self.executor.notes_events;
        let run = (command, &command.run);
        if let [id] = ids[..] {
            let state = self.reached.one(id).ok_or_else(|| Refused::NotLocal.text().to_owned())?;
            self.executor.run(run, &mut [access(id, state, encodes)], &[], args, reply);
            return Ok(());
        }
        let mut held = self.reached.some(&ids);
        if held.is_empty() {
            return Err(Refused::NotLocal.text().to_owned());
        }
        let mut all: Vec<Access<'_>> =
            held.iter_mut().map(|(id, state)| access(*id, state, encodes)).collect();
        self.executor.run(run, &mut all, &[], args, reply);
        Ok(())
    }

    /// Takes every partition there is.
    fn reach_everything(&mut self) -> Result<(), String> {
        let own: Vec<PartitionId> = self.own_partitions().collect();
        if own.len() < usize::from(self.executor.cells.len()) {
            return Err(self.give_up(Refusal::Elsewhere, SPANS_NODES, true));
        }
        self.reach(&own)
    }

    /// The partitions that this node is primary of.
    fn own_partitions(&mut self) -> impl Iterator<Item = PartitionId> + use<> {
        let routing = Arc::clone(self.routing());
        (0..routing.partitions()).map(PartitionId).filter(move |id| routing.own_reign(*id).is_some())
    }

    fn routing(&mut self) -> &Arc<Routing> {
        let shared = self.executor.shared;
        self.routing.get_or_insert_with(|| shared.routing())
    }

    /// Takes the partitions that it has not yet.
    fn reach(&mut self, ids: &[PartitionId]) -> Result<(), String> {
        for id in ids {
            if self.reached.has(*id) {
                continue;
            }
            self.asks_for_others = true;
            let routing = self.routing();
            if routing.own_reign(*id).is_none() {
                return Err(self.give_up(Refusal::Elsewhere, Refused::NotLocal.text(), true));
            }
            let route = routing.route(*id);
            if let Err(refusal) = self.executor.reach(self.reached, route) {
                return Err(self.give_up(refusal, NOT_NOW, true));
            }
        }
        Ok(())
    }

    /// Undoes what it has done, if that is possible, to be run anew where it is not refused this. The error of the command that needs it, or may come
    /// to need it (`is_needed`: it does).
    fn give_up(&mut self, refusal: Refusal, error: &str, is_needed: bool) -> String {
        if refusal == Refusal::Elsewhere {
            // Also where it is too late, as in a transaction: the next one has all partitions from the beginning.
            let is_late = is_needed && (self.has_written || self.undo.is_none());
            self.executor.shared.scripts.lock().note_spreading(Args::new(self.call.words).at(1), is_late);
        }
        if let Some(undo) = self.undo.take() {
            undo.take_back(self.reached, self.executor.cells.len(), self.executor.wall);
            self.executor.events.truncate(self.events_before);
            self.has_written = false;
            self.ran.refusal = Some(refusal);
        }
        error.to_owned()
    }

    /// Keeps what a command may change.
    fn keep(&mut self, command: &Command, args: Args<'_>) -> Result<(), String> {
        let Some(mut undo) = self.undo.take() else { return Ok(()) };
        let (count, db) = (self.executor.cells.len(), self.executor.db);
        let mut keys = command.key_positions(args).filter_map(|at| args.get(at));
        let bytes_max = if self.has_others() { VALUE_BYTES_MAX } else { VALUE_BYTES_ALONE_MAX };
        // These two change a key of another database.
        let is_kept = !matches!(command.name, "copy" | "move")
            && (self.may_run_dry || self.has_others())
            && keys.all(|key| {
                let id = PartitionId::of_key(key, count);
                self.reached.one(id).is_some_and(|state| undo.keep(state, db, key, bytes_max))
            });
        self.undo = Some(undo);
        if is_kept { Ok(()) } else { self.decide() }
    }

    /// What comes next cannot be undone: whoever may come to need other nodes gives up before.
    fn decide(&mut self) -> Result<(), String> {
        let (shared, call) = (self.executor.shared, self.call);
        let may_need_others =
            || self.asks_for_others || may_spread_late(shared, call.command, Args::new(call.words));
        if self.undo.is_some() && may_need_others() && self.has_others() {
            return Err(self.give_up(Refusal::Elsewhere, Refused::NotLocal.text(), false));
        }
        self.undo = None;
        Ok(())
    }

    /// Whether there are nodes that have what this one has not.
    fn has_others(&mut self) -> bool {
        self.routing().map.members.len() > 1
    }

    /// A command that asks the node, or the session, of which the script has one of its own.
    fn ask_node(&mut self, command: &Command, args: Args<'_>, reply: &mut Reply<'_>) {
        match &command.run {
            Run::Session(run) => {
                let user = self.call.caller.map(|caller| Arc::clone(&caller.user));
                let user = user.unwrap_or_else(|| Arc::new(User::unrestricted()));
                let mut session = Session::new(0, String::new(), String::new(), self.executor.now, user);
                session.db = self.executor.db;
                session.version = reply.version();
                run(&mut SessionCtx { session: &mut session, host: &mut self.node() }, args, reply);
                self.executor.db = session.db;
                self.ran.databases |= 1 << session.db;
            }
            Run::Nodes { local, .. } => {
                local(&mut self.node(), args, reply);
                if let ("publish" | "spublish", [_, channel, message]) = (command.name, args.as_slice()) {
                    self.executor.published.add(command.name == "spublish", channel, message);
                }
            }
            _ => {}
        }
    }

    fn node(&mut self) -> NodeHost<'_> {
        let clock = &self.executor.shared.clock;
        NodeHost {
            script_time_us: Some(*self.time_us.get_or_insert_with(|| clock.wall_us())),
            shared: self.executor.shared,
            worker: self.executor.target.worker,
            connection: None,
            outgoing: self.executor.outgoing,
            now: self.executor.shared.clock.mono(),
            later: None,
            is_late: false,
            held: Some(RefCell::new(&mut self.reached.locked)),
        }
    }
}
