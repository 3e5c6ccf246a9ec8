//! Routing of scripts and functions, from the client's node to the primary of their keys.

use crate::admit::script_flags::may_write;
use crate::base::SlabId;
use crate::base::script_caller::{self, CallerDescription, Callers};
use crate::execute::{Executed, NodeHost, Runner, ScriptCall};
use crate::partition::Refusal;
use crate::shared::{DIGEST_CHARS, libraries};
use crate::wire::frame::Argv;
use crate::wire::{Request, Route, Scope};
use crate::worker::client::connection::Connection;
use crate::worker::multi::Entry;
use crate::worker::{Env, Invocation, LocalRunner, Queued, Sender};
use ::scripting::{Libraries, Refusal as Refused, Script};
use commands::agree::Plan;
use commands::table::{Group, Scripted};
use commands::{Args, Command, Properties, Run, scripting};
use protocol::Reply;
use std::sync::Arc;
use stdx::PartitionId;

/// Replaces the digest of an unknown script; it matches no script on any node.
const NO_DIGEST: &[u8] = &[b'-'; DIGEST_CHARS];

/// What runs the scripts of a worker.
#[derive(Default)]
pub(crate) struct ScriptRuns {
    /// The script engine, and the users that scripts run as.
    engine: Option<Box<Runner>>,
    callers: Callers,
}

impl Sender<'_> {
    /// Sends the scripts loaded cluster-wide to a node that may have just started.
    pub(crate) fn tell_scripts_to(&mut self, link: SlabId) {
        // One of the workers is enough.
        if self.env.index != 0 {
            return;
        }
        let loaded = self.env.shared.scripts.lock().loaded();
        for script in loaded {
            let argv = Argv::copy_of(&[&b"SCRIPT"[..], b"LOAD", script.body()]);
            self.tell(link, Request::internal(Scope::Node, argv).into());
        }
    }
}

impl LocalRunner<'_> {
    /// Runs a script on partitions of this node, beginning with those of its keys.
    pub(crate) fn run_script(
        &mut self,
        call: &Invocation<'_>,
        routes: &[Route],
        out: &mut Vec<u8>,
    ) -> Result<Executed, Refusal> {
        let Invocation { command, args, meta, reply_to } = *call;
        let caller = meta.caller.map(|caller| self.scripts.read_caller(self.env, caller));
        let writes_several = routes.len() > 1 && may_write(command) && self.env.shared.needs_prepare();
        if writes_several || self.env.shared.scripts.of(self.env.index).is_transactional(args.at(1)) {
            self.executor(meta, reply_to, |executor| executor.check(routes))?;
            return Err(Refusal::NeedsTransaction);
        }
        let call = ScriptCall {
            command,
            argv: args.as_slice(),
            locations: meta.locations,
            caller: caller.as_ref(),
            is_full: self.eviction.is_out_of_memory(self.env, self.queues),
        };
        // Without keys it was sent to any partition, which it may not need.
        let has_keys = !meta.locations.is_empty() || command.key_positions(args).next().is_some();
        let routes = if has_keys { routes } else { &[] };
        let mut reply = Reply::new(out, meta.version);
        let mut executed =
            self.executor(meta, reply_to, |executor| executor.script(&call, routes, &mut reply))?;
        executed.gates += self.notify.gate_on_messages(self.env, reply_to);
        Ok(executed)
    }

    /// The libraries as each command of a MULTI will see them, if it changes any and then calls a function.
    pub(crate) fn libraries_of(&mut self, entries: &[Entry]) -> Vec<Option<Arc<Libraries>>> {
        let (mut changed, mut all) = (None::<Arc<Libraries>>, Vec::new());
        for entry in entries {
            match entry {
                Entry::Keyed { is_function, .. } => all.push(changed.clone().filter(|_| *is_function)),
                Entry::Here {
                    command: Command { run: Run::Agree(plan), group: Group::Scripting, .. },
                    argv,
                    ..
                } => {
                    let argv: Vec<&[u8]> = argv.iter().collect();
                    let before = changed.clone().unwrap_or_else(|| self.env.shared.libraries.current());
                    let host =
                        NodeHost { libraries: Some(Arc::clone(&before)), ..self.queues.host(self.env, None) };
                    // Any error is reported when the command runs.
                    if let Ok(Plan { change, .. }) = plan(&host, Args::new(&argv)) {
                        changed =
                            Some(Arc::new(libraries::changed(&before, change.replaces, change.entries)));
                    }
                }
                Entry::Here { .. } | Entry::Refused(_) => {}
            }
        }
        if all.iter().any(Option::is_some) { all } else { Vec::new() }
    }
}

impl Env {
    /// Where a command without keys runs: on the client's node, if that has a partition. On another node, a
    /// script's key accesses could overtake its client's earlier commands.
    pub(crate) fn any_partition(&self) -> PartitionId {
        let mut all = (0..self.routing.partitions()).map(PartitionId);
        all.find(|id| self.routing.own_primary_epoch(*id).is_some()).unwrap_or(PartitionId(0))
    }

    /// Validates a script, in Redis's order, and caches it before it is sent anywhere.
    pub(super) fn check_script(&self, scripted: Scripted, args: Args<'_>) -> Result<(), String> {
        if scripted.is_by_digest() && args.at(1).len() != DIGEST_CHARS {
            return Err(Refused::NoScript.text().to_owned());
        }
        if scripted.is_function() && self.shared.libraries.of(self.index).function(args.at(1)).is_none() {
            return Err(Refused::NoFunction.text().to_owned());
        }
        scripting::keys_and_arguments(scripted, args).map_err(|error| error.to_string())?;
        if scripted.is_function() || scripted.is_by_digest() {
            return Ok(());
        }
        let scripts = &self.shared.scripts;
        if scripts.find(self.index, args.at(1)).is_none() {
            scripts.add(args.at(1)).map_err(|error| String::from_utf8_lossy(error.text()).into_owned())?;
        }
        Ok(())
    }

    /// Validates a script, and finds it if it is given by digest. `None` if that cannot be decided now.
    pub(crate) fn script_of(
        &self,
        scripted: Scripted,
        args: Args<'_>,
    ) -> Option<Result<Option<Script>, String>> {
        Some(match self.check_script(scripted, args) {
            // Without a lease this node may lack the newest libraries, as when it has just started.
            Err(text) if text == Refused::NoFunction.text() && !self.shared.may_serve(self.now) => {
                return None;
            }
            Err(text) => Err(text),
            Ok(()) if !scripted.is_by_digest() => Ok(None),
            Ok(()) => {
                let script = self.shared.scripts.get(self.index, args.at(1));
                // Before its first map, this node does not know whom to ask.
                if script.is_none() && self.routing.partitions() == 0 {
                    return None;
                }
                script.map(Some).ok_or_else(|| Refused::NoScript.text().to_owned())
            }
        })
    }
}

impl ScriptRuns {
    /// Describes a connection's user for its scripts; `None` if that user is unrestricted.
    pub(crate) fn caller_of(&mut self, env: &Env, connection: &Connection) -> Option<Arc<CallerDescription>> {
        let user = &connection.session.user;
        if user.is_unrestricted() {
            return None;
        }
        let client = commands::client::list::line(&connection.session.describe(env.now));
        Some(Arc::new(CallerDescription {
            user: user.name().to_vec(),
            permissions: self.callers.describe(user).to_vec(),
            client: client.trim_end().to_owned(),
        }))
    }

    /// Gives the scripts of a transaction what their primary needs: the body instead of the digest. Returns
    /// their caller, if there are any and their user is restricted.
    pub(crate) fn complete_scripts(
        &mut self,
        env: &Env,
        connection: &Connection,
        queue: &mut [Queued],
    ) -> Option<Arc<CallerDescription>> {
        let (mut caller, mut loaded, mut is_flushed) = (None, Vec::<Script>::new(), false);
        for queued in queue {
            // These may run after the keyed commands, which must nevertheless see their effects.
            let body_at = match queued.command.run {
                Run::Script(it) if is_flushed && !it.is_function() && !it.is_by_digest() => Some(1),
                _ => queued.command.has(Properties::LOADS_SCRIPT).then_some(2),
            };
            loaded.extend(body_at.and_then(|at| Script::new(queued.argv.iter().nth(at)?).ok()));
            if queued.command.has(Properties::FLUSHES_SCRIPTS) {
                (loaded, is_flushed) = (Vec::new(), true);
            }
            let Run::Script(scripted) = queued.command.run else { continue };
            caller.get_or_insert_with(|| self.caller_of(env, connection));
            let mut argv: Vec<&[u8]> = queued.argv.iter().collect();
            // Any error is reported by the node that runs the script.
            let is_sound = env.check_script(scripted, Args::new(&argv)).is_ok();
            let known = || env.shared.scripts.get(env.index, argv[1]).filter(|_| !is_flushed);
            let queued_before =
                || loaded.iter().find(|script| script.sha().eq_ignore_ascii_case(argv[1])).cloned();
            let script =
                if is_sound && scripted.is_by_digest() { queued_before().or_else(known) } else { None };
            match &script {
                Some(script) => (argv[0], argv[1]) = (whole(scripted), script.body()),
                None if is_sound && scripted.is_by_digest() => argv[1] = NO_DIGEST,
                None => {}
            }
            let argv = Argv::copy_of(&argv);
            queued.argv = argv;
        }
        caller.flatten()
    }

    pub(crate) fn engine(&mut self) -> &mut Option<Box<Runner>> {
        &mut self.engine
    }

    /// The inverse of [`ScriptRuns::caller_of`], on any node.
    pub(crate) fn read_caller(&mut self, env: &Env, caller: &CallerDescription) -> script_caller::Caller {
        self.callers.read(caller, env.routing.map.stores())
    }
}

/// The command that takes the script itself instead of its digest.
pub(crate) fn whole(scripted: Scripted) -> &'static [u8] {
    if scripted.is_read_only() { b"EVAL_RO" } else { b"EVAL" }
}
