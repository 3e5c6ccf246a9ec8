//! Scripts that need keys of several primaries.
//!
//! Such a script runs at one node while every partition of the cluster is reserved for it (see [`super::reserve`]). A worker cannot wait for
//! another node in the middle of Lua. So the script has a stack of its own ([`Fiber`]), and stands still there until the reply to the
//! command that it has called has come, while the worker serves others.

use super::dispatch::{Meta, Outcome};
use super::gather::{Gathering, Kind, Part, meta_of};
use super::{IN_DOUBT, Worker, is_refusal};
use crate::frame::{Request, Scope, Words};
use crate::script::caller::{self, Caller};
use crate::script::{Code, Fiber, Prepared, Runner, Step, prepare};
use crate::target::{Delivery, Key, Owner, Target};
use ::scripting::{Host, Level, Libraries, Refusal, Tick};
use commands::acl::{LogContext, Refused, User, check_command};
use commands::server::monitor;
use commands::session::{Session, SessionCtx};
use commands::{Args, Command, FindError, Flags, Run};
use protocol::{Reply, Version};
use smallvec::SmallVec;
use std::io;
use std::sync::Arc;
use stdx::{Clock, Mono};

/// What a script is told in place of a reply that never comes; nobody sees what comes of it.
pub(super) const GIVEN_UP: &str = "ERR the script was given up";

/// A script under way.
pub(super) struct WidePlan {
    script: Fiber<Called, Vec<u8>, Ended>,
    /// Its own request, without the words, and with the database that it has chosen.
    request: Request,
    deadline: Mono,
    /// For whom it runs, unless that user may do everything.
    caller: Option<Caller>,
    is_read_only: bool,
    /// There was no room for more data when it began.
    is_short_of_memory: bool,
    has_written: bool,
    /// Its reply, which waits until all that it wrote is confirmed.
    reply: Option<Vec<u8>>,
}

/// A command that a script has called.
pub(super) struct Called {
    pub(super) words: Words,
    pub(super) version: Version,
}

/// What a script leaves: what it ran in, and its reply.
type Ended = (Box<Runner>, Vec<u8>);

/// A script with all that it needs.
pub(super) struct OwnStack {
    runner: Box<Runner>,
    libraries: Arc<Libraries>,
    code: Code,
    /// Its keys and arguments.
    words: Words,
    /// Number of its keys.
    keys: usize,
    is_read_only: bool,
    version: Version,
}

impl OwnStack {
    pub(super) fn run(self, host: &mut dyn Host) -> Ended {
        let OwnStack { mut runner, libraries, code, words, keys, is_read_only, version } = self;
        let words: SmallVec<[&[u8]; 16]> = words.iter().collect();
        let (keys, arguments) = words.split_at(keys);
        let mut reply = Vec::new();
        let prepared = Prepared { code, keys, arguments, is_read_only };
        runner.run(&prepared, libraries, host, &mut Reply::new(&mut reply, version));
        (runner, reply)
    }
}

impl Worker {
    /// Begins a script whose request has a pass for every partition.
    pub(super) fn start_wide_script(
        &mut self,
        command: &Command,
        args: Args<'_>,
        meta: &Meta<'_>,
        target: Target,
        out: &mut Vec<u8>,
    ) -> Outcome {
        let Run::Script(scripted) = command.run else { return Outcome::Ready };
        let (own, behind) = caller::split(args.as_slice(), meta.scope.has_caller());
        let caller = (!behind.is_empty()).then(|| self.script_callers.read(behind));
        let is_full = self.is_any_primary_full(target);
        let begun = prepare(&self.shared, scripted, Args::new(own), is_full).and_then(|prepared| {
            let (is_read_only, allows_full) = (prepared.is_read_only, prepared.code.allows_full());
            let user = caller.as_ref().map(|caller| Arc::clone(&caller.user));
            let script = self.begin_script(prepared, user, meta);
            Ok(WidePlan {
                script: script.map_err(|error| format!("ERR no memory for the script's stack: {error}"))?,
                request: Request {
                    scope: Scope::Keys,
                    db: meta.db,
                    version: meta.version,
                    touch: meta.touch,
                    partitions: Vec::new(),
                    pass: meta.pass,
                    words: Words::default(),
                },
                deadline: meta.deadline,
                caller,
                is_read_only,
                is_short_of_memory: is_full && !allows_full,
                has_written: false,
                reply: None,
            })
        });
        match begun {
            Ok(plan) => {
                self.go_on_with_script(Box::new(plan), target, None);
                Outcome::Held
            }
            Err(text) => {
                Reply::new(out, meta.version).error(&text);
                Outcome::Ready
            }
        }
    }

    /// Whether a primary was out of memory when it reserved its partitions for the script with this target.
    fn is_any_primary_full(&self, target: Target) -> bool {
        let Owner::Gathering(key) = target.owner else { return false };
        matches!(self.gatherings.get(key), Some(Gathering { kind: Kind::Reserve(plan), .. }) if plan.is_full)
    }

    /// What runs the script; it does not run yet.
    fn begin_script(
        &mut self,
        prepared: Prepared<'_>,
        user: Option<Arc<User>>,
        meta: &Meta<'_>,
    ) -> io::Result<Fiber<Called, Vec<u8>, Ended>> {
        let (script, clock, deadline) =
            (self.own_stack(prepared, meta.version), self.shared.clock.clone(), meta.deadline);
        Fiber::new(move |ask| script.run(&mut WideHost { ask, user, clock, deadline, is_given_up: false }))
    }

    /// What a script takes along that is to run on a stack of its own.
    pub(super) fn own_stack(&mut self, prepared: Prepared<'_>, version: Version) -> OwnStack {
        let Prepared { code, keys, arguments, is_read_only } = prepared;
        OwnStack {
            runner: self.engine.take().unwrap_or_else(|| Box::new(Runner::new())),
            libraries: self.shared.libraries.current(),
            code,
            words: Words::copy_of(&[keys, arguments].concat()),
            keys: keys.len(),
            is_read_only,
            version,
        }
    }

    /// What a script has called has been answered, the last of it at last: the script goes on, or that was all.
    pub(super) fn answer_script(
        &mut self,
        mut plan: Box<WidePlan>,
        target: Target,
        mut replies: Vec<Vec<u8>>,
    ) {
        // Not executed, after others that were.
        let is_in_doubt = |reply: &Vec<u8>| reply == IN_DOUBT || is_refusal(reply);
        if replies.iter().any(is_in_doubt) {
            return self.deliveries.push_back((target, Delivery::Bytes(IN_DOUBT.to_vec())));
        }
        match plan.reply.take() {
            Some(reply) => self.deliveries.push_back((target, Delivery::Bytes(reply))),
            None => self.go_on_with_script(plan, target, replies.pop()),
        }
    }

    /// Lets a script run until it needs a reply that is not there yet, or has ended.
    fn go_on_with_script(&mut self, mut plan: Box<WidePlan>, target: Target, mut answer: Option<Vec<u8>>) {
        let version = plan.request.version;
        let key = self.gatherings.insert(Gathering::new(target, version, Kind::Script(None), 0));
        loop {
            match plan.script.resume(answer.take()) {
                Step::Asks(called) => answer = self.run_called(key, &mut plan, &called),
                Step::Ended((runner, reply)) => {
                    self.engine = Some(runner);
                    plan.reply = Some(reply);
                }
            }
            if answer.is_none() {
                break;
            }
        }
        let Some(gathering) = self.gatherings.get_mut(key) else { return };
        gathering.kind = Kind::Script(Some(plan));
        if gathering.open == 0 {
            self.finish_gathering(key);
        }
    }

    /// The command that a script has called, unless it must not run (`scriptCall` of Redis).
    fn find_called(&mut self, plan: &WidePlan, args: Args<'_>) -> Result<&'static Command, String> {
        let command = commands::find(args).map_err(|error| match error {
            FindError::Arity(_) | FindError::Uneven(_) => Refusal::WrongArity.text(),
            _ => Refusal::UnknownCommand.text(),
        })?;
        let is_full = plan.is_short_of_memory && !plan.has_written;
        if command.flags.has(Flags::NOSCRIPT) {
            Err(Refusal::NotFromScript.text().to_owned())
        } else if let Some(Caller { user, client }) = &plan.caller
            && let Err(denial) = check_command(user, command, args)
        {
            self.refused(Refused::command(&denial, user.name(), LogContext::Lua, client.clone()));
            Err(denial.error_in_script(user))
        } else if plan.is_read_only && command.flags.has_any(Flags::WRITE.with(Flags::MAY_REPLICATE)) {
            Err(Refusal::ReadOnlyScript.text().to_owned())
        } else if command.flags.has(Flags::DENYOOM) && is_full {
            Err(super::OUT_OF_MEMORY.to_owned())
        } else {
            Ok(command)
        }
    }

    /// Runs a command that a script has called; `None` if its reply comes later.
    fn run_called(&mut self, key: Key, plan: &mut WidePlan, called: &Called) -> Option<Vec<u8>> {
        let version = called.version;
        let words: SmallVec<[&[u8]; 16]> = called.words.iter().collect();
        let args = Args::new(&words);
        let mut out = Vec::new();
        let command = match self.find_called(plan, args) {
            Ok(command) => command,
            Err(text) => {
                Reply::new(&mut out, version).error(&text);
                return Some(out);
            }
        };
        plan.has_written |= command.flags.has(Flags::WRITE);
        plan.request.version = version;
        if let Run::Session(run) = command.run {
            let user = plan.caller.as_ref().map(|caller| Arc::clone(&caller.user));
            let user = user.unwrap_or_else(|| Arc::new(User::unrestricted()));
            let mut session = Session::new(0, String::new(), String::new(), self.now, user);
            (session.db, session.version) = (plan.request.db, version);
            let mut host = self.host(None);
            run(
                &mut SessionCtx { session: &mut session, host: &mut host },
                args,
                &mut Reply::new(&mut out, version),
            );
            plan.request.db = session.db;
            return Some(out);
        }
        let gathering = self.gatherings.get_mut(key)?;
        let part = gathering.parts.len();
        gathering.parts.push(Part::Waiting);
        gathering.open += 1;
        let target = self.target(Owner::Gathering(key), part as u64);
        let started = self.shared.clock.mono();
        let outcome = self.submit(command, args, &meta_of(&plan.request, plan.deadline), target, &mut out);
        if matches!(outcome, Outcome::Ready | Outcome::Gated(_)) {
            let nanos = self.shared.clock.mono().0 - started.0;
            let is_error = out.first() == Some(&b'-');
            self.shared.stats.of(self.index).ran(command.index(), 1, nanos, u64::from(is_error));
        }
        self.shared.show_command(self.wall, plan.request.db, monitor::SCRIPT, (command, args));
        let gathering = self.gatherings.get_mut(key)?;
        match outcome {
            Outcome::Ready => {
                gathering.parts.pop();
                gathering.open -= 1;
                Some(out)
            }
            Outcome::Gated(gates) => {
                gathering.parts[part] = Part::Gated { reply: Vec::new(), gates };
                Some(out)
            }
            Outcome::Elsewhere | Outcome::Held => None,
        }
    }
}

/// What a running script asks.
struct WideHost<'a> {
    /// Has the worker run a command; `None` if nobody waits for the script any more.
    ask: &'a dyn Fn(Called) -> Option<Vec<u8>>,
    /// For whom it runs, unless that user may do everything.
    user: Option<Arc<User>>,
    clock: Clock,
    deadline: Mono,
    is_given_up: bool,
}

impl Host for WideHost<'_> {
    fn call(&mut self, words: &[&[u8]], reply: &mut Reply<'_>) {
        let called = Called { words: Words::copy_of(words), version: reply.version() };
        match if self.is_given_up { None } else { (self.ask)(called) } {
            Some(answer) => reply.raw(&answer),
            None => {
                self.is_given_up = true;
                reply.error(GIVEN_UP);
            }
        }
    }

    fn acl_check(&mut self, words: &[&[u8]]) -> Option<bool> {
        let args = Args::new(words);
        let command = commands::find(args).ok()?;
        Some(self.user.as_ref().is_none_or(|user| check_command(user, command, args).is_ok()))
    }

    fn log(&mut self, level: Level, text: &[u8]) {
        crate::script::log(level, text);
    }

    fn tick(&mut self) -> Tick {
        match self.is_given_up || self.clock.mono() > self.deadline {
            true => Tick::TimeOut,
            false => Tick::Continue,
        }
    }
}
