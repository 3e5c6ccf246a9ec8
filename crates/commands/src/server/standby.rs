//! REPLICAOF, and the command by which a standby applies the changes of its source (`docs/second-site.md`).

use super::rows::EMPTY;
use crate::agree::{Answer, Change, Plan, Subject};
use crate::host::Host;
use crate::site::Site;
use crate::table::{KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, Run, WriteCtx};
use effect::{Cause, Effect, POSITION_ID};
use protocol::Reply;

/// The reply to a write.
pub const READ_ONLY: &str = "READONLY You can't write against a read only replica.";
/// The reply to a standby that has reached its own cluster.
pub const FOLLOWS_ITSELF: &str = "ERR a cluster cannot follow itself";
const HOST_BYTES_MAX: usize = 255;

const REPLICAOF: Command = Command {
    name: "replicaof",
    arity: 3,
    flags: Flags::ADMIN.with(Flags::NOSCRIPT).with(Flags::STALE).with(Flags::NO_ASYNC_LOADING),
    since: "5.0.0",
    summary: "Makes the cluster a standby of another or of a Redis, or promotes it.",
    permission: crate::acl::Permission::AllDatabases,
    run: Run::Agree(replicaof),
    ..EMPTY
};

/// The rows.
pub(crate) const COMMANDS: &[Command] = &[
    REPLICAOF,
    Command { name: "slaveof", since: "1.0.0", ..REPLICAOF },
    Command {
        name: "replay",
        arity: -3,
        flags: Flags::WRITE.with(Flags::DENYOOM).with(Flags::ADMIN).with(Flags::NOSCRIPT),
        keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::UPDATE))]),
        since: "0.2.0",
        summary: "An internal command by which a standby or a restore applies changes.",
        run: Run::Write(replay),
        ..EMPTY
    },
];

/// The address in the two words of REPLICAOF; `None` for `NO ONE`.
pub fn parse_source(host: &[u8], port: &[u8]) -> Result<Option<(String, u16)>, String> {
    if host.eq_ignore_ascii_case(b"no") && port.eq_ignore_ascii_case(b"one") {
        return Ok(None);
    }
    let port = protocol::parse_i64(port)
        .and_then(|it| u16::try_from(it).ok())
        .filter(|it| *it > 0)
        .ok_or("Invalid master port")?;
    if !(1..=HOST_BYTES_MAX).contains(&host.len())
        || !host.iter().all(|it| it.is_ascii_alphanumeric() || b".-_:".contains(it))
    {
        return Err("Invalid master host: expected a name or an IP address".to_owned());
    }
    Ok(Some((String::from_utf8_lossy(host).into_owned(), port)))
}

fn replicaof(host: &dyn Host, args: Args<'_>) -> Result<Plan, String> {
    let source = parse_source(args.at(1), args.at(2)).map_err(|text| format!("ERR {text}"))?;
    if let Some((name, port)) = source.as_ref().filter(|(name, port)| host.is_own_address(name, *port)) {
        return Err(format!("{FOLLOWS_ITSELF}: {name}:{port} is one of its nodes"));
    }
    let before = host.site();
    let mut site = Site::clone(&before);
    site.follow(source);
    let entries = if site == *before { Vec::new() } else { site.entries() };
    Ok(Plan {
        change: Change { subject: Subject::Site, replaces: false, entries },
        answer: Answer::Ok,
        store: None,
    })
}

/// Prepares a write on a standby. Its keys were alive at the source, so it runs at a time at which none has expired.
#[cold]
pub fn adapt(ctx: &mut WriteCtx<'_>, command: &Command) {
    ctx.is_standby = true;
    // Effects ignore expiry anyway, and a claim records the time.
    if command.flags.has(Flags::WRITE)
        && !["replay", "xclaim", "xgroup|createconsumer"].contains(&command.name)
    {
        ctx.now = stdx::Wall(1);
    }
}

/// On a standby no client may write, so only its own link gets here. `PART` is for `hypercache restore`.
fn replay(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let (db, key) = (ctx.db, args.at(1));
    match (args.at(2), args.tail(3)) {
        (mode, _) if !ctx.is_standby && mode != b"PART" => {
            return reply.error("ERR REPLAY is internal to a standby");
        }
        // Redis 8 deletes a document that JSON.DEL has emptied.
        (b"PRUNE", []) => {
            if ctx.partition_of(key).holds_empty_json(db, key) {
                ctx.emit_exactly(key, Effect::Remove { db, key, cause: Cause::Deleted });
            }
        }
        (b"POSITION", []) => return reply.bulk(ctx.partition_of(key).standby_position()),
        (b"POSITION", &[record]) => {
            ctx.emit_exactly(key, Effect::Transaction { id: POSITION_ID, record });
            // This ends the WATCH of a node that was following before.
            ctx.emit_exactly(key, Effect::Remove { db, key, cause: Cause::Deleted });
        }
        (mode @ (b"EFFECTS" | b"PART"), parts) => {
            let bytes =
                if let [all] = parts { std::borrow::Cow::Borrowed(*all) } else { parts.concat().into() };
            if !effect::decode(&bytes).all(|effect| {
                effect.is_ok_and(|it| {
                    (it.db(), it.key()) == (db, Some(key)) && !matches!(it, Effect::Install { .. })
                })
            }) {
                return reply.error("ERR the effects are damaged, or not those of this key");
            }
            for effect in effect::decode(&bytes).flatten() {
                let effect = if mode == b"PART" { effect } else { ctx.partition_of(key).import(effect) };
                ctx.emit_exactly(key, effect);
            }
        }
        _ => return reply.error("ERR syntax error"),
    }
    reply.ok();
}
