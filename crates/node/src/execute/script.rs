//! Scripts and functions on this node.
//!
//! A script is first tried as one step, whose effects are one record. It starts with the partitions of its
//! declared keys and locks other local ones on demand.
//! If it needs a key of another node, meets a lock, writes to several partitions that have replicas or
//! a log, or runs longer than [`INLINE_MAX`], it is undone and restarts as a transaction ([`Suspended`]).
//! Either way its commands raise the usual keyspace events.

mod fiber;
mod host;
mod reached;
mod rules;
mod suspended;
mod time;

pub(crate) use self::fiber::Step;
pub(crate) use self::reached::LockSet;
pub(crate) use self::rules::Rules;
pub(crate) use self::suspended::{
    Called, Checkpoint, Interpreters, Question, Reserved, Start, Suspended, Verdict,
};

use self::host::ScriptHost;
use crate::base::KeyLocation;
use crate::execute::{Executed, Executor};
use crate::partition::{Refusal, State};
use crate::shared::{DIGEST_CHARS, Shared};
use crate::users::script_caller::Caller;
use crate::wire::Route;
use ::scripting::{Engine, Flags, Host, Libraries, Library, Refusal as Refused, Script, Settings};
use commands::table::Scripted;
use commands::{Args, Command, Run, scripting};
use protocol::Reply;
use std::sync::Arc;

/// Longest that a script may run as one step, blocking its thread and its partitions.
pub(crate) const INLINE_MAX: std::time::Duration = std::time::Duration::from_millis(10);

/// What runs scripts and functions on one thread.
pub(crate) struct Runner {
    engine: Engine,
    /// The libraries that the engine's cached functions were last checked against.
    libraries: Arc<Libraries>,
}

impl Runner {
    pub(crate) fn new() -> Runner {
        let settings = Settings { first_random_state: stdx::random::entropy_u64, ..Settings::default() };
        Runner { engine: Engine::new(settings), libraries: Arc::default() }
    }

    pub(crate) fn engine(&self) -> &Engine {
        &self.engine
    }

    /// Runs a script, or a function of these libraries, and answers.
    pub(crate) fn run(
        &mut self,
        Prepared { code, keys, arguments, .. }: &Prepared<'_>,
        libraries: Arc<Libraries>,
        host: &mut dyn Host,
        reply: &mut Reply<'_>,
    ) {
        let outcome = match code {
            Code::Script(script) => self.engine.eval(script, keys, arguments, host),
            Code::Function(library, at) => {
                // Drop the functions of libraries that no longer exist.
                if !Arc::ptr_eq(&libraries, &self.libraries) {
                    self.engine.keep_functions(&libraries);
                    self.libraries = libraries;
                }
                self.engine.call(library, &library.functions()[*at].name, keys, arguments, host)
            }
        };
        match outcome {
            Ok(value) => value.encode(reply),
            Err(error) => reply.error(&String::from_utf8_lossy(error.text())),
        }
    }
}

/// A command that runs a script.
pub(crate) struct ScriptCall<'w> {
    pub(crate) command: &'static Command,
    /// Its own arguments, without the appended caller.
    pub(crate) argv: &'w [&'w [u8]],
    /// The scripts that have come with its request.
    pub(crate) scripts: &'w [Script],
    /// Where its declared keys are, in their order, as far as that is known.
    pub(crate) locations: &'w [KeyLocation],
    /// The user that it runs as; `None` if unrestricted.
    pub(crate) caller: Option<&'w Caller>,
    /// The node is at `maxmemory`.
    pub(crate) is_full: bool,
}

/// The outcome of a run, apart from its reply.
#[derive(Default)]
pub(crate) struct Ran {
    /// It needs a transaction, and has to be undone.
    pub(crate) is_given_up: bool,
    /// The databases that it has used.
    databases: stdx::DatabaseSet,
}

impl Ran {
    /// The databases that it has used.
    pub(crate) fn databases(&self) -> impl Iterator<Item = u8> + use<> {
        self.databases.iter()
    }
}

/// A script or a function.
pub(crate) enum Code {
    Script(Script),
    /// A library and the function's index in it.
    Function(Arc<Library>, usize),
}

impl Code {
    /// Its declared flags; `None` for a script without any, which is checked command by command.
    fn flags(&self) -> Option<Flags> {
        match self {
            Code::Script(script) => script.flags(),
            Code::Function(library, at) => Some(library.functions()[*at].flags),
        }
    }

    pub(crate) fn is_function(&self) -> bool {
        matches!(self, Code::Function(..))
    }

    /// Whether its flags allow writes, so that it is refused as a whole at `maxmemory`.
    pub(crate) fn declares_writes(&self) -> bool {
        self.flags().is_some_and(|flags| !flags.contains(Flags::NO_WRITES))
    }

    /// Whether it may run, and add data, at `maxmemory`.
    pub(crate) fn allows_full(&self) -> bool {
        self.flags().is_some_and(|flags| flags.contains(Flags::ALLOW_OOM))
    }

    /// The digest, or the name of the function.
    pub(crate) fn name(&self) -> &[u8] {
        match self {
            Code::Script(script) => script.sha(),
            Code::Function(library, at) => &library.functions()[*at].name,
        }
    }
}

/// A script or a function that may run now.
pub(crate) struct Prepared<'a> {
    pub(crate) code: Code,
    pub(crate) keys: &'a [&'a [u8]],
    pub(crate) arguments: &'a [&'a [u8]],
    /// It must not write.
    pub(crate) is_read_only: bool,
}

impl<'a> Executor<'a> {
    /// Runs a script that begins with these partitions.
    pub(crate) fn script(
        &mut self,
        call: &ScriptCall<'_>,
        routes: &[Route],
        reply: &mut Reply<'_>,
    ) -> Result<Executed, Refusal> {
        let mut reached = self.hold(routes, true)?;
        let before = reply.len();
        let ran = self.run_script(call, &mut reached, reply);
        self.keep_or_undo(&mut reached, !ran.is_given_up).inspect_err(|_| reply.truncate(before))?;
        // It may have read anything.
        let seen =
            |_, state: &State| ran.databases().map(|db| state.dirty_counter_of_all(db)).max().unwrap_or(0);
        let executed = self.close_request(&mut reached.all(), &reply.buffer()[before..], seen)?;
        if reached.time.read_us().is_some() {
            // Dated later, its writes would seem to follow the `TIME` of the next script.
            reached
                .all()
                .iter_mut()
                .for_each(|(_, state)| state.change_times.stamp(|| self.shared.node.clock.mono()));
        }
        Ok(self.finish(reached.locked, executed))
    }

    /// Runs a script as one step and writes its reply.
    pub(crate) fn run_script(
        &mut self,
        call: &ScriptCall<'_>,
        reached: &mut LockSet<'a>,
        reply: &mut Reply<'_>,
    ) -> Ran {
        let Run::Script(scripted) = call.command.run else { return Ran::default() };
        let db = self.db;
        let shared = self.shared;
        let worker = usize::from(self.reply_to.worker);
        let libraries = shared.libraries.of(worker);
        let sources = Sources { shared, worker, libraries: &libraries, scripts: call.scripts };
        let prepared = match prepare(sources, scripted, Args::new(call.argv), call.is_full) {
            Ok(prepared) => prepared,
            Err(text) => {
                reply.error(&text);
                return Ran::default();
            }
        };
        let mut runner = self.engine.take().unwrap_or_else(|| Box::new(Runner::new()));
        let mut host =
            ScriptHost::new(self, reached, Rules::new(&prepared, call.caller.cloned(), call.is_full));
        host.declared = (db, prepared.keys, call.locations);
        let before = reply.len();
        runner.run(&prepared, libraries, &mut host, reply);
        let ran = host.end(&reply.buffer()[before..]);
        *self.engine = Some(runner);
        self.db = db;
        ran
    }
}

/// Where the code of a call is looked up.
#[derive(Clone, Copy)]
pub(crate) struct Sources<'a> {
    pub(crate) shared: &'a Shared,
    pub(crate) worker: usize,
    pub(crate) libraries: &'a Libraries,
    /// See [`ScriptCall::scripts`].
    pub(crate) scripts: &'a [Script],
}

/// Looks up the code, keys and arguments of a call, or returns why it may not run now.
pub(crate) fn prepare<'w>(
    sources: Sources<'_>,
    scripted: Scripted,
    args: Args<'w>,
    is_full: bool,
) -> Result<Prepared<'w>, String> {
    // A malformed digest is reported before the key count is checked.
    if scripted.is_by_digest() && args.at(1).len() != DIGEST_CHARS {
        return Err(Refused::NoScript.text().to_owned());
    }
    let function =
        if scripted.is_function() { Some(function_of(sources.libraries, args.at(1))?) } else { None };
    let (keys, arguments) =
        scripting::keys_and_arguments(scripted, args).map_err(|error| error.to_string())?;
    let code = match function {
        Some(function) => function,
        None => Code::Script(script_of(sources, scripted, args.at(1))?),
    };
    let flags = code.flags();
    if let Some(refused) = flags.and_then(|flags| refusal(sources.shared, scripted, flags, is_full)) {
        return Err(refused.text().to_owned());
    }
    let is_read_only = scripted.is_read_only() || flags.is_some_and(|flags| flags.contains(Flags::NO_WRITES));
    Ok(Prepared { code, keys, arguments, is_read_only })
}

fn function_of(libraries: &Libraries, name: &[u8]) -> Result<Code, String> {
    let found = libraries.function(name).and_then(|(library, function)| {
        let at = library.functions().iter().position(|known| std::ptr::eq(known, function))?;
        Some(Code::Function(Arc::clone(library), at))
    });
    found.ok_or_else(|| Refused::NoFunction.text().to_owned())
}

fn script_of(sources: Sources<'_>, scripted: Scripted, arg: &[u8]) -> Result<Script, String> {
    let Sources { shared, worker, scripts, .. } = sources;
    if scripted.is_by_digest() {
        let found = Script::find(scripts, arg).cloned().or_else(|| shared.scripts.get(worker, arg));
        return found.ok_or_else(|| Refused::NoScript.text().to_owned());
    }
    if let Some(script) = shared.scripts.find(worker, arg) {
        return Ok(script);
    }
    Script::new(arg).map_err(|error| String::from_utf8_lossy(error.text()).into_owned())
}

/// Why code with these flags may not run now (Redis's `scriptPrepareForRun`). A node that runs commands is
/// never stale, and keys of several slots are allowed.
fn refusal(shared: &Shared, scripted: Scripted, flags: Flags, is_full: bool) -> Option<Refused> {
    let writes = !flags.contains(Flags::NO_WRITES);
    if flags.contains(Flags::NO_CLUSTER) && shared.node.map().members.len() > 1 {
        Some(Refused::NoCluster)
    } else if writes && scripted.is_read_only() {
        Some(Refused::WritesByReadOnlyCommand)
    } else if writes && !flags.contains(Flags::ALLOW_OOM) && is_full {
        Some(Refused::OutOfMemory)
    } else {
        None
    }
}
