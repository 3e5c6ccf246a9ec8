//! Who may take the token of CACHE.GET. A token makes others wait, so it is only for a user who can use it.

use super::{User, check_command};
use crate::string::cache::wants_token;
use crate::{Args, Command, Properties};

/// The arguments with which a command runs for a user who may not fill its key: they take no token. `None` if
/// it runs as it is.
#[inline]
pub fn without_token<'a>(user: &User, db: u8, command: &Command, args: Args<'a>) -> Option<Vec<&'a [u8]>> {
    if !command.has(Properties::GRANTS_TOKEN) || user.is_unrestricted() || !wants_token(args) {
        return None;
    }
    // The last of several LEASE options counts.
    let no_lease: [&[u8]; 2] = [b"LEASE", b"0"];
    (!may_fill(user, db, args.at(1))).then(|| [args.as_slice(), &no_lease].concat())
}

fn may_fill(user: &User, db: u8, key: &[u8]) -> bool {
    let fill: [&[u8]; 4] = [b"cache.fill", key, b"token", b"value"];
    let args = Args::new(&fill);
    crate::find(args).is_ok_and(|command| check_command(user, db, command, args).is_ok())
}
