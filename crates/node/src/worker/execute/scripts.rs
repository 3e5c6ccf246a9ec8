//! Runs a script as one step on this node's partitions.

use crate::admit::script_flags::may_write;
use crate::execute::{Executed, NodeHost, ScriptCall};
use crate::partition::Refusal;
use crate::shared::libraries;
use crate::wire::Route;
use crate::worker::exec_plan::Entry;
use crate::worker::execute::LocalRunner;
use crate::worker::request::Invocation;
use ::scripting::Libraries;
use commands::agree::Plan;
use commands::table::Group;
use commands::{Args, Command, Run};
use protocol::Reply;
use std::sync::Arc;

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
            return Err(self.refusal_of_one_step(call, routes));
        }
        let call = ScriptCall {
            command,
            argv: args.as_slice(),
            scripts: meta.scripts,
            locations: meta.locations,
            caller: caller.as_ref(),
            is_full: self
                .enforcer
                .is_out_of_memory(self.env, self.queues, || routes.iter().map(|it| it.partition)),
        };
        // Without keys it was sent to any partition, which it may not need.
        let has_keys = !meta.locations.is_empty() || command.key_positions(args).next().is_some();
        let routes = if has_keys { routes } else { &[] };
        let mut reply = Reply::new(out, meta.version);
        self.executor(meta, reply_to, |executor| executor.script(&call, routes, &mut reply))
    }

    /// For a script that is not tried as one step: it needs a transaction, if its partitions can run anything.
    pub(crate) fn refusal_of_one_step(&mut self, call: &Invocation<'_>, routes: &[Route]) -> Refusal {
        let checked = self.executor(call.meta, call.reply_to, |executor| executor.check(routes));
        checked.err().unwrap_or(Refusal::NeedsTransaction)
    }

    /// The libraries as each command of a MULTI will see them, if it changes any and then calls a function.
    pub(crate) fn libraries_of(&mut self, entries: &[Entry]) -> Vec<Option<Arc<Libraries>>> {
        let mut changed = None::<Arc<Libraries>>;
        let mut all = Vec::new();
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
