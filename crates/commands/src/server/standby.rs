//! REPLICAOF, FAILOVER and RESYNC, and the command by which a standby applies the changes of its source (`docs/operate/second-site.md`).

use super::rows::EMPTY;
use crate::agree::{Answer, Change, Plan, Subject};
use crate::host::Host;
use crate::site::{Address, Awaited, Consent, Site, Stop, Switch};
use crate::table::{KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, Run, WriteCtx};
use effect::{Cause, Effect, Metadata};
use protocol::Reply;

/// The reply to a write.
pub const READ_ONLY: &str = "READONLY You can't write against a read only replica.";
/// The reply to a standby that has reached its own cluster.
pub const FOLLOWS_ITSELF: &str = "ERR a cluster cannot follow itself";
const HOST_BYTES_MAX: usize = 255;
const IN_PROGRESS: &str = "ERR REPLICAOF not allowed while failing over.";
const NOT_FOR_SENTINEL: &str = "ERR Sentinel may redirect a standby, but not change the role of this cluster";
const CHANGES_ROLE: Flags = Flags::ADMIN.with(Flags::NOSCRIPT).with(Flags::STALE);

const REPLICAOF: Command = Command {
    name: "replicaof",
    arity: 3,
    flags: CHANGES_ROLE.with(Flags::NO_ASYNC_LOADING),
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
        name: "failover",
        arity: -1,
        flags: CHANGES_ROLE,
        since: "6.2.0",
        summary: "Starts a coordinated failover from the cluster to one of its standbys.",
        is_new: |args| !is_only_force(args),
        run: Run::Agree(failover),
        ..REPLICAOF
    },
    Command {
        name: "resync",
        arity: 1,
        since: "0.3.0",
        summary: "Lets a standby that has stopped replace its keys with those of its source.",
        // A standby also stops while its upgrade is not final, and older nodes ignore the consent.
        is_new: |_| false,
        run: Run::Agree(resync),
        ..REPLICAOF
    },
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
pub fn parse_source(host: &[u8], port: &[u8]) -> Result<Option<Address>, String> {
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

/// Plans a change of the site. `change` returns what the reply has to wait for, if anything.
fn plan(
    host: &dyn Host,
    change: impl FnOnce(&mut Site) -> Result<Option<Awaited>, &'static str>,
) -> Result<Plan, String> {
    let before = host.site();
    let mut site = Site::clone(&before);
    let answer = change(&mut site)?.map_or(Answer::Ok, Answer::OkAfter);
    // A command that changes nothing is agreed too: this node's map may be old, or the outcome of a first one open.
    let was_never_used = site == *before && site == Site::default();
    let entries = if was_never_used { Vec::new() } else { site.entries() };
    Ok(Plan { change: Change { subject: Subject::Site, replaces: false, entries }, answer, store: None })
}

fn other_server(host: &dyn Host, name: &[u8], port: &[u8]) -> Result<Option<Address>, String> {
    match parse_source(name, port).map_err(|text| format!("ERR {text}"))? {
        Some((name, port)) if host.is_own_address(&name, port) => {
            Err(format!("{FOLLOWS_ITSELF}: {name}:{port} is one of its nodes"))
        }
        address => Ok(address),
    }
}

fn replicaof(host: &dyn Host, args: Args<'_>) -> Result<Plan, String> {
    let source = other_server(host, args.at(1), args.at(2))?;
    // Sentinel makes every server that it has once seen as a replica follow again, which would undo a promotion.
    let is_sentinel =
        host.caller_name().is_some_and(|it| it.starts_with(b"sentinel-") && it.ends_with(b"-cmd"));
    plan(host, |site| match source {
        _ if is_sentinel && (source.is_none() || site.source.is_none() || site.is_promoting) => {
            Err(NOT_FOR_SENTINEL)
        }
        None if site.switch.as_ref().is_some_and(|it| it.is_failover) => Err(IN_PROGRESS),
        None => {
            site.request_promotion();
            Ok(site.is_promoting.then_some(Awaited::Promotion))
        }
        Some(_) if site.switch.is_some() => Err(IN_PROGRESS),
        Some(source) if is_sentinel => {
            site.redirect(source);
            Ok(None)
        }
        Some(source) => {
            site.request_source(source);
            Ok(site.switch.as_ref().map(|_| Awaited::Switch(site.switches)))
        }
    })
}

/// `FAILOVER FORCE` is an error in Redis. Here it overrides a refused promotion, which no retry of that may do.
fn is_only_force(args: Args<'_>) -> bool {
    args.len() == 2 && args.is(1, "force")
}

/// `FAILOVER [TO host port [FORCE]] [ABORT] [TIMEOUT milliseconds]`, with the errors of Redis.
fn failover(host: &dyn Host, args: Args<'_>) -> Result<Plan, String> {
    if args.len() == 2 && args.is(1, "abort") {
        return plan(host, |site| {
            if site.switch.is_none() && !site.promotes_source {
                return Err("ERR No failover in progress.");
            }
            site.abort_switch("FAILOVER ABORT has ended it");
            site.request_promotion();
            Ok(site.is_promoting.then_some(Awaited::Promotion))
        });
    }
    let switch = parse_failover(host, args)?;
    plan(host, |site| {
        if site.has_refused_promotion && is_only_force(args) {
            site.is_promoting = true;
            Ok(Some(Awaited::Promotion))
        } else if site.switch.is_some() || site.promotes_source {
            Err("ERR FAILOVER already in progress.")
        } else if site.source.is_some() && is_only_force(args) {
            Err("ERR FAILOVER is not valid when server is a replica. FORCE only overrides a refusal: run \
                 REPLICAOF NO ONE first.")
        } else if site.source.is_some() {
            Err("ERR FAILOVER is not valid when server is a replica.")
        } else if site.standbys().next().is_none() {
            Err("ERR FAILOVER requires connected replicas. Here that is a standby cluster; a node hands its \
                 partitions over by 'hypercache cluster leave'.")
        } else if switch.is_forced && (switch.timeout_ms.is_none() || switch.target.is_none()) {
            Err("ERR FAILOVER with force option requires both a timeout and target HOST and IP.")
        } else {
            site.begin_switch(switch);
            Ok(Some(Awaited::Target(site.switches)))
        }
    })
}

fn parse_failover(host: &dyn Host, args: Args<'_>) -> Result<Switch, String> {
    let (mut switch, mut at) = (Switch { is_failover: true, ..Switch::default() }, 1);
    let number = |word| protocol::parse_i64(word).ok_or("ERR value is not an integer or out of range");
    while at < args.len() {
        if args.is(at, "timeout") && at + 1 < args.len() && switch.timeout_ms.is_none() {
            let timeout = u64::try_from(number(args.at(at + 1))?).ok().filter(|it| *it > 0);
            switch.timeout_ms = Some(timeout.ok_or("ERR FAILOVER timeout must be greater than 0")?);
            at += 2;
        } else if args.is(at, "to") && at + 2 < args.len() && switch.target.is_none() {
            number(args.at(at + 2))?;
            switch.target = other_server(host, args.at(at + 1), args.at(at + 2))?;
            at += 3;
        } else if args.is(at, "force") && !switch.is_forced {
            switch.is_forced = true;
            at += 1;
        } else {
            return Err("ERR syntax error".to_owned());
        }
    }
    Ok(switch)
}

fn resync(host: &dyn Host, _: Args<'_>) -> Result<Plan, String> {
    plan(host, |site| match site.stop {
        None => Err("ERR RESYNC is for a standby that has stopped, and this cluster is none"),
        Some(Stop::Unreadable) => Err("ERR the source is not known: name it with REPLICAOF"),
        Some(_) => {
            site.consent = Consent::Any;
            Ok(None)
        }
    })
}

/// Whether this command, as the first of a `MULTI`, says that the rest deletes at least as many keys as it writes.
/// A full standby admits such a transaction, since nothing else can free its memory. Its position needs no room either.
#[cold]
pub fn announces_deletions<'a>(command: &Command, argv: impl IntoIterator<Item = &'a [u8]>) -> bool {
    command.name == "replay" && matches!(argv.into_iter().nth(2), Some(DELETES | b"POSITION"))
}

/// The mode of `REPLAY` that makes that announcement.
pub const DELETES: &[u8] = b"DELETES";

/// The time at which a standby runs the commands of its source, where their keys were alive.
pub const BEFORE_ALL_EXPIRY: stdx::Wall = stdx::Wall(1);

/// Prepares a write on a standby.
#[cold]
pub fn adapt(ctx: &mut WriteCtx<'_>, command: &Command, site: &Site) {
    ctx.is_standby = true;
    // Before the first sync it is the write of a client, which was admitted before the role changed.
    let is_of_source = site.has_synced || stdx::planted("backdate-a-write-of-a-client");
    // Effects ignore expiry anyway, and a claim records the time.
    if is_of_source
        && command.flags.has(Flags::WRITE)
        && !["replay", "xclaim", "xgroup|createconsumer"].contains(&command.name)
    {
        ctx.now = BEFORE_ALL_EXPIRY;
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
        (DELETES, []) => {}
        (b"POSITION", []) => return reply.bulk(ctx.partition_of(key).standby_position()),
        (b"POSITION", &[record]) => {
            ctx.emit_exactly(key, Effect::Metadata { kind: Metadata::StandbyPosition, record });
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
