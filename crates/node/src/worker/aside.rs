//! Scripts that run for long, beside everything else.
//!
//! A script has its partitions and its thread for itself, and most are over within microseconds. One that has run for [`ALONE_MAX`] is undone,
//! if it can be, and begins anew on a stack of its own, of which a slice runs between two turns of its worker. Nothing is locked
//! meanwhile: what the keys were that it reads is noted, as by WATCH. If none has changed at its end, its reply counts. From its first
//! write on, or its first key that it has not declared, it is a [`DryRun`] if it may be one. After that, or if a key has changed, it runs once more with
//! everything for itself; the next time it does so from the beginning.
//!
//! Its request is held until then, like one whose partition is moving, and so is what its client sends behind it. Where another node has
//! forwarded it, that must not have sent more of the same client behind it. So the script is given up there, too, and sent again as a
//! patient one, with nothing else of its client under way (`forwards`).

use super::awaited::split_last;
use super::dispatch::Meta;
use super::peer_requests::HeldRoutes;
use super::wide_script::{Called, GIVEN_UP};
use super::{Held, Worker};
use crate::execute::{Executed, Executor, Refusal};
use crate::frame::{Request, Route, Words};
use crate::partition::WatchToken;
use crate::script::caller::Caller;
use crate::script::{DryRun, Fiber, Reached, Runner, Step, prepare};
use crate::shared::Shared;
use crate::target::{Key, Owner, Target};
use ::scripting::{Host, Level, Tick};
use commands::acl::{User, check_command};
use commands::server::monitor;
use commands::{Args, Command, Flags, Run};
use protocol::Reply;
use smallvec::SmallVec;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, PartitionId, Wall};

/// How long a script has everything for itself if it can be undone.
pub(crate) const ALONE_MAX: Duration = Duration::from_millis(10);
/// Longest that it runs beside everything else, where it is in nobody's way.
pub(super) const ASIDE_MAX: Duration = Duration::from_secs(60);
/// Between two turns it runs half as long as the last one took, within these bounds: others wait for it in proportion to what they wait
/// anyway, and it gets on however busy the worker is.
const SLICE_MIN: Duration = Duration::from_micros(8);
const SLICE_MAX: Duration = Duration::from_millis(1);
/// Most of them at one worker; each takes a stack and an interpreter.
const ASIDES_MAX: usize = 16;

/// One script.
pub(super) struct Aside {
    target: Target,
    started: Mono,
    progress: Progress,
    /// What another node has sent, to be tried again when the script is over; the request of a client of this node is held.
    request: Option<(Request, HeldRoutes)>,
}

enum Progress {
    UnderWay(Box<UnderWay>),
    Over(Thought),
}

struct UnderWay {
    script: Fiber<Question, Vec<u8>, Ended>,
    /// The answer to what it has asked last, if that is there already.
    answer: Option<Vec<u8>>,
    db: u8,
    touch: bool,
    caller: Option<Caller>,
    /// The partitions that it may read.
    routes: SmallVec<[Route; 2]>,
    seen: Seen,
    is_read_only: bool,
    may_run_dry: bool,
    /// Once it has done more than to read its own partitions.
    dry_run: Option<DryRun>,
}

/// What a script stands still for.
enum Question {
    /// The reply of a command.
    Call(Called),
    /// Nothing: others have their turn.
    Rest,
}

/// What a script leaves: what it ran in, its reply, and whether it was killed.
type Ended = (Box<Runner>, Vec<u8>, bool);

/// The keys that were read, and how they are known again.
type Seen = HashMap<Vec<u8>, WatchToken>;

/// What a script has come to.
pub(crate) enum Thought {
    /// Its reply, if nothing has changed that it has seen.
    Reply { bytes: Vec<u8>, seen: Seen },
    /// It was killed, or its time is over, and is answered so.
    Killed(Vec<u8>),
    /// It has to run alone.
    Undecided,
}

impl Thought {
    /// The reply, if it counts still. `db`: what its keys belong to.
    pub(crate) fn reply(
        &self,
        reached: &mut Reached<'_>,
        (db, partitions): (u8, u16),
        now: Wall,
    ) -> Option<&[u8]> {
        match self {
            Thought::Killed(bytes) => Some(bytes),
            Thought::Reply { bytes, seen } => {
                let is_unchanged = |(key, token): (&Vec<u8>, &WatchToken)| {
                    let state = reached.one(PartitionId::of_key(key, partitions));
                    state.is_some_and(|state| state.unchanged(db, key, token, now))
                };
                seen.iter().all(is_unchanged).then_some(bytes)
            }
            Thought::Undecided => None,
        }
    }
}

impl Worker {
    /// Whether a script runs beside everything else.
    pub fn has_asides(&self) -> bool {
        self.asides.iter().any(|aside| matches!(aside.progress, Progress::UnderWay(_)))
    }

    /// Whether the request of this target waits for such a script.
    pub(super) fn is_aside(&self, target: Target) -> bool {
        self.asides.iter().any(|aside| aside.target == target)
    }

    /// Whether one is of this client.
    pub(super) fn has_aside(&self, client: Key) -> bool {
        self.asides.iter().any(|aside| aside.target.owner == Owner::Connection(client))
    }

    /// Whether there is room for another one.
    pub(super) fn has_room_aside(&self) -> bool {
        self.asides.len() < ASIDES_MAX
    }

    /// What the script of this request has come to, if it ran aside, and when it began.
    ///
    /// # Errors
    /// When it still runs.
    pub(super) fn take_thought(&mut self, target: Target) -> Result<Option<(Thought, Mono)>, Refusal> {
        let Some(at) = self.asides.iter().position(|aside| aside.target == target) else { return Ok(None) };
        let aside = self.asides.remove(at);
        if let Progress::Over(thought) = aside.progress {
            return Ok(Some((thought, aside.started)));
        }
        self.asides.insert(at, aside);
        Err(Refusal::NotNow)
    }

    /// Ends that of a request that was answered without it, if there is one.
    pub(super) fn forget_aside(&mut self, target: Target) {
        self.asides.retain(|aside| aside.target != target);
    }

    /// Ends those that a client has waited for, here or elsewhere: it is gone.
    pub(super) fn forget_long_scripts(&mut self, client: Key) {
        let owner = Owner::Connection(client);
        let is_patient = |held: &Held| held.target.owner == owner && held.request.scope.is_patient();
        if self.forget_patient(client) || self.has_aside(client) || self.held.iter().any(is_patient) {
            // What was sent behind a script does not run without it.
            self.held.retain(|held| held.target.owner != owner);
        }
        self.forget_asides(owner);
    }

    /// Ends all of a client or a link.
    pub(super) fn forget_asides(&mut self, owner: Owner) {
        self.asides.retain(|aside| aside.target.owner != owner);
    }

    /// Begins a script anew, beside everything else.
    pub(super) fn set_aside(
        &mut self,
        command: &Command,
        (words, caller): (&[&[u8]], Option<Caller>),
        meta: &Meta<'_>,
        routes: &[Route],
        target: Target,
    ) {
        let Run::Script(scripted) = command.run else { return };
        let is_full = self.is_out_of_memory();
        let prepared = prepare(&self.shared, scripted, Args::new(words), is_full);
        let begun = prepared.ok().and_then(|prepared| {
            let (is_read_only, may_run_dry) = (prepared.is_read_only, prepared.code.may_run_dry());
            let mut host = Beside {
                shared: Arc::clone(&self.shared),
                user: caller.as_ref().map(|caller| Arc::clone(&caller.user)),
                name: prepared.code.name().to_vec(),
                is_function: scripted.is_function(),
                words: Words::copy_of(words),
                started: self.now,
                shown: None,
                is_killed: false,
            };
            host.show();
            let stack = self.own_stack(prepared, meta.version);
            let script = Fiber::new(move |ask| {
                let (runner, reply) = stack.run(&mut Asking { ask, host: &mut host, is_given_up: false });
                (runner, reply, host.is_killed)
            });
            Some(UnderWay {
                script: script.ok()?,
                answer: None,
                db: meta.db,
                touch: meta.touch,
                caller,
                routes: SmallVec::from_slice(routes),
                seen: Seen::new(),
                is_read_only,
                may_run_dry,
                dry_run: None,
            })
        });
        let progress = match begun {
            Some(script) => Progress::UnderWay(Box::new(script)),
            None => Progress::Over(Thought::Undecided),
        };
        self.asides.push(Aside { target, started: self.now, progress, request: None });
    }

    /// Lets one of the scripts that run beside everything else run for a moment.
    pub fn run_aside(&mut self) {
        let is_under_way = |aside: &Aside| matches!(aside.progress, Progress::UnderWay(_));
        let Some(at) = self.asides.iter().position(is_under_way) else { return };
        // The next time it is another one's turn.
        let mut aside = self.asides.remove(at);
        let Progress::UnderWay(script) = aside.progress else { return };
        let last_turn_began = self.turn_began;
        self.begin_turn();
        let slice = (self.now.since(last_turn_began) / 2).clamp(SLICE_MIN, SLICE_MAX);
        aside.progress = self.run_slice(script, aside.target, self.now + slice);
        if matches!(aside.progress, Progress::Over(_)) {
            self.retry_at = self.now;
        }
        self.asides.push(aside);
    }

    /// Keeps the request of another node until its script is over.
    pub(super) fn await_aside(&mut self, target: Target, request: Request, routes: HeldRoutes) {
        if let Some(aside) = self.asides.iter_mut().find(|aside| aside.target == target) {
            aside.request = Some((request, routes));
        }
    }

    /// Tries the requests again that other nodes have sent and whose scripts are over.
    pub(super) fn retry_asides(&mut self) {
        let is_over = |aside: &&mut Aside| matches!(aside.progress, Progress::Over(_));
        let over = self.asides.iter_mut().filter(is_over);
        let requests: Vec<_> = over.filter_map(|aside| Some((aside.target, aside.request.take()?))).collect();
        for (target, (request, routes)) in requests {
            if let Owner::Link(link) = target.owner {
                self.serve_request(link, target.slot, routes, request.as_ref());
            }
        }
    }

    /// Another node's client waits no longer for the script of the request whose id is the last word.
    pub(super) fn cancel_aside(&mut self, args: Args<'_>, target: Target) {
        if let Some((slot, _)) = split_last(args) {
            self.forget_aside(Target { slot, ..target });
        }
    }

    fn run_slice(&mut self, mut script: Box<UnderWay>, target: Target, until: Mono) -> Progress {
        loop {
            let answer = script.answer.take();
            match script.script.resume(answer) {
                Step::Asks(question) => {
                    script.answer = match question {
                        Question::Call(called) => self.look(&mut script, target, &called),
                        Question::Rest => Some(Vec::new()),
                    };
                    if script.answer.is_none() {
                        return Progress::Over(Thought::Undecided);
                    }
                    if self.shared.clock.mono() >= until {
                        return Progress::UnderWay(script);
                    }
                }
                Step::Ended((runner, bytes, is_killed)) => {
                    self.engine = Some(runner);
                    let seen = std::mem::take(&mut script.seen);
                    return Progress::Over(match is_killed {
                        true => Thought::Killed(bytes),
                        false if script.dry_run.is_some() => Thought::Undecided,
                        false => Thought::Reply { bytes, seen },
                    });
                }
            }
        }
    }

    /// Runs a command of the script; `None` if it has to run alone for that.
    fn look(&mut self, script: &mut UnderWay, target: Target, called: &Called) -> Option<Vec<u8>> {
        let words: SmallVec<[&[u8]; 16]> = called.words.iter().collect();
        let args = Args::new(&words);
        let command = commands::find(args).ok()?;
        let is_allowed = |caller: &Caller| check_command(&caller.user, command, args).is_ok();
        let may_write = command.flags.has_any(Flags::WRITE.with(Flags::MAY_REPLICATE));
        let is_refused = command.flags.has(Flags::NOSCRIPT) || script.is_read_only && may_write;
        let is_plain = matches!(command.run, Run::Read(_) | Run::Write(_) | Run::Fanout { .. })
            && !is_refused
            && !command.derives_keys();
        if !is_plain || !script.caller.as_ref().is_none_or(is_allowed) {
            return None;
        }
        let partitions = self.routing.partitions();
        let ids: SmallVec<[PartitionId; 4]> = command
            .key_positions(args)
            .filter_map(|at| args.get(at))
            .map(|key| PartitionId::of_key(key, partitions))
            .collect();
        let is_declared = |id: &PartitionId| script.routes.iter().any(|route| route.partition == *id);
        if ids.is_empty() {
            return None;
        }
        let (started, mut out) = (self.now, Vec::new());
        let only_reads = command.flags.has(Flags::READONLY) && !matches!(command.run, Run::Write(_));
        if script.dry_run.is_some() || !only_reads || !ids.iter().all(is_declared) {
            if !script.may_run_dry {
                return None;
            }
            let begin = || DryRun::new(self.shared.hash_seed(), script.db, self.wall);
            let reply = &mut Reply::new(&mut out, called.version);
            script.dry_run.get_or_insert_with(begin).call(
                (&self.cells, &self.routing),
                command,
                args,
                reply,
            )?;
            return Some(out);
        }
        let mut routes = script.routes.clone();
        routes.retain(|route| ids.contains(&route.partition));
        let meta = Meta { touch: script.touch, ..self.new_meta(script.db, called.version) };
        let looked = self.executor(&meta, target, |executor| {
            executor.look(command, args, &routes, &mut script.seen, &mut Reply::new(&mut out, called.version))
        });
        looked.ok()?;
        let is_error = out.first() == Some(&b'-');
        let stats = self.shared.stats.of(self.index);
        stats.ran(command.index(), 1, self.now.0 - started.0, u64::from(is_error));
        self.shared.show_command(self.wall, script.db, monitor::SCRIPT, (command, args));
        Some(out)
    }
}

impl Executor<'_> {
    /// Runs a read, and notes what its keys are now.
    fn look(
        &mut self,
        command: &Command,
        args: Args<'_>,
        routes: &[Route],
        seen: &mut Seen,
        reply: &mut Reply<'_>,
    ) -> Result<(), Refusal> {
        let mut locked = self.lock(routes)?;
        let mut states = locked.states(routes);
        self.admit(routes, &states)?;
        for key in command.key_positions(args).filter_map(|at| args.get(at)) {
            if seen.contains_key(key) {
                continue;
            }
            let id = PartitionId::of_key(key, self.cells.len());
            let (_, state) = states.iter_mut().find(|(other, _)| *other == id).ok_or(Refusal::Stale)?;
            seen.insert(key.to_vec(), state.watch(self.db, key, self.wall));
        }
        self.run_on((command, &command.run), &mut states, &[], args, reply);
        drop(states);
        self.finish(locked, Executed::default());
        Ok(())
    }
}

/// What a script that runs aside has besides the commands that it calls.
struct Beside {
    shared: Arc<Shared>,
    user: Option<Arc<User>>,
    /// The digest, or the name of the function.
    name: Vec<u8>,
    is_function: bool,
    words: Words,
    started: Mono,
    /// By which number others know that it runs.
    shown: Option<u64>,
    is_killed: bool,
}

impl Beside {
    /// Shows it to others, who may want it to end.
    fn show(&mut self) {
        let words: SmallVec<[&[u8]; 16]> = self.words.iter().collect();
        let (turn, name) = (&self.shared.script_turn, (&self.name[..], self.is_function));
        self.is_killed = turn.show(&mut self.shown, name, &words, self.started, false);
    }
}

impl Drop for Beside {
    fn drop(&mut self) {
        self.shared.script_turn.end(self.shown);
    }
}

struct Asking<'a> {
    /// Has the worker do something; `None` if nobody waits for the script any more.
    ask: &'a dyn Fn(Question) -> Option<Vec<u8>>,
    host: &'a mut Beside,
    is_given_up: bool,
}

impl Asking<'_> {
    fn ask(&mut self, question: Question) -> Option<Vec<u8>> {
        let answer = if self.is_given_up { None } else { (self.ask)(question) };
        self.is_given_up = answer.is_none();
        answer
    }
}

impl Host for Asking<'_> {
    fn call(&mut self, words: &[&[u8]], reply: &mut Reply<'_>) {
        let called = Called { words: Words::copy_of(words), version: reply.version() };
        match self.ask(Question::Call(called)) {
            Some(answer) => reply.raw(&answer),
            None => reply.error(GIVEN_UP),
        }
    }

    fn acl_check(&mut self, words: &[&[u8]]) -> Option<bool> {
        let args = Args::new(words);
        let command = commands::find(args).ok()?;
        Some(self.host.user.as_ref().is_none_or(|user| check_command(user, command, args).is_ok()))
    }

    fn log(&mut self, level: Level, text: &[u8]) {
        crate::script::log(level, text);
    }

    fn tick(&mut self) -> Tick {
        self.host.show();
        if self.host.is_killed {
            Tick::Kill
        } else if self.host.shared.clock.mono().since(self.host.started) > ASIDE_MAX {
            self.host.is_killed = true;
            Tick::TimeOut
        } else if self.ask(Question::Rest).is_none() {
            Tick::Kill
        } else {
            Tick::Continue
        }
    }

    fn is_slow(&mut self) -> bool {
        // From one look to the next is as long as the shortest slice.
        true
    }
}
