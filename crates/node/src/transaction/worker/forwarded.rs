//! Requests that a coordinator runs for other nodes. Their replies go into the prepare records, and so outlive it.

use crate::base::Completion;
use crate::transaction::Operation;
use crate::transaction::message::Action;
use crate::transaction::worker::group::Group;
use crate::transaction::worker::member::Member;
use crate::transaction::worker::publishing::base_of;
use crate::worker::env::Env;

/// Whether its sender may have been told that it has not run. Only this node has a fence for it until its
/// partitions move; from then on, any node may be asked in its place.
pub(super) fn is_given_up(member: &Member, env: &Env) -> bool {
    member.forwarded.as_deref().is_some_and(|(id, routes)| {
        !env.shared.senders.may_run(env.worker(), *id)
            || routes.iter().any(|it| env.routing.route(it.partition).primary_epoch > it.primary_epoch)
    })
}

/// Whether it has such a request, and does something that must not happen twice.
#[inline]
pub(super) fn needs_completions(group: &Group) -> bool {
    group.members.iter().any(|it| it.forwarded.is_some())
        && (group.attempt.rounds.has_writes || !group.attempt.published.is_empty())
}

/// Adds their records to the last round; false if their replies need another round first.
pub(super) fn push_completions(group: &mut Group, env: &Env) -> bool {
    let complete = Operation { action: Action::Complete, ..base_of(env, group) };
    let rounds = &mut group.attempt.rounds;
    if rounds.queued_bytes() > 0
        && group.members.iter().any(|it| it.forwarded.is_some() && it.awaits_results())
    {
        return false;
    }
    let (mut with_replies, mut without) = (Vec::new(), Vec::new());
    for member in &mut group.members {
        let Some(&(id, _)) = member.forwarded.as_deref() else { continue };
        let reply = member.early_reply(rounds);
        let (attempt, parts) = (group.attempt.id.sequence as u32, rounds.partitions().count() as u16);
        let completion = Completion { attempt, parts, ..Completion::of_write(id, &reply) };
        completion.encode(&mut with_replies);
        Completion { reply: &[], ..completion }.encode(&mut without);
    }
    for at in 0..rounds.participants.len() {
        let records = if at == 0 { &with_replies } else { &without };
        rounds.push_blind(at, complete, &[records]);
    }
    rounds.has_writes = true;
    true
}
