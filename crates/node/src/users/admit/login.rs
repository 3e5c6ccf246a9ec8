//! Logins at a node that has just started. Its first map may bring users, and clients take `WRONGPASS` as final.

use commands::{Args, Command, Flags};

use crate::admit::{NodeView, NotAdmitted, reject};

const UNKNOWN_YET: &str = "LOADING this node does not know the users of its cluster yet";

/// Holds back an AUTH or HELLO that the node's own configuration would refuse.
#[cold]
pub(crate) fn check_early(view: NodeView<'_>, command: &Command, args: Args<'_>) -> Result<(), NotAdmitted> {
    let mut options =
        (0..args.len()).filter(|_| command.flags.has(Flags::NO_AUTH) && view.routing.partitions() == 0);
    let (name, password) = match options.find(|at| args.is(*at, "auth")).map(|at| args.tail(at + 1)) {
        Some(&[password]) => (&b"default"[..], password),
        Some(&[name, password, ..]) => (name, password),
        _ => return Ok(()),
    };
    match view.shared.users.users().get(name) {
        Some(user) if user.admits(password) => Ok(()),
        _ if view.now.since(view.shared.started) < view.shared.node.config.forward_timeout => {
            Err(NotAdmitted::Wait)
        }
        Some(_) => Ok(()),
        None => reject(UNKNOWN_YET),
    }
}
