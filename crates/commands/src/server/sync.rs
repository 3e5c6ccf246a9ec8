//! REPLCONF, SYNC and PSYNC (`docs/internals/formats/replication.md`).

use super::refused::SYNCS;
use super::rows::{ADMIN, EMPTY};
use crate::acl::Permission;
use crate::acl::check_command;
use crate::session::{Session, SessionCtx};
use crate::site::Greeting;
use crate::{Args, Command, ConnectionOp, Flags, Run, find};
use protocol::Reply;

/// The reply to a replica from before Redis 2.8.18.
pub const NO_SYNC: &str = "ERR a snapshot needs REPLCONF capa eof, and then PSYNC, or rdb-only 1 and SYNC";
/// Most bytes in one compressed block for a standby.
pub const BLOCK_BYTES_MAX: usize = 256 * 1024;
const NO_USERS: &str = "NOPERM a backup with users, or a standby, needs the permission for ACL LIST";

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
        name: "psync",
        arity: -3,
        flags: SYNCS,
        since: "2.8.0",
        summary: "An internal command used in replication.",
        permission: Permission::AllDatabases,
        run: Run::Connection(ConnectionOp::Psync),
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
    /// `version`, which only Valkey sends, is 9 or later.
    pub is_valkey: bool,
    /// `listening-port`.
    pub listening_port: Option<u16>,
    /// `standby`: the id of its cluster.
    pub standby: Option<u64>,
    /// `ack`, until the feed takes it.
    pub acknowledged: Option<u64>,
    /// `drain`, likewise: a standby is being promoted.
    pub wants_rest: bool,
    /// The history and the term that this connection was told by `site`. It is fed only while they hold.
    pub lineage: Option<(u64, u64)>,
    /// It has greeted. Without a `lineage`, it was told that this cluster is too old to have one.
    pub has_greeted: bool,
}

impl SyncOptions {
    /// Appends bytes for this follower. A standby gets LZ4 blocks, each behind its length.
    pub fn write(self, bytes: &[u8], out: &mut Vec<u8>) {
        if self.standby.is_none() {
            return out.extend_from_slice(bytes);
        }
        for block in bytes.chunks(BLOCK_BYTES_MAX).map(lz4_flex::block::compress) {
            out.extend_from_slice(&(block.len() as u32).to_le_bytes());
            out.extend_from_slice(&block);
        }
    }

    /// The error if the session's user may not read what these options ask for.
    pub fn refusal_for(self, session: &Session) -> Option<&'static str> {
        (self.has_users && !may_run(session, &[b"acl", b"list"])).then_some(NO_USERS)
    }
}

fn may_run(session: &Session, words: &[&[u8]]) -> bool {
    let args = Args::new(words);
    find(args).is_ok_and(|row| check_command(&session.user, 0, row, args).is_ok())
}

/// `REPLCONF SITE greeting`. It can stop the cluster's writes, so it is only for users that a standby may log in as.
fn greet(ctx: &mut SessionCtx<'_>, greeting: &[u8], reply: &mut Reply<'_>) {
    if !may_run(ctx.session, &[b"psync", b"?", b"-1"]) || !may_run(ctx.session, &[b"acl", b"list"]) {
        return reply.error("NOPERM another site needs the permissions for PSYNC and ACL LIST");
    }
    let other = Greeting::decode(greeting).ok_or("ERR the greeting of the other site is malformed");
    ctx.session.sync.has_greeted = true;
    match other.and_then(|it| ctx.host.meet(&it)) {
        Ok(own) => {
            ctx.session.sync.lineage = Some((own.lineage.timeline.history, own.lineage.term));
            reply.bulk(&own.encode());
        }
        Err(error) => reply.error(error),
    }
}

fn replconf(ctx: &mut SessionCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let mut options = ctx.session.sync;
    for at in (1..args.len()).step_by(2) {
        let name = args.get(at).unwrap_or_default().to_ascii_lowercase();
        let value = args.get(at + 1).and_then(|it| str::from_utf8(it).ok()).unwrap_or_default();
        match (&name[..], args.get(at + 1)) {
            (b"ack" | b"drain", Some(_)) => {
                ctx.session.sync.acknowledged = value.parse().ok();
                ctx.session.sync.wants_rest |= name == b"drain";
                return;
            }
            (b"site", Some(greeting)) => return greet(ctx, greeting, reply),
            (b"ip-address" | b"rdb-no-compress", Some(_)) => {}
            (b"listening-port", Some(_)) => options.listening_port = value.parse().ok(),
            (b"version", Some(_)) => {
                options.is_valkey = value.split('.').next().and_then(|it| it.parse::<u32>().ok()) >= Some(9);
            }
            (b"standby", Some(_)) => (options.standby, options.has_users) = (value.parse().ok(), true),
            (b"capa", Some(_)) => options.takes_end_mark |= args.is(at + 1, "eof"),
            (b"rdb-only", Some(flag @ (b"0" | b"1"))) => options.is_rdb_only = flag == b"1",
            (b"rdb-users", Some(flag @ (b"0" | b"1"))) => options.has_users = flag == b"1",
            (b"rdb-filter-only", _) if args.is(at + 1, "functions") => options.is_functions_only = true,
            (_, None) => return reply.error("ERR syntax error"),
            _ => return reply.error(&format!("ERR Unrecognized REPLCONF option: {}", name.escape_ascii())),
        }
    }
    if let Some(refusal) = options.refusal_for(ctx.session) {
        return reply.error(refusal);
    }
    ctx.session.sync = options;
    reply.ok();
}
