//! A worker's script engine, and the checks of a script before it is routed.

use crate::base::Queued;
use crate::execute::Runner;
use crate::shared::DIGEST_CHARS;
use crate::users::script_caller;
use crate::users::script_caller::{CallerDescription, Callers};
use crate::wire::frame::Argv;
use crate::worker::connection::Connection;
use crate::worker::env::Env;
use ::scripting::{Refusal as Refused, Script};
use cluster::FeatureLevel;
use commands::table::Scripted;
use commands::{Args, Properties, Run, scripting};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Replaces the digest of an unknown script; it matches no script on any node.
const NO_DIGEST: &[u8] = &[b'-'; DIGEST_CHARS];
/// A longer script is part of each request, where the flow control of links covers it.
const NAMED_BYTES_MAX: usize = 256 * 1024;

/// What runs the scripts of a worker.
#[derive(Default)]
pub(crate) struct ScriptRuns {
    /// The script engine, and the users that scripts run as.
    engine: Option<Box<Runner>>,
    callers: Callers,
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

    /// Finds the scripts that a transaction names by their digests. Returns its caller, if it has any script and
    /// its user is restricted, and those of them for which it keeps the digest.
    pub(crate) fn complete_scripts(
        &mut self,
        env: &Env,
        connection: &Connection,
        queue: &mut [Queued],
    ) -> (Option<Arc<CallerDescription>>, Vec<Script>) {
        let mut caller = None;
        let mut named = BTreeMap::new();
        let mut loaded = Vec::<Script>::new();
        let mut is_flushed = false;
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
            let is_sound = check_script(env, scripted, Args::new(&argv)).is_ok();
            let known = || env.shared.scripts.get(env.index, argv[1]).filter(|_| !is_flushed);
            let queued_before =
                || loaded.iter().find(|script| script.sha().eq_ignore_ascii_case(argv[1])).cloned();
            let script =
                if is_sound && scripted.is_by_digest() { queued_before().or_else(known) } else { None };
            match &script {
                Some(script) if needs_text(env, script) => {
                    (argv[0], argv[1]) = (whole(scripted), script.body());
                }
                Some(script) => {
                    named.entry(*script.sha()).or_insert_with(|| script.clone());
                    continue;
                }
                None if is_sound && scripted.is_by_digest() => argv[1] = NO_DIGEST,
                None => continue,
            }
            let argv = Argv::copy_of(&argv);
            queued.argv = argv;
        }
        (caller.flatten(), named.into_values().collect())
    }

    pub(crate) fn engine(&mut self) -> &mut Option<Box<Runner>> {
        &mut self.engine
    }

    /// The inverse of [`ScriptRuns::caller_of`], on any node.
    pub(crate) fn read_caller(&mut self, env: &Env, caller: &CallerDescription) -> script_caller::Caller {
        self.callers.read(caller, env.routing.map.stores())
    }
}

/// Validates a script, in Redis's order, and caches it before it is sent anywhere.
fn check_script(env: &Env, scripted: Scripted, args: Args<'_>) -> Result<(), String> {
    if scripted.is_by_digest() && args.at(1).len() != DIGEST_CHARS {
        return Err(Refused::NoScript.text().to_owned());
    }
    if scripted.is_function() && env.shared.libraries.of(env.index).function(args.at(1)).is_none() {
        return Err(Refused::NoFunction.text().to_owned());
    }
    scripting::keys_and_arguments(scripted, args).map_err(|error| error.to_string())?;
    if scripted.is_function() || scripted.is_by_digest() {
        return Ok(());
    }
    let scripts = &env.shared.scripts;
    if scripts.find(env.index, args.at(1)).is_none() {
        scripts.add(args.at(1)).map_err(|error| String::from_utf8_lossy(error.text()).into_owned())?;
    }
    Ok(())
}

/// Validates a script, and finds it if it is given by digest. `None` if that cannot be decided now.
pub(crate) fn script_of(
    env: &Env,
    scripted: Scripted,
    args: Args<'_>,
) -> Option<Result<Option<Script>, String>> {
    Some(match check_script(env, scripted, args) {
        // Without a lease this node may lack the newest libraries, as when it has just started.
        Err(text) if text == Refused::NoFunction.text() && !env.node.may_serve(env.now) => {
            return None;
        }
        Err(text) => Err(text),
        Ok(()) if !scripted.is_by_digest() => Ok(None),
        Ok(()) => {
            let script = env.shared.scripts.get(env.index, args.at(1));
            // Before its first map, this node does not know whom to ask.
            if script.is_none() && env.routing.partitions() == 0 {
                return None;
            }
            script.map(Some).ok_or_else(|| Refused::NoScript.text().to_owned())
        }
    })
}

/// Whether a request has to have the text of a script in the place of its digest.
pub(crate) fn needs_text(env: &Env, script: &Script) -> bool {
    script.body().len() > NAMED_BYTES_MAX || env.routing.map.feature_level() < FeatureLevel::V0_3
}

/// The command that takes the script itself instead of its digest.
pub(crate) fn whole(scripted: Scripted) -> &'static [u8] {
    if scripted.is_read_only() { b"EVAL_RO" } else { b"EVAL" }
}
