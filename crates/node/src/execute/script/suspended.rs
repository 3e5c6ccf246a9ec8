//! A script on its own stack, which is suspended while its worker handles each of its calls.

use super::fiber::{Fiber, Stack, Step};
use crate::admit::NodeView;
use crate::base::Argv;
use crate::execute::{Prepared, Rules, Runner};
use crate::observation::wire::calls::LastError;
use crate::shared::running_scripts::RunningScripts;
use commands::Args;
use commands::acl::{User, check_command};
use commands::dialect::Dialect;
use protocol::{Reply, Version};
use scripting::{CallSite, Host, Level, Libraries, Tick};
use smallvec::SmallVec;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Clock, Mono};

/// Most suspended scripts of one worker; each has a stack and an interpreter.
const SUSPENDED_MAX: usize = 256;
/// The error that an abandoned script gets for a call; no client sees the result.
const GIVEN_UP: &str = "ERR the script was given up";
/// Interpreters that stay idle for this many calls of [`Interpreters::shrink`] are dropped.
const IDLE_CALLS: u32 = 100;

/// A command that a script has called.
pub(crate) struct Called {
    pub(crate) argv: Argv,
    pub(crate) version: Version,
    pub(crate) site: CallSite,
}

/// What a script is suspended for.
pub(crate) enum Question {
    /// Boxed, since it is handed on many times.
    Call(Box<Called>),
    /// Whether it may go on.
    Tick,
    /// A line for the log, which is answered like a tick.
    Log(Level, Vec<u8>),
    /// See [`Host::rule_out_roll_back`]. It is answered like a tick.
    NoRollBack,
}

pub(crate) use scripting::Tick as Verdict;

enum Answer {
    /// With the database that is selected afterwards.
    Reply(Vec<u8>, u8),
    Tick(Tick),
}

/// The stacks and interpreters of a worker that no script uses.
#[derive(Default)]
pub(crate) struct Interpreters {
    idle: Vec<(Stack, Box<Runner>)>,
    in_use: usize,
    /// The fewest that were idle since the last ones were dropped.
    idle_min: usize,
    calls: u32,
    dialect: Option<Arc<OwnDialect>>,
}

/// A worker's reference to the dialect, which its scripts share: the node's count is not touched for each.
struct OwnDialect(Arc<Dialect>);

/// An interpreter that no other script may use meanwhile.
pub(crate) struct Reserved(Stack, Box<Runner>);

impl Reserved {
    /// Gives its libraries the local variables that they had at the checkpoint.
    pub(crate) fn roll_back(&mut self) {
        self.1.engine.roll_back();
    }
}

impl Interpreters {
    /// Takes the one that a script has just left.
    pub(crate) fn reserve_last(&mut self) -> Option<Reserved> {
        let (stack, runner) = self.idle.pop()?;
        self.idle_min = self.idle_min.min(self.idle.len());
        Some(Reserved(stack, runner))
    }

    pub(crate) fn put_back(&mut self, reserved: Reserved) {
        self.idle.push((reserved.0, reserved.1));
    }

    /// Whether another script may begin.
    pub(crate) fn has_room(&self) -> bool {
        self.in_use < SUSPENDED_MAX
    }

    pub(crate) fn idle(&self) -> impl Iterator<Item = &Runner> {
        self.idle.iter().map(|(_, runner)| &**runner)
    }

    /// To be called at intervals: drops what has not been needed for long.
    pub(crate) fn shrink(&mut self) {
        self.calls += 1;
        if self.calls >= IDLE_CALLS {
            self.idle.drain(..self.idle_min);
            (self.calls, self.idle_min) = (0, self.idle.len());
        }
    }

    fn take(&mut self) -> io::Result<(Stack, Box<Runner>)> {
        let taken = match self.idle.pop() {
            Some(idle) => idle,
            None => (Stack::new()?, Box::new(Runner::new())),
        };
        (self.in_use, self.idle_min) = (self.in_use + 1, self.idle_min.min(self.idle.len()));
        Ok(taken)
    }
}

/// What a script leaves: its interpreter, and its reply.
type Ended = (Box<Runner>, Vec<u8>);

/// What a script begins with.
#[derive(Clone, Copy)]
pub(crate) struct Start {
    pub(crate) db: u8,
    pub(crate) version: Version,
    /// See [`Host::random_state`].
    pub(crate) random_state: Option<u64>,
    pub(crate) checkpoint: Checkpoint,
}

/// What [`Reserved::roll_back`] will go back to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Checkpoint {
    None,
    /// The start of this script.
    New,
    /// That of the script before it in the interpreter.
    Kept,
}

/// A script in progress.
pub(crate) struct Suspended {
    /// `None` once it has ended.
    fiber: Option<Fiber<Question, Answer, Ended>>,
    answer: Option<Answer>,
    pub(crate) rules: Rules,
    pub(crate) last_error: LastError,
    /// The database that it has selected.
    pub(crate) db: u8,
    pub(crate) began_at: Mono,
    /// How long it has run, with its calls.
    pub(crate) nanos: u64,
    pub(crate) verdict: Verdict,
    /// The digest, or the name of the function, and whether it is one.
    name: (SmallVec<u8, 40>, bool),
    /// Its id for SCRIPT KILL.
    shown: Option<u64>,
}

impl Suspended {
    /// One that begins with the first [`Suspended::resume`].
    pub(crate) fn new(
        prepared: Prepared<'_>,
        libraries: Arc<Libraries>,
        rules: Rules,
        Start { db, version, random_state, checkpoint }: Start,
        node: NodeView<'_>,
        interpreters: &mut Interpreters,
    ) -> io::Result<Suspended> {
        let Prepared { code, keys, arguments, is_read_only } = prepared;
        let began_at = node.now;
        let clock = node.shared.node.clock.clone();
        let dialect = &node.shared.dialect;
        let name = (code.name().into(), code.is_function());
        let mut argv = Argv::copy_of(keys);
        let keys = keys.len();
        arguments.iter().for_each(|argument| argv.push(argument));
        let user = rules.caller.as_ref().map(|caller| Arc::clone(&caller.user));
        let dialect =
            Arc::clone(interpreters.dialect.get_or_insert_with(|| Arc::new(OwnDialect(Arc::clone(dialect)))));
        let (stack, mut runner) = interpreters.take()?;
        if checkpoint != Checkpoint::Kept {
            runner.engine.set_checkpoint(checkpoint == Checkpoint::New);
        }
        let fiber = Fiber::new(stack, move |ask| {
            let argv = argv.slices();
            let (keys, arguments) = argv.split_at(keys);
            let prepared = Prepared { code, keys, arguments, is_read_only };
            let mut reply = Vec::new();
            let mut host = Asking { ask, user, db, clock, dialect, random_state, is_given_up: false };
            runner.run(&prepared, libraries, &mut host, &mut Reply::new(&mut reply, version));
            (runner, reply)
        });
        let answer = None;
        let shown = None;
        Ok(Suspended {
            fiber: Some(fiber),
            answer,
            rules,
            last_error: LastError::default(),
            db,
            began_at,
            nanos: 0,
            verdict: Tick::Continue,
            name,
            shown,
        })
    }

    /// Runs it until it yields or ends with its reply. Resuming without an answer abandons it.
    pub(crate) fn resume(&mut self, interpreters: &mut Interpreters) -> Step<Question, Vec<u8>> {
        let Some(fiber) = &mut self.fiber else { return Step::Ended(Vec::new()) };
        match fiber.resume(self.answer.take()) {
            Step::Asks(question) => Step::Asks(question),
            Step::Ended((runner, reply)) => {
                interpreters.in_use -= 1;
                interpreters.idle.extend(self.fiber.take().map(|fiber| (fiber.into_stack(), runner)));
                Step::Ended(reply)
            }
        }
    }

    pub(crate) fn answer(&mut self, reply: Vec<u8>) {
        self.answer = Some(Answer::Reply(reply, self.db));
    }

    pub(crate) fn answer_tick(&mut self) {
        self.answer = Some(Answer::Tick(self.verdict));
    }

    /// Exposes it to SCRIPT KILL, which works even after writes (they are undone). True if killed.
    pub(crate) fn show(&mut self, scripts: &RunningScripts, argv: &[&[u8]]) -> bool {
        scripts.show(&mut self.shown, &self.name.0, self.name.1, argv, self.began_at)
    }

    /// Whether SCRIPT KILL has chosen it.
    pub(crate) fn is_killed(&mut self, scripts: &RunningScripts) -> bool {
        self.shown.is_some() && self.show(scripts, &[])
    }

    pub(crate) fn is_function(&self) -> bool {
        self.name.1
    }

    /// Makes it return, and releases its stack and interpreter.
    pub(crate) fn end(mut self, scripts: &RunningScripts, interpreters: &mut Interpreters) {
        self.answer = None;
        while let Step::Asks(_) = self.resume(interpreters) {}
        scripts.end(self.shown);
    }
}

struct Asking<'a> {
    /// Returns `None` if the script has been abandoned.
    ask: &'a dyn Fn(Question) -> Option<Answer>,
    /// The user that it runs as; `None` if unrestricted.
    user: Option<Arc<User>>,
    db: u8,
    clock: Clock,
    dialect: Arc<OwnDialect>,
    random_state: Option<u64>,
    is_given_up: bool,
}

impl Asking<'_> {
    fn ask(&mut self, question: Question) -> Option<Answer> {
        let answer = if self.is_given_up { None } else { (self.ask)(question) };
        self.is_given_up = answer.is_none();
        answer
    }

    fn ask_for_reply(&mut self, argv: &[&[u8]], site: CallSite, reply: &mut Reply<'_>) {
        let Some(argv) = self.dialect.0.translate(argv) else {
            return reply.error(scripting::Refusal::UnknownCommand.text());
        };
        let called = Called { argv: Argv::copy_of(&argv), version: reply.version(), site };
        match self.ask(Question::Call(Box::new(called))) {
            Some(Answer::Reply(answer, db)) => {
                self.db = db;
                reply.raw(&answer);
            }
            _ => reply.error(GIVEN_UP),
        }
    }
}

impl Host for Asking<'_> {
    fn call(&mut self, argv: &[&[u8]], reply: &mut Reply<'_>) {
        self.ask_for_reply(argv, CallSite::default(), reply);
    }

    fn call_from(&mut self, site: &dyn Fn() -> CallSite, argv: &[&[u8]], reply: &mut Reply<'_>) {
        self.ask_for_reply(argv, site(), reply);
    }

    fn acl_check(&mut self, argv: &[&[u8]]) -> Option<bool> {
        let argv = self.dialect.0.translate(argv)?;
        let args = Args::new(&argv);
        let command = commands::find(args).ok()?;
        Some(self.user.as_ref().is_none_or(|user| check_command(user, self.db, command, args).is_ok()))
    }

    fn log(&mut self, level: Level, text: &[u8]) {
        self.ask(Question::Log(level, text.to_vec()));
    }

    fn clock(&mut self) -> Duration {
        self.clock.cpu_time()
    }

    fn tick(&mut self) -> Tick {
        if let Some(Answer::Tick(tick)) = self.ask(Question::Tick) { tick } else { Tick::Kill }
    }

    fn rule_out_roll_back(&mut self) -> bool {
        self.ask(Question::NoRollBack).is_some()
    }

    fn random_state(&self) -> Option<u64> {
        self.random_state
    }

    fn is_slow(&mut self) -> bool {
        // The interval between two checks is already as long as the shortest time slice.
        true
    }
}
