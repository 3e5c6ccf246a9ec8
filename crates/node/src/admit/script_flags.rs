//! Whether a script counts as a write before it has run.

use super::NodeView;
use commands::{Args, Command, Run};
use scripting::{Flags, Script};

/// Whether a command runs a script that may write, whatever its flags say.
pub(crate) fn may_write(command: &Command) -> bool {
    matches!(command.run, Run::Script(scripted) if !scripted.is_read_only())
}

/// Whether the script or function of a command has the `no-writes` flag.
pub(crate) fn declares_no_writes(view: NodeView<'_>, command: &Command, args: Args<'_>) -> bool {
    declared_flags(view, command, args).is_some_and(|flags| flags.contains(Flags::NO_WRITES))
}

/// Whether it declares flags, and `no-writes` is not among them.
pub(crate) fn declares_writes(view: NodeView<'_>, command: &Command, args: Args<'_>) -> bool {
    may_write(command)
        && declared_flags(view, command, args).is_some_and(|flags| !flags.contains(Flags::NO_WRITES))
}

fn declared_flags(view: NodeView<'_>, command: &Command, args: Args<'_>) -> Option<Flags> {
    let (Run::Script(scripted), Some(arg)) = (command.run, args.get(1)) else { return None };
    let worker = usize::from(view.worker);
    if scripted.is_function() {
        view.shared.libraries.of(worker).function(arg).map(|(_, function)| function.flags)
    } else if scripted.is_by_digest() {
        view.shared.scripts.get(worker, arg)?.flags()
    } else {
        Script::flags_of(arg)
    }
}
