//! REPLCONF and SYNC, as far as a client needs them to fetch an RDB file. No replication stream follows it.

use super::refused::SYNCS;
use super::rows::{ADMIN, EMPTY};
use crate::acl::Permission;
use crate::acl::check_command;
use crate::session::{Session, SessionCtx};
use crate::{Args, Command, ConnectionOp, Flags, Run, find};
use protocol::Reply;

/// The reply to a would-be replica.
pub const NO_SYNC: &str = "ERR Redis's replication protocol is not supported: nodes that join the cluster copy what they \
    have to hold, see the directive 'join'.";
const NO_USERS: &str = "NOPERM a backup with users needs the permission for ACL LIST";

/// The rows.
pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "replconf",
        arity: -1,
        flags: ADMIN.with(Flags::ALLOW_BUSY),
        since: "3.0.0",
        summary: "An internal command for configuring the replication stream.",
        run: Run::Session(replconf),
        properties: crate::Properties::MAY_NOT_REPLY,
        ..EMPTY
    },
    Command {
        name: "sync",
        arity: 1,
        flags: SYNCS,
        since: "1.0.0",
        summary: "An internal command used in replication.",
        permission: Permission::AllDatabases,
        run: Run::Connection(ConnectionOp::Sync),
        ..EMPTY
    },
];

/// What a client has announced with REPLCONF.
#[derive(Clone, Copy, Debug, Default)]
pub struct SyncOptions {
    /// `capa eof`: it takes a file whose length is not known beforehand.
    pub takes_end_mark: bool,
    /// `rdb-only 1`: it wants no commands after the file.
    pub is_rdb_only: bool,
    /// `rdb-filter-only functions`.
    pub is_functions_only: bool,
    /// `rdb-users 1`, which Redis does not have.
    pub has_users: bool,
}

impl SyncOptions {
    /// The error if the session's user may not read what these options ask for.
    pub fn refusal_for(self, session: &Session) -> Option<&'static str> {
        let list = Args::new(&[b"acl", b"list"]);
        let may_list = find(list).is_ok_and(|row| check_command(&session.user, 0, row, list).is_ok());
        (self.has_users && !may_list).then_some(NO_USERS)
    }
}

fn replconf(ctx: &mut SessionCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let mut options = ctx.session.sync;
    for at in (1..args.len().max(2)).step_by(2) {
        let name = args.get(at).unwrap_or_default().to_ascii_lowercase();
        match (&name[..], args.get(at + 1)) {
            (b"capa", Some(_)) => options.takes_end_mark |= args.is(at + 1, "eof"),
            (b"rdb-only", Some(flag @ (b"0" | b"1"))) => options.is_rdb_only = flag == b"1",
            (b"rdb-users", Some(flag @ (b"0" | b"1"))) => options.has_users = flag == b"1",
            (b"rdb-filter-only", _) if args.is(at + 1, "functions") => options.is_functions_only = true,
            _ => return reply.error(NO_SYNC),
        }
    }
    if let Some(refusal) = options.refusal_for(ctx.session) {
        return reply.error(refusal);
    }
    ctx.session.sync = options;
    reply.ok();
}
