//! The periodic review of `peer::messages_at_risk`.

use crate::base::Published;
use crate::base::channels::{AtRisk, Channels};
use crate::wire::{Message, Notice};
use crate::worker::Worker;
use crate::worker::peer::messages_at_risk::has_failed;
use commands::events::database_of_channel;
use stdx::{NodeId, planted};

/// Takes back the channels that are no longer at risk, and reports those of failed nodes.
pub(crate) fn review_messages_at_risk(worker: &mut Worker) {
    if !worker.peers.announcements.all.0.is_empty() && forget_delivered(worker) {
        worker.sender().announce(true);
    }
    if worker.env.index == 0 && !worker.env.shared.remote_subscriptions.read().at_risk.is_empty() {
        report_failed_publishers(worker);
    }
}

/// True if that changes what is at risk.
fn forget_delivered(worker: &mut Worker) -> bool {
    let mut pending = Channels::default();
    let mut is_reporting = false;
    let mut add = |channel: &[u8]| {
        if database_of_channel(channel).is_none() {
            pending.add(Some(channel));
        }
    };
    for message in worker.peers.forwarded() {
        match message {
            Message::Notice(Notice::Published { messages, .. }) => {
                messages.iter().step_by(2).for_each(&mut add);
            }
            Message::Notice(Notice::Missed { .. }) => is_reporting = true,
            _ => {}
        }
    }
    if !worker.env.routing.records_messages() {
        let messages = worker.transactions.uncommitted_messages().flat_map(Published::iter);
        messages.for_each(|message| add(message.channel));
    }
    let all = &mut worker.peers.announcements.all.0;
    let has_changed = all.remove(&None).unwrap_or_default() != pending;
    let nodes = all.len();
    all.retain(|node, _| is_reporting || node.is_some_and(|node| worker.peers.missed.contains_key(&node)));
    let has_changed = has_changed || all.len() != nodes;
    if !pending.is_empty() {
        all.insert(None, pending);
    }
    has_changed
}

fn report_failed_publishers(worker: &mut Worker) {
    let Worker { env, peers, .. } = worker;
    let mut remote = env.shared.remote_subscriptions.write();
    let is_failed = |((node, _), incarnation): &((NodeId, u16), u64), _: &mut AtRisk| {
        has_failed(&env.routing, *node, *incarnation) && !planted("keep-who-has-missed-messages")
    };
    let failed: Vec<_> = remote.at_risk.extract_if(.., is_failed).collect();
    drop(remote);
    for (((publisher, _), _), AtRisk(by_node)) in failed {
        let members = env.routing.map.members.values();
        for member in members.filter(|member| !member.is_witness() && member.node != publisher) {
            let sets = [None, Some(member.node)].into_iter().filter_map(|node| by_node.get(&node));
            sets.for_each(|channels| peers.report_missed(env, member.node, channels));
        }
    }
}
