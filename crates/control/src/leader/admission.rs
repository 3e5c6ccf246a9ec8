//! Whether and with which copies a process may register: finds out what `returning` needs to decide that.

use cluster::map::Restart;
use cluster::{FeatureLevel, Member};
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;
use stdx::{MapVersion, NodeId, Seq, planted};
use tokio::task::JoinSet;

use super::returning::Admission;
use super::{PROBE_TIMEOUT, check_quorum, report, with_leader_term};
use crate::core::Core;
use crate::rpc::{Answer, Request};
use crate::{last_copy, leader::last_copies, settings};

/// Longest wait for a returning node to tell where its copies end. It asks again well within a second.
pub(super) const POSITIONS_TIMEOUT: Duration = Duration::from_millis(400);
/// Longest wait for a node that was failed over to get the present map.
const MAP_TIMEOUT: Duration = Duration::from_secs(1);

/// The member as it may register now without displacing a better copy; `None` if it has to ask again.
pub(crate) async fn admissible(core: &Core, member: Member) -> Option<Member> {
    // A leader that may not act yet has seen no renewals. A non-leader refuses the request later.
    let Some(leadership) = core.raft.leadership() else {
        return (!core.raft.is_leader()).then_some(member);
    };
    if !knows_the_role_of_the_site(core, &member).await {
        return None;
    }
    check_quorum(core, leadership);
    let now = core.clock.mono();
    let map = core.raft.map();
    match with_leader_term(core, leadership, |leader_term| leader_term.admission(&map, &member, now)) {
        Admission::Granted(recovered) => {
            let mut restart = Restart::default();
            if map.feature_level() >= FeatureLevel::V0_3 {
                restart = member.restart.clone();
                restart.unconfirmed =
                    with_leader_term(core, leadership, |it| it.returning.unconfirmed_of(&member));
            }
            return Some(Member { recovered, restart, ..member });
        }
        Admission::After(command) => {
            if let Err(error) = core.raft.propose(*command).await {
                tracing::debug!(%error, "the cut to go back to is not agreed yet");
            }
        }
        Admission::Deferred { needs_positions, absent } => {
            if needs_positions {
                ask_for_positions(core, leadership.term, &member).await;
            } else {
                last_copies::compare_last_copies(core, leadership.term, &member).await;
            }
            look_for_loaders(core, leadership.term, absent).await;
        }
    }
    None
}

/// A process that was failed over has missed any switch of sites since. Once it is up again, the others take its writes.
async fn knows_the_role_of_the_site(core: &Core, member: &Member) -> bool {
    let map = core.raft.map();
    let was_failed_over =
        map.member(member.node).is_some_and(|it| !it.is_alive() && it.incarnation == member.incarnation);
    if !was_failed_over || map.site.is_untouched() || planted("readmit-with-an-old-map") {
        return true;
    }
    let has_map = if member.node == core.me.node {
        settings::await_map(core, map.version).await
    } else {
        let target = core.target_of(member.node, member.http);
        matches!(core.peers.ask(target, &Request::AwaitMap(map.version), MAP_TIMEOUT).await, Ok(Answer::Here))
    };
    has_map && core.raft.map().site.version == map.site.version
}

async fn ask_for_positions(core: &Core, term: u64, member: &Member) {
    // A process has no roles before it is registered, so all that it has loaded counts as older copies.
    let answer = if member.node == core.me.node {
        Ok(last_copy::older_copies(core, MapVersion(0)).await)
    } else {
        let target = core.target_of(member.node, member.http);
        core.peers
            .ask(target, &Request::OlderCopies(MapVersion(0)), POSITIONS_TIMEOUT + core.round_trip())
            .await
    };
    match answer {
        Ok(Answer::OlderCopies { incarnation, copies, log_end }) if incarnation == member.incarnation => {
            let ends = copies.iter().map(|it| (it.partition, Seq { epoch: it.last.0, counter: it.last.1 }));
            report(core, term, |leader_term| {
                leader_term.returning.note_positions(member, ends.collect());
                leader_term.returning.note_log_end(member.node, log_end);
            });
        }
        other => tracing::debug!(name = member.name, ?other, "a returning node has not told its copies"),
    }
}

/// Notes which of the `absent` members are loading their data.
async fn look_for_loaders(core: &Core, term: u64, absent: BTreeSet<NodeId>) {
    let map = core.raft.map();
    let mut asked = JoinSet::new();
    for member in absent.iter().filter(|node| **node != core.me.node).filter_map(|node| map.member(*node)) {
        let node = member.node;
        let target = core.target_of(member.node, member.http);
        let probe = core.peers.ask(target, &Request::Probe, PROBE_TIMEOUT + core.round_trip());
        asked.spawn(async move { (node, probe.await) });
    }
    for (node, answer) in asked.join_all().await {
        if answer.is_err_and(|error| error.kind() == io::ErrorKind::ResourceBusy) {
            report(core, term, |leader_term| leader_term.returning.note_loading(node, core.clock.mono()));
        }
    }
}
