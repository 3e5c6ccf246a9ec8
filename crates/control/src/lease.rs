//! Renews this node's lease, and applies each new version of the map to the data plane.
//!
//! Both in one place, because a lease counts only together with the map: a grant names the version it needs,
//! and the data plane learns how long it may serve by the map it has.

use cluster::ClusterMap;
use cluster::lease::{Grant, LeaseHolder, LeaseRefusal};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use stdx::{MapVersion, Mono, NodeId, planted};
use tokio::time::{sleep, timeout};

use super::core::Core;
use super::map_changes;
use super::plane::TURN_MAX;
use super::rpc::{Answer, Request};
use crate::{join, relay};

/// Pause after a renewal that failed.
const RETRY_PAUSE: Duration = Duration::from_millis(25);
/// How long a lease may be missing before the quorum counts as lost: another leader takes half a second.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(1);

/// While most voters answer, the next leader is awaited for so long.
const ELECTION_MAX: Duration = Duration::from_secs(4);

/// The lease as it is held.
#[derive(Default)]
struct Held {
    holder: LeaseHolder,
    /// The map in force.
    map: Arc<ClusterMap>,
    extended: Arc<tokio::sync::Notify>,
}

impl Held {
    /// The lease counts from the request: the leader may have granted it at any time of the round trip.
    fn take_grant(&mut self, id: u64, grant: Grant, round_trip: Duration) {
        let late = if planted("count-the-lease-from-receipt") { round_trip } else { Duration::ZERO };
        self.holder.granted(id, Grant { duration: grant.duration + late, ..grant });
    }
}

/// Follows the map and renews the lease, for as long as this process is a member.
pub(super) async fn run(core: Arc<Core>) {
    let held = Mutex::new(Held::default());
    let extended = Arc::clone(&held.lock().extended);
    tokio::join!(follow_map(&core, &held), renew(&core, &held), watch(&core, &extended));
}

async fn follow_map(core: &Arc<Core>, held: &Mutex<Held>) {
    let mut maps = core.raft.watch();
    let mut placed = core.placed.subscribe();
    let mut follower = map_changes::Follower::default();
    let mut is_admitted = false;
    loop {
        let map: Arc<ClusterMap> = Arc::clone(&maps.borrow_and_update());
        let was_placed = map.known_desired().is_some();
        core.links.set_cluster(map.cluster_id);
        core.links.set_feature_level(map.feature_level());
        // Until this process is registered, the map is an old one being replayed from the log: it describes
        // an earlier process of this node, which may even have been alone and needed no lease.
        let own = map.member(core.me.node);
        is_admitted = is_admitted || own.is_some_and(|own| own.incarnation == core.me.incarnation);
        if is_admitted {
            core.member_since.get_or_init(|| core.clock.mono());
            let own_copy = Arc::clone(&map);
            core.off_thread(move |plane| plane.apply_map(own_copy)).await;
            {
                let mut held = held.lock();
                held.map = Arc::clone(&map);
                extend(core, &held);
            }
            core.in_force.send_replace(map.version);
            follower.changed(core, &map);
        }
        tokio::select! {
            biased;
            changed = maps.changed() => if changed.is_err() { return },
            // The same map is applied again once its ring is known.
            _ = placed.wait_for(|()| map.known_desired().is_some()), if !was_placed => {}
        }
    }
}

/// Tells the data plane how long it may serve.
fn extend(core: &Core, held: &Held) {
    // A long command may keep a newer map from taking effect, and its own slowness is what changes the map.
    let newest = core.raft.map();
    let version =
        if takes_nothing_from(core.me.node, &held.map, &newest) { newest.version } else { held.map.version };
    if let Some(until) = held.holder.valid_until(version) {
        core.extend_lease(until);
        held.extended.notify_waiters();
    }
}

/// Whether the new map still lets a node serve all that the old one does.
fn takes_nothing_from(me: NodeId, old: &ClusterMap, new: &ClusterMap) -> bool {
    let primary = |assignment: &cluster::map::Assignment| (assignment.primary, assignment.primary_epoch());
    old.version < new.version
        && (old.member(me), &old.users, &old.libraries) == (new.member(me), &new.users, &new.libraries)
        && old.settings() == new.settings()
        && old.stores().version() == new.stores().version()
        && old.feature_level() == new.feature_level()
        && old
            .assignments
            .iter()
            .zip(&new.assignments)
            .all(|(old, new)| old.primary != Some(me) || primary(old) == primary(new))
}

async fn renew(core: &Arc<Core>, held: &Mutex<Held>) {
    let mut was_stuck = false;
    for id in 0u64.. {
        if core.is_retired() {
            return;
        }
        // A node that answers no requests must not keep others from taking over.
        let mut is_stuck = relay::is_stuck(core);
        if is_stuck && !was_stuck {
            // The whole process may have stalled, with its workers just resuming.
            sleep(RETRY_PAUSE).await;
            is_stuck = relay::is_stuck(core);
        }
        if is_stuck && !was_stuck {
            let busy = TURN_MAX.as_secs();
            core.events.error(format!(
                "a command has kept a worker busy for {busy} s: this node gives up its lease until the command ends"
            ));
        }
        was_stuck = is_stuck;
        if is_stuck {
            sleep(RETRY_PAUSE).await;
            continue;
        }
        if !core.is_registered(&core.raft.map()) {
            join::register(core).await;
        }
        let sent = core.clock.mono();
        held.lock().holder.sent(id, sent);
        let answer = relay::ask_leader(core, Request::Lease, core.settings.lease_renew).await;
        let pause = match answer {
            Ok(Answer::Lease(Ok(grant))) => {
                let mut held = held.lock();
                held.take_grant(id, grant, core.clock.mono().since(sent));
                extend(core, &held);
                core.settings.lease_renew.saturating_sub(core.clock.mono().since(sent))
            }
            Ok(Answer::Lease(Err(LeaseRefusal::NoQuorum))) => RETRY_PAUSE,
            Ok(Answer::Lease(Err(refusal))) => {
                tracing::debug!(?refusal, "lease refused");
                if !core.is_retired() {
                    join::register(core).await;
                }
                RETRY_PAUSE
            }
            Ok(other) => {
                tracing::warn!(?other, "unexpected answer to a lease request");
                core.settings.lease_renew
            }
            Err(obstacle) => {
                tracing::debug!(%obstacle, "lease not renewed");
                RETRY_PAUSE
            }
        };
        // The notification only speeds things up; the timeout is the normal case.
        let _ = timeout(pause, core.renew_now.notified()).await;
    }
}

/// Reports the loss and return of the lease, and changes of leader.
async fn watch(core: &Arc<Core>, extended: &tokio::sync::Notify) {
    let mut was_held: Option<bool> = None;
    let mut lost_at = Mono::default();
    let mut voters_seen_at = Mono::default();
    let mut leader: Option<NodeId> = None;
    let mut is_cut_off = false;
    while !core.is_retired() {
        let now = core.clock.mono();
        // Before this process is a member, what it knows of leaders is what its disk remembers.
        let is_member = *core.in_force.borrow() > MapVersion(0);
        let named = core.raft.leader().filter(|(node, _)| is_member && leader != Some(*node));
        if let Some((node, at)) = named {
            leader = Some(node);
            core.events.info(format!("{} leads the cluster (term {})", at.name, core.raft.term()));
        }
        let is_held = core.plane.may_serve(now);
        core.gossip.set_has_lease(is_held);
        match (was_held, is_held) {
            (Some(true), false) => {
                lost_at = now;
                core.events
                    .warn("this node's lease has expired: it serves nothing until a leader grants a new one");
            }
            (Some(false), false)
                if !is_cut_off && now.since(lost_at.max(voters_seen_at)) >= QUORUM_TIMEOUT =>
            {
                if now.since(lost_at) < ELECTION_MAX && crate::stop::can_elect(core).await {
                    voters_seen_at = now;
                    continue;
                }
                // The lease may have come back while the voters were asked.
                if core.plane.may_serve(core.clock.mono()) {
                    continue;
                }
                is_cut_off = true;
                core.plane.set_cut_off(true);
                core.events.error(
                    "the quorum is lost or unreachable: this node rejects (CLUSTERDOWN) requests it cannot forward to a primary \
                     with a lease, or serves possibly stale reads, depending on cluster-on-quorum-loss",
                );
            }
            (Some(false), true) => {
                is_cut_off = false;
                core.plane.set_cut_off(false);
                let gap_ms = now.since(lost_at).as_millis();
                core.events.info(format!("this node holds a lease again after {gap_ms} ms"));
            }
            _ => {}
        }
        if is_held || was_held.is_some() {
            was_held = Some(is_held);
        }
        if is_cut_off {
            // A node that has its lease again counts as ready, and must not refuse its clients any more.
            let _ = timeout(RETRY_PAUSE * 2, extended.notified()).await;
        } else {
            sleep(RETRY_PAUSE * 2).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_node_keeps_its_lease_when_others_lose_partitions() {
        let mut old = ClusterMap::default();
        old.apply(&cluster::MapCommand::bootstrap(1, 2, 1));
        (old.assignments[0].primary, old.assignments[1].primary) = (Some(NodeId(1)), Some(NodeId(2)));
        let mut new = old.clone();
        (new.version, new.assignments[1].primary) = (MapVersion(9), Some(NodeId(1)));
        assert_eq!([1, 2].map(|me| takes_nothing_from(NodeId(me), &old, &new)), [true, false]);
    }

    fn take_a_late_grant() {
        let (mut held, sent) = (Held::default(), Mono(5));
        let grant = Grant { duration: Duration::from_millis(600), map_version: MapVersion(1) };
        held.holder.sent(0, sent);
        held.take_grant(0, grant, Duration::from_millis(100));
        assert_eq!(held.holder.valid_until(grant.map_version), Some(sent + grant.duration));
    }

    #[test]
    fn a_lease_counts_from_its_request() {
        take_a_late_grant();
        assert!(stdx::planted::fails_with("count-the-lease-from-receipt", take_a_late_grant));
    }
}
