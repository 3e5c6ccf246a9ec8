//! The locks that a coordinator takes ahead of their operations, for the sake of the transaction's time
//! ([`crate::transaction::time`]).

use crate::partition::ALL_KEYS;
use crate::transaction::locks::Mode;
use crate::transaction::message::Action;
use crate::transaction::time::ScriptClock;
use crate::transaction::worker::group::{Attempt, Group};
use crate::transaction::worker::keyless::lock_named_keys;
use crate::transaction::{Conflict, Operation};
use crate::worker::env::Env;
use stdx::planted;

/// Why an attempt locks the keys that its requests name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum EarlyLocks {
    /// A lock has come too late for an earlier attempt.
    Restart,
    /// A script or MULTI asks for `TIME`.
    Time,
    /// A script runs long, and its declared keys must not expire meanwhile.
    LongScript,
}

/// Queues the locks, with what `base` says of its request. Returns whether that takes a round.
pub(super) fn lock_early(env: &Env, group: &mut Group, why: EarlyLocks, base: Operation) -> bool {
    let Group { members, attempt, late, .. } = group;
    // Readers need not wait for a long script, unless a key has expired for them.
    let is_exclusive = group.writes && (why != EarlyLocks::LongScript || group.locks_exclusively);
    let base = Operation { action: Action::Lock, mode: Mode::exclusive_if(is_exclusive), ..base };
    let rounds = &mut attempt.rounds;
    let mut lock = |lock: Conflict| {
        let participant = rounds.include(&env.routing, lock.partition);
        rounds.push_blind(participant, base, &[&lock.to_bytes()]);
    };
    if why == EarlyLocks::Restart {
        late.locks.iter().for_each(|late| lock(*late));
        if late.needs_all {
            env.routing
                .all()
                .into_iter()
                .for_each(|partition| lock(Conflict { partition, key: ALL_KEYS, db: late.database() }));
        }
    }
    if !std::mem::replace(&mut attempt.has_named_locks, true) {
        members[attempt.at..].iter().for_each(|it| lock_named_keys(env, it, rounds, base, base.mode));
    }
    if why == EarlyLocks::Time {
        let participants = 0..rounds.participants.len();
        let ask = |participant| rounds.push(participant, Operation { action: Action::Clock, ..base }, &[b""]);
        attempt.clocks = Some(participants.map(ask).collect());
    }
    attempt.rounds.takes_locks = true;
    attempt.rounds.queued_bytes() > 0
}

/// What `TIME` answers a script of this request; `None` if the participants have to be asked first.
pub(super) fn script_time_us(env: &Env, attempt: &mut Attempt, member: u16) -> Option<u64> {
    if attempt.script_clock.is_none() {
        let asks = env.routing.orders_time() && !planted("take-the-coordinators-time");
        let slots = if asks { attempt.clocks.take()? } else { Vec::new() };
        let answers =
            slots.into_iter().map(|slot| attempt.rounds.take(slot).try_into().map(u64::from_le_bytes));
        let time_us = answers.flatten().max().unwrap_or(attempt.began_us);
        attempt.script_clock = Some(ScriptClock::new(time_us));
        attempt.rounds.uses_time = true;
    }
    Some(attempt.script_clock.as_mut()?.time_us(member, env.now.since(attempt.began_at)))
}
