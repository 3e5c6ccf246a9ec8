//! Commands that carry data between nodes (RENAME, LMOVE, SUNIONSTORE) read their keys in one round, and write
//! in the next. While one waits for its reads, later ones on other keys send theirs too.
//!
//! Each key still sees its operations in the order of the commands, and all writes keep that order.

use crate::transaction::Operation;
use crate::transaction::locks::Mode;
use crate::transaction::round::Rounds;
use crate::transaction::worker::execution::{Context, context_of, planner};
use crate::transaction::worker::group::Group;
use crate::transaction::worker::member::{Member, Statement};
use crate::wire::Scope;
use crate::worker::env::Env;
use commands::Args;
use commands::Command;
use std::collections::BTreeSet;
use stdx::{Mono, Wall, planted};

/// Keys that are looked at for one round. This bounds the copies that are held, and the search.
const KEYS_MAX: usize = 512;

/// The hashes of the keys that earlier commands have yet to use.
pub(super) struct NamedKeys {
    hashes: BTreeSet<u64>,
    room: usize,
}

impl NamedKeys {
    /// `None` if nothing may be read ahead now. Misses raise their events in the order of the reads.
    pub(super) fn new(env: &Env, rounds: &Rounds) -> Option<NamedKeys> {
        (rounds.next_elements.is_empty() && !env.wanted_events().tells_misses())
            .then(|| NamedKeys { hashes: BTreeSet::new(), room: KEYS_MAX })
    }

    /// Adds the next command's keys. Returns whether it may read ahead, or `None` if no later one may either.
    pub(super) fn add(&mut self, env: &Env, command: &Command, args: Args<'_>) -> Option<bool> {
        if command.run.is_everywhere() || command.derives_keys_from(args) || self.room == 0 {
            return None;
        }
        // A name stands for its keys in all databases, as COPY and MOVE reach into others.
        let keys: BTreeSet<u64> =
            command.key_positions(args).filter_map(|at| args.get(at)).map(|key| env.node.hash(key)).collect();
        let may_read = keys.len() > 1 && (self.hashes.is_disjoint(&keys) || planted("read-ahead-of-a-write"));
        self.room = self.room.saturating_sub(keys.len().max(1));
        self.hashes.extend(keys);
        Some(may_read)
    }
}

/// Adds the reads of later commands to the round that the current command waits for, if one does.
#[inline(never)]
pub(super) fn read_ahead(env: &Env, group: &mut Group, until: Mono) {
    let Group { members, attempt, .. } = group;
    let is_waiting = members.get(attempt.at).is_some_and(|member| member.progress.plan.is_some());
    // Scripts reuse the slots of results.
    if !is_waiting || members.iter().any(Member::has_scripts) {
        return;
    }
    let Some(mut named) = NamedKeys::new(env, &attempt.rounds) else { return };
    let began = Wall(attempt.began_us / 1_000);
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
            let argv = statement.arguments();
            let args = Args::new(&argv);
            let Some(may_read) = named.add(env, command, args).filter(|_| !statement.follows_pause) else {
                return;
            };
            let has_begun = progress.read_ahead.contains_key(&index)
                || progress.plan.is_some() && index == progress.answers.len();
            if may_read && !has_begun && statement.refusal.is_none() {
                attempt.rounds.timers.current =
                    progress.open_timers(&mut attempt.rounds, statements.len()) + index;
                let context =
                    Context { operation: Operation { db, version, touch, ..context.operation }, ..context };
                let plan = planner(env, &mut attempt.rounds, command, args, context).begin_reads();
                progress.read_ahead.extend(plan.map(|plan| (index, plan)));
            }
        }
    }
}
