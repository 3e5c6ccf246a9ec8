//! Keeps requests away from a closed database or prefix, and from partitions that no longer have their keys.

use crate::transaction::decode_transaction;
use crate::wire::{Message, Request, Route, Scope};
use crate::worker::env::Env;
use crate::worker::request::{Invocation, Meta, Outcome, refuse};
use commands::stores::placement::CLOSED;
use commands::table::lookup;
use commands::{Args, Command, Run};
use smallvec::SmallVec;
use std::ops::ControlFlow;
use stdx::PartitionId;

/// Visits each use of a database by a request: its command, or the commands and watched keys of its MULTI.
fn each_use(
    scope: Scope,
    db: u8,
    command: &Command,
    args: Args<'_>,
    mut visit: impl FnMut(u8, &Command, Args<'_>),
) {
    match scope {
        Scope::Multi => {
            let Some(plan) = decode_transaction(args) else { return };
            for (db, key, _) in plan.watches {
                visit(db, lookup(b"watch").expect("WATCH is in the table"), Args::new(&[b"watch", key]));
            }
            for queued in plan.commands {
                let own = Args::new(queued.argv);
                queued.command.into_iter().for_each(|command| visit(queued.db, command, own));
            }
        }
        _ if command.uses_database() => visit(db, command, args),
        _ => {}
    }
}

/// Whether a request reads or writes this database.
pub(crate) fn uses(message: &Message, db: u8) -> bool {
    let request = match message {
        Message::Command(request) => request,
        Message::Await { request, .. } | Message::Poll { request, .. } => request,
        _ => return false,
    };
    let argv = request.argv.iter().collect::<Vec<_>>();
    let mut is_used = false;
    if let Some(command) = request.scope.command(Args::new(&argv)) {
        each_use(request.scope, request.db, command, Args::new(&argv), |used, _, _| is_used |= used == db);
    }
    is_used
}

/// Whether [`pass_stores`] may have a request wait.
#[inline]
pub(crate) fn may_hold_requests(env: &Env) -> bool {
    let layout = env.routing.layout();
    env.is_configuring || layout.closed().is_some() || layout.has_closed_prefix()
}

/// At the client's node: breaks with what becomes of a request that cannot be routed now.
#[inline]
pub(crate) fn pass_stores(
    env: &Env,
    call: &Invocation<'_>,
    out: &mut Vec<u8>,
) -> ControlFlow<Option<Outcome>> {
    let Invocation { command, args, meta, .. } = *call;
    let layout = env.routing.layout();
    if may_hold_requests(env) {
        let mut waits = false;
        let mut is_dropped = false;
        each_use(meta.scope, meta.db, command, args, |db, command, args| {
            waits |= env.is_configuring
                || layout.closed() == Some(db)
                || command.awaits_closed_prefix(args, layout);
            is_dropped |= env.routing.dropped() == Some(db);
        });
        if waits {
            return ControlFlow::Break(is_dropped.then(|| refuse(CLOSED, meta, out)));
        }
    }
    match command.refusal_between_databases(args, layout, meta.db) {
        Some(error) => ControlFlow::Break(Some(refuse(error, meta, out))),
        None => ControlFlow::Continue(()),
    }
}

/// At the primary: whether another node has routed a request as this one would.
#[inline]
pub(crate) fn agrees_with_routes(
    env: &Env,
    command: &Command,
    args: Args<'_>,
    meta: &Meta<'_>,
    routes: &[Route],
) -> bool {
    let layout = env.routing.layout();
    if layout.is_original() || meta.scope.is_for_node() {
        return true;
    }
    let mut agrees = command.refusal_between_databases(args, layout, meta.db).is_none();
    let stores = env.routing.map.stores();
    let has_new_rules = (layout.has_closed_prefix() || stores.prefix_rules_changed_at() > 0)
        && !stdx::planted("trust-routes-by-former-prefix-rules");
    let mut needed: SmallVec<PartitionId, 8> = SmallVec::new();
    each_use(meta.scope, meta.db, command, args, |db, command, args| {
        agrees &= layout.closed() != Some(db) && !command.awaits_closed_prefix(args, layout);
        // A script finds the partitions of its calls itself, and may have been sent to the primary of just one key.
        let may_have_moved = has_new_rules && !matches!(command.run, Run::Script(_));
        if !meta.scope.is_share() && (may_have_moved || stores.emptied_at(db) > 0) {
            command.add_partitions(args, layout, db, &mut needed);
        }
    });
    agrees && needed.iter().all(|id| routes.binary_search_by_key(id, |route| route.partition).is_ok())
}

/// Finds the partitions of a MULTI again, because its keys may have been placed anew since EXEC.
pub(crate) fn route_again(env: &Env, request: &mut Request) {
    let layout = env.routing.layout();
    if request.scope != Scope::Multi || layout.is_original() {
        return;
    }
    let argv = request.argv.iter().collect::<Vec<_>>();
    let mut partitions = Vec::new();
    let exec = lookup(b"exec").expect("EXEC is in the table");
    each_use(request.scope, request.db, exec, Args::new(&argv), |db, command, args| {
        command.add_partitions(args, layout, db, &mut partitions);
    });
    partitions.sort_unstable();
    partitions.dedup();
    if !partitions.is_empty() {
        request.partitions = partitions;
    }
}
