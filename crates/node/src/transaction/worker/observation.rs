//! What the requests of a transaction show in statistics and logs ([`crate::observation::worker`]).

use super::TransactionRunner;
use super::group::Group;
use super::member::Member;
use crate::base::{Argv, Owner};
use crate::observation::base::cause::Cause;
use crate::observation::wire::calls::Calls;
use crate::observation::worker::Note;
use crate::observation::worker::peer::EXECUTION_NANOS_MIN;
use crate::transaction::common_prefix::SAMPLE_PERIOD;
use crate::transaction::timers::Spent;
use crate::wire::{Message, Notice, Scope};
use crate::worker::env::Env;
use cluster::FeatureLevel;
use commands::{Args, Command};
use stdx::NodeId;

impl TransactionRunner<'_> {
    /// Charges the requests of a transaction with their time up to now.
    pub(super) fn charge(&mut self, group: &Group, cause: Cause) {
        for member in &group.members {
            self.queues.observer.note(member.reply_to, Note::Until(self.env.now, cause));
        }
    }

    /// A participant has spent so long on the operations of one of these requests.
    #[inline]
    pub(super) fn note_time_at(&mut self, node: NodeId, members: &mut [Member], member: u16, nanos: u64) {
        let is_shared = members.len() > 1;
        if nanos < EXECUTION_NANOS_MIN || node == self.env.routing.me {
            return;
        }
        let member = &mut members[usize::from(member)];
        match member.progress.long_steps.iter_mut().find(|(other, _)| *other == node) {
            Some((_, total)) => *total = total.saturating_add(nanos),
            None => member.progress.long_steps.push((node, nanos)),
        }
        // A request that is alone has been charged ahead of the response.
        if is_shared {
            let cause = Cause { node: Some(node), ..Cause::EXECUTION };
            self.queues.observer.note(member.reply_to, Note::Spent(nanos, cause));
        }
    }

    /// Charges the rounds of a commit to the prefix rule that would have saved them, at the node of the client.
    pub(super) fn count_prefix(&mut self, group: &Group) {
        let sample = group.attempt.rounds.common_prefix.as_ref().filter(|_| self.env.routing.has_partners());
        let Some(rule) = sample.and_then(|it| it.rule()) else { return };
        let rounds = SAMPLE_PERIOD * u64::from(group.attempt.rounds.awaited);
        let Owner::Link(inbound) = self.fan_outs.root(group.members[0].reply_to).owner else {
            return self.env.shared.telemetry.delays.lock().add_rounds(rule, rounds);
        };
        if let Some(link) = self.peers.link(inbound).and_then(|it| self.peers.link_to(it.peer.node))
            && self.env.routing.map.feature_level() >= FeatureLevel::V0_3
        {
            self.sender().tell(link, Message::Notice(Notice::AvoidableRounds { rule, rounds }));
        }
    }

    /// Has the nodes on which a committed request ran long count that time, and the slowest of them the
    /// request. Participants see only operations, and not whether their attempt is the last.
    pub(super) fn count_where_it_ran(&mut self, member: &Member) {
        let steps = &member.progress.long_steps;
        let Some(slowest) = steps.iter().max_by_key(|(_, nanos)| nanos) else { return };
        if self.env.routing.map.feature_level() < FeatureLevel::V0_2 {
            return;
        }
        // A peer's request was counted when it came, and a blocked client may make further attempts.
        let is_uncounted =
            matches!(self.fan_outs.root(member.reply_to).owner, Owner::Connection(_) | Owner::Call(_));
        for &(node, nanos) in steps {
            let Some(link) = self.peers.link_to(node) else { continue };
            let is_whole = is_uncounted && node == slowest.0;
            let command = member.command.name.to_owned();
            self.sender().tell(link, Message::Notice(Notice::Executed { command, nanos, is_whole }));
            if is_whole {
                self.queues.observer.note(member.reply_to, Note::RanElsewhere);
            }
        }
    }
}

/// Counts a command of a script or MULTI, and offers it to the slow log.
pub(super) fn count_call(
    env: &Env,
    calls: &mut Calls,
    command: &'static Command,
    argv: &Argv,
    spent: Spent,
    reply: &[u8],
) {
    calls.count(command, spent.nanos, reply);
    if env.limits.is_for_slow_log(spent.nanos) {
        calls.log(command, Args::new(&argv.iter().collect::<Vec<_>>()), spent.nanos, spent.node);
    }
}

/// Decides whether the attempt that begins finds out what its keys have in common.
pub(super) fn sample_prefix(group: &mut Group) {
    let is_sample = stdx::hash::mix64(group.attempt.id.sequence).is_multiple_of(SAMPLE_PERIOD);
    if is_sample && (group.members[0].scope == Scope::Multi || group.members[0].has_scripts()) {
        group.attempt.rounds.common_prefix = Some(Box::default());
    }
}
