//! A transaction at the primary of its keys: all queued commands under the same locks.

use crate::base::OUT_OF_MEMORY;
use crate::base::Owner;
use crate::execute::{Executed, Executor, LockSet, ScriptCall};
use crate::memory::worker::store_memory::admit_to_store;
use crate::partition::Refusal;
use crate::transaction::decode_transaction;
use crate::transaction::locks::Mode;
use crate::transaction::multi::{WirePlan, is_publish};
use crate::transaction::publication::add_message;
use crate::users::script_caller::Caller;
use crate::wire::Route;
use crate::wire::multi::WireCommand;
use crate::worker::execute::LocalRunner;
use crate::worker::request::Invocation;
use commands::transaction::EXEC_REFUSED;
use commands::{Args, Run};
use protocol::Reply;
use scripting::Script;
use stdx::Mono;

/// What the scripts of a MULTI run with.
struct ScriptContext<'a> {
    scripts: &'a [Script],
    /// `None` for an unrestricted user.
    caller: Option<&'a Caller>,
    /// The node is at `maxmemory`.
    is_full: bool,
}

impl LocalRunner<'_> {
    /// Makes room in the stores that the commands add to; the error if one is full.
    fn admit_to_stores(&mut self, plan: &WirePlan<'_>) -> Result<Option<String>, Refusal> {
        for queued in plan.commands.iter().take_while(|_| self.env.memory.store_limits.exist()) {
            if let Ok(command) = queued.command
                && let Some(error) =
                    admit_to_store(self.env, self.queues, command, Args::new(queued.argv), queued.db)?
            {
                return Ok(Some(error));
            }
        }
        Ok(None)
    }

    /// At the primary: checks the watched keys and runs the commands as one.
    pub(crate) fn run_transaction(
        &mut self,
        call: &Invocation<'_>,
        routes: &[Route],
        out: &mut Vec<u8>,
    ) -> Result<Executed, Refusal> {
        let Invocation { args, meta, reply_to, .. } = *call;
        let Some(plan) = decode_transaction(args) else {
            Reply::new(out, meta.version).error("ERR malformed transaction");
            return Ok(Executed::default());
        };
        // The client's node has checked only its own memory.
        if matches!(reply_to.owner, Owner::Link(_))
            && plan.needs_room()
            && self.enforcer.is_out_of_memory(self.env, self.queues, || routes.iter().map(|it| it.partition))
        {
            Reply::new(out, meta.version).error(&format!("{EXEC_REFUSED}{OUT_OF_MEMORY}"));
            return Ok(Executed::default());
        }
        if let Some(error) = self.admit_to_stores(&plan)? {
            Reply::new(out, meta.version).error(&format!("{EXEC_REFUSED}{error}"));
            return Ok(Executed::default());
        }
        // All scripts of a transaction run for the same user.
        let caller = plan.commands.iter().find_map(|command| command.caller.as_ref());
        let caller = caller.map(|caller| self.scripts.read_caller(self.env, caller));
        let has_scripts = plan.has_scripts();
        let is_full = has_scripts
            && self.enforcer.is_out_of_memory(self.env, self.queues, || routes.iter().map(|it| it.partition));
        let is_atomic = routes.len() == 1 || !plan.writes() || !self.env.shared.needs_prepare();
        // A message that has subscribers may need a transaction.
        let is_undoable = has_scripts || plan.has_messages() || plan.reads_clock();
        self.executor(meta, reply_to, |executor| {
            executor.together(routes, is_undoable, out, &mut |executor, reached, out| {
                (is_atomic && is_unlocked(executor, reached, &plan)).then_some(())?;
                let mut reply = Reply::new(out, meta.version);
                let intact = plan.watches.iter().all(|(db, key, token)| {
                    let state = reached.one(executor.layout.partition_of(*db, key));
                    state.is_some_and(|state| state.unchanged(*db, key, token, executor.wall))
                });
                if !intact {
                    reply.null_array();
                    return Some(Vec::new());
                }
                reply.array(plan.commands.len());
                // A script may come to need other partitions.
                let is_settled = !has_scripts && reached.all().iter().all(|(_, state)| state.is_settled());
                // Each begins when the one before it has ended.
                let mut started = executor.shared.node.clock.mono();
                let mut keys = Vec::new();
                for command in &plan.commands {
                    let scripts = ScriptContext { scripts: meta.scripts, caller: caller.as_ref(), is_full };
                    keys.extend(run_queued(
                        executor,
                        reached,
                        command,
                        scripts,
                        !is_settled,
                        &mut started,
                        &mut reply,
                    )?);
                }
                Some(keys)
            })
        })
    }
}

/// Whether no transaction has locked a watched or named key. Scripts check locks as they run.
fn is_unlocked(executor: &mut Executor<'_>, reached: &mut LockSet<'_>, plan: &WirePlan<'_>) -> bool {
    let are_watched_free = plan.watches.iter().all(|(db, key, _)| {
        let state = reached.one(executor.layout.partition_of(*db, key));
        state.is_none_or(|state| {
            // Neither may an abort show a write before the replicas do.
            let hash = state.store.hash(key);
            executor.check_lock(state, Some(*db), hash, Mode::Shared).is_ok()
                && state.unseen_write(hash, executor.now).is_none()
        })
    });
    let mut states = reached.all();
    let mut keyed = plan
        .commands
        .iter()
        .filter_map(|queued| Some((queued.db, *queued.command.as_ref().ok()?, Args::new(queued.argv))));
    are_watched_free
        && keyed.all(|(db, command, args)| {
            executor.db = db;
            !command.run.is_keyed()
                || executor.check_locks(&mut states, command, args, Mode::of(command)).is_ok()
        })
}

/// Runs one command of a transaction, and advances `started` by its duration. Returns the keys that
/// [`Executor::together`] needs, if any, or `None` if it needs a distributed transaction.
fn run_queued<'a>(
    executor: &mut Executor<'a>,
    reached: &mut LockSet<'a>,
    queued: &WireCommand<'_>,
    ScriptContext { scripts, caller, is_full }: ScriptContext<'_>,
    names_keys: bool,
    started: &mut Mono,
    reply: &mut Reply<'_>,
) -> Option<Vec<(u8, Option<Vec<u8>>)>> {
    let db = queued.db;
    executor.db = db;
    let argv = queued.argv;
    let args = Args::new(argv);
    let command = match &queued.command {
        Ok(command) => *command,
        Err(error) => {
            reply.error(&error.to_string());
            return Some(Vec::new());
        }
    };
    let before = reply.len();
    if matches!(command.run, Run::Script(_)) {
        let caller = caller.filter(|_| queued.caller.is_some());
        let call = ScriptCall { command, argv, scripts, locations: &[], caller, is_full };
        let ran = executor.run_script(&call, reached, reply);
        if ran.is_given_up {
            return None;
        }
        executor.calls.end_script();
        started.0 += executor.count(command, args, *started, &reply.buffer()[before..]);
        executor.calls.count_nested(&reply.buffer()[before..]);
        return Some(ran.databases().map(|db| (db, None)).collect());
    }
    if is_publish(command) {
        add_message(executor.shared, command, args, executor.published, reply);
    } else if command.has(commands::Properties::READS_CLOCK) {
        commands::server::reply_time(executor.script_time_us(reached), reply);
    } else {
        executor.run_on_held(command, reached, args, reply);
    }
    let answered = &reply.buffer()[before..];
    started.0 += executor.count(command, args, *started, answered);
    executor.calls.count_nested(answered);
    if !names_keys {
        return Some(Vec::new());
    }
    let named = command.key_positions(args).filter_map(|index| args.get(index));
    let others = (command.derives_keys() || command.run.is_everywhere()).then_some((db, None));
    Some(named.map(|key| (db, Some(key.to_vec()))).chain(others).collect())
}
