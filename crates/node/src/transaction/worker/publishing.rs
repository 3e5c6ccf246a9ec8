//! Sends and shows the messages of transactions ([`crate::transaction::publication`]).

use crate::base::{Argv, Published, SlabId};
use crate::transaction::locks::Mode;
use crate::transaction::message::Action;
use crate::transaction::shared::publication_numbers::Numbers;
use crate::transaction::votes::Resolution;
use crate::transaction::worker::execution::context_of;
use crate::transaction::worker::group::{Attempt, Group};
use crate::transaction::worker::{TransactionRunner, Transactions};
use crate::transaction::{Conflict, Operation};
use crate::wire::publications::{Publication, Publications};
use crate::wire::query::Query;
use crate::worker::env::Env;
use crate::worker::fan_out::FanOut;
use crate::worker::fan_out::queries::partners;
use crate::worker::fan_out::then::{AfterQuery, Recovery};
use crate::worker::peer::missed_messages::disconnect_subscribers_of;
use crate::worker::queues::Queues;
use cluster::{FeatureLevel, Member};
use commands::other_nodes::Answers;
use stdx::{NodeId, PartitionId, Wall, planted};

/// A query with so many bytes takes no further publications.
const QUERY_BYTES_MAX: usize = 256 * 1024;

/// The publications of one coordinator. Those of a turn share a query.
pub(crate) struct Publisher {
    pub(super) numbers: Numbers,
    unsent: Argv,
    /// The transactions of those.
    waiting: Vec<SlabId>,
}

impl Publisher {
    pub(super) fn new(coordinator: u64) -> Publisher {
        Publisher { numbers: Numbers::new(coordinator), unsent: Argv::default(), waiting: Vec::new() }
    }

    #[inline]
    pub(crate) fn has_unsent(&self) -> bool {
        !self.waiting.is_empty()
    }

    #[inline(never)]
    pub(crate) fn send(&mut self, env: &Env, queues: &mut Queues) {
        let query = Publications {
            progress: Some(self.numbers.progress()),
            encoded: std::mem::take(&mut self.unsent),
        };
        let after = AfterQuery::Published(std::mem::take(&mut self.waiting));
        queues.fan_outs.push(FanOut::of_publications(env, query, after));
    }
}

impl Transactions {
    /// The messages that are to be sent if their transactions commit.
    pub(crate) fn uncommitted_messages(&self) -> impl Iterator<Item = &Published> {
        self.groups.keys().into_iter().filter_map(|key| Some(&self.group(key)?.attempt.published))
    }
}

impl TransactionRunner<'_> {
    /// Adds an attempt's messages to its last round.
    #[inline(never)]
    pub(super) fn prepare_messages(&mut self, group: &mut Group) {
        let base = base_of(self.env, group);
        let Attempt { rounds, published, publication, .. } = &mut group.attempt;
        (rounds.has_writes, rounds.has_messages) = (true, !planted("release-the-locks-before-publishing"));
        let routing = &self.env.routing;
        if !routing.records_messages() {
            // After the last round it may commit without this node.
            return self.sender().announce_messages(published);
        }
        if routing.map.members.len() > 1 {
            let id = self.transactions.publisher.numbers.open();
            let processes: Vec<u64> =
                routing.map.members.values().filter(|it| it.is_alive()).map(process_of).collect();
            let encoded = Publication::encode(id, &processes, published.as_bytes());
            let keeper = rounds.participants.iter().position(|it| it.node == routing.me).unwrap_or(0);
            rounds.push_blind(keeper, Operation { action: Action::Publish, ..base }, &[&encoded]);
            *publication = Some((id, encoded));
        }
    }

    /// Publishes the messages of an attempt that has committed. True if it has to wait for [`Self::messages_published`].
    #[inline(never)]
    pub(super) fn publish(&mut self, key: SlabId, attempt: &Attempt) -> bool {
        if let Some((_, encoded)) = &attempt.publication {
            let publisher = &mut self.transactions.publisher;
            publisher.unsent.push(encoded);
            publisher.waiting.push(key);
            if publisher.unsent.len_bytes() >= QUERY_BYTES_MAX {
                publisher.send(self.env, self.queues);
            }
            return true;
        }
        self.queues.outgoing.publish(&self.env.shared, self.env.index, attempt.published.iter());
        self.sender().tell_messages(&attempt.published);
        let waits = self.env.routing.has_partners();
        if waits {
            let after = AfterQuery::Published(vec![key]);
            self.queues.fan_outs.push(FanOut::of_receipt(self.env, partners(self.env), after));
        }
        waits
    }

    /// The nodes have answered for the messages of these transactions, or will not.
    pub(crate) fn messages_published(&mut self, keys: &[SlabId], query: &Query, answers: &Answers) {
        let is_done = self.end_publishing(query, answers);
        keys.iter().for_each(|key| self.published(*key, is_done));
    }

    /// Publishes in the place of a coordinator that may not have.
    pub(super) fn republish(&mut self, recovery: Box<Recovery>, publication: &[u8]) {
        let query = Publications { progress: None, encoded: Argv::copy_of(&[publication]) };
        self.queues.fan_outs.push(FanOut::of_publications(
            self.env,
            query,
            AfterQuery::Republished(recovery),
        ));
    }

    /// Like [`Self::messages_published`], for [`Self::republish`].
    pub(crate) fn messages_republished(&mut self, recovery: &Recovery, query: &Query, answers: &Answers) {
        let is_done = self.end_publishing(query, answers);
        self.end_recovery(recovery, if is_done { Resolution::Commit } else { Resolution::AskAgain });
    }

    /// Has the nodes that were declared failed disconnect their subscribers. False if this node has lost its quorum
    /// before the others answered: the messages are then left to the participants.
    fn end_publishing(&mut self, query: &Query, answers: &Answers) -> bool {
        // Otherwise they went as notices, whose loss is reported by itself.
        let Query::Publish(publications) = query else { return true };
        if !answers.silent.is_empty() {
            return false;
        }
        let reached: Vec<NodeId> = answers.replies.iter().map(|(node, _)| *node).collect();
        self.sender().report_missed_messages(publications.iter().flat_map(Publication::messages), &reached);
        true
    }
}

/// Gives an attempt that has only published a branch, for its records: any lock does.
#[inline(never)]
pub(super) fn ensure_branch(env: &Env, group: &mut Group) {
    let routing = &env.routing;
    let has_records = routing.map.members.len() > 1 && routing.map.feature_level() >= FeatureLevel::V0_2;
    if !group.attempt.rounds.participants.is_empty() || !has_records {
        return;
    }
    let home = group.members.iter().find_map(|it| Some(it.forwarded.as_deref()?.1[0].partition));
    let own =
        || (0..routing.partitions()).map(PartitionId).find(|it| routing.own_primary_epoch(*it).is_some());
    let partition = home.or_else(own).unwrap_or(PartitionId(0));
    let base = base_of(env, group);
    let lock = Conflict { partition, key: group.attempt.id.coordinator, db: Some(base.db) };
    let rounds = &mut group.attempt.rounds;
    let participant = rounds.include(routing, partition);
    rounds.push_blind(participant, Operation { action: Action::Lock, ..base }, &[&lock.to_bytes()]);
}

/// What the operations have in common that a transaction adds to those of its requests.
pub(super) fn base_of(env: &Env, group: &Group) -> Operation {
    let first = &group.members[0];
    let db = first.statements.first().map_or(0, |it| it.db);
    Operation { db, ..context_of(first, 0, Mode::Shared, Wall(0), env.now).operation }
}

/// Queues publications for this node's subscribers, unless it has before. False if it cannot now.
pub(crate) fn show_publications(env: &Env, queues: &mut Queues, query: &Publications) -> bool {
    let shared = &env.shared;
    let mut messages = query.iter().flat_map(Publication::messages);
    // Without a lease it may have been declared failed, and later messages may not have waited for these.
    if !env.node.may_serve(env.now)
        && messages.any(|it| shared.registry.count_receivers(it.kind, it.channel) > 0)
    {
        return false;
    }
    let mut shown = shared.transactions.shown.lock();
    query.progress.iter().for_each(|progress| shown.follow(progress, env.now));
    let own = env.routing.map.member(env.routing.me).map(process_of);
    for publication in query.iter().filter(|it| shown.take(it.id, env.now)) {
        if query.progress.is_some() || own.is_some_and(|own| publication.names_process(own)) {
            queues.outgoing.publish(shared, env.index, publication.messages());
        } else {
            // Its clients may have got them from this node's last process.
            disconnect_subscribers_of(env, publication.messages().map(|it| Some(it.channel)));
        }
    }
    true
}

fn process_of(member: &Member) -> u64 {
    stdx::hash::hash64(member.node.0, &member.incarnation.to_le_bytes())
}
