//! Commands that carry data between nodes (RENAME, LMOVE, SUNIONSTORE) read their keys in one round, and write
//! in the next. While one waits for its reads, later ones on other keys send theirs too.
//!
//! Each key still sees its operations in the order of the commands, and all writes keep that order.

use crate::base::transaction_id::Mode;
use crate::transaction::Operation;
use crate::wire::Scope;
use crate::worker::env::Env;
use crate::worker::transaction::execution::{Context, context_of, planner};
use crate::worker::transaction::group::Group;
use crate::worker::transaction::member::{Member, Statement};
use commands::Args;
use std::collections::BTreeSet;
use stdx::{Mono, Wall, planted};

/// Keys that are looked at for one round. This bounds the copies that are held, and the search.
const KEYS_MAX: usize = 512;

/// Adds the reads of later commands to the round that the current command waits for, if one does.
#[inline(never)]
pub(super) fn read_ahead(env: &Env, group: &mut Group, until: Mono) {
    let Group { members, attempt, .. } = group;
    let is_waiting = members.get(attempt.at).is_some_and(|member| member.progress.plan.is_some());
    // Scripts reuse the slots of results, and misses raise events in the order of the reads.
    if !is_waiting
        || members.iter().any(Member::has_scripts)
        || !attempt.rounds.next_elements.is_empty()
        || env.wanted_events().tells_misses()
    {
        return;
    }
    let began = Wall(attempt.began_us / 1_000);
    let mut named = BTreeSet::new();
    let mut keys_left = KEYS_MAX;
    for (at, member) in members.iter_mut().enumerate().skip(attempt.at) {
        if !matches!(member.scope, Scope::Keys | Scope::Multi) || member.is_full {
            return;
        }
        let context = context_of(
            member,
            at,
            Mode::exclusive_if(group.locks_exclusively && member.writes()),
            began,
            until,
        );
        let Member { statements, progress, .. } = member;
        for (index, statement) in statements.iter().enumerate().skip(progress.answers.len()) {
            let Statement { command, db, version, touch, .. } = *statement;
            if command.run.is_everywhere()
                || command.derives_keys()
                || statement.follows_pause
                || keys_left == 0
            {
                return;
            }
            let argv = statement.arguments();
            let args = Args::new(&argv);
            // A name stands for its keys in all databases, as COPY and MOVE reach into others.
            let keys: BTreeSet<u64> = command
                .key_positions(args)
                .filter_map(|at| args.get(at))
                .map(|key| env.shared.hash(key))
                .collect();
            let is_independent = named.is_disjoint(&keys) || planted("read-ahead-of-a-write");
            let has_begun = progress.read_ahead.contains_key(&index)
                || progress.plan.is_some() && index == progress.answers.len();
            if keys.len() > 1 && is_independent && !has_begun && statement.refusal.is_none() {
                attempt.rounds.timers.current =
                    progress.open_timers(&mut attempt.rounds, statements.len()) + index;
                let context =
                    Context { operation: Operation { db, version, touch, ..context.operation }, ..context };
                let plan = planner(env, &mut attempt.rounds, command, args, context).begin_reads();
                progress.read_ahead.extend(plan.map(|plan| (index, plan)));
            }
            keys_left = keys_left.saturating_sub(keys.len().max(1));
            named.extend(keys);
        }
    }
}
