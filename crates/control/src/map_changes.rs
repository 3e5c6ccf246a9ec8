//! Side effects of a new map version besides ownership: reports events and closes unneeded links.

use cluster::planner::is_known_settled;
use cluster::{ClusterMap, Member, MemberState};
use std::collections::BTreeSet;
use std::sync::Arc;
use stdx::NodeId;

use super::core::Core;
use super::hex;

/// Remembers the map before.
#[derive(Default)]
pub(super) struct Follower {
    before: Option<Arc<ClusterMap>>,
    was_settled: bool,
    /// Older copies that the data plane had discarded by then.
    discarded: u64,
}

impl Follower {
    /// Reacts to `map`, which is in force already.
    pub(super) fn changed(&mut self, core: &Arc<Core>, map: &Arc<ClusterMap>) {
        if !map.is_bootstrapped() {
            return;
        }
        let settled = is_known_settled(map);
        match self.before.replace(Arc::clone(map)) {
            None => {
                core.events.info(format!(
                    "cluster {} has {} members and {} partitions (map version {})",
                    hex::number(map.cluster_id),
                    map.members.len(),
                    map.partitions,
                    map.version
                ));
                super::last_copy::tell_lost(
                    core,
                    map,
                    map.assignments.iter().filter(|it| it.is_lost).count(),
                );
            }
            Some(before) => {
                members_changed(core, &before, map);
                super::last_copy::tell(core, &before, map);
                if map.feature_level() > before.feature_level() {
                    core.events.info(format!(
                        "the feature level is {} now: nodes of older releases are refused",
                        map.feature_level()
                    ));
                }
                if settled && !self.was_settled {
                    let members = map.holders().len();
                    core.events.info(format!(
                        "partitions are balanced over {members} members (map version {})",
                        map.version
                    ));
                }
                if before.members.len() > map.members.len() {
                    core.peers.retain(|node| map.members.contains_key(&node));
                }
                if core.is_registered(&before) && !core.is_registered(map) {
                    core.renew_now.notify_one();
                }
            }
        }
        if settled || map.known_desired().is_some() {
            self.was_settled = settled;
        }
        let discarded = core.plane.older_copies_discarded();
        if let more @ 1.. = discarded.saturating_sub(std::mem::replace(&mut self.discarded, discarded)) {
            core.events.error(format!(
                "this node has discarded its older copies of {more} partitions that were reset: see on-last-copy-lost"
            ));
        }
    }
}

fn members_changed(core: &Core, before: &ClusterMap, map: &ClusterMap) {
    for (node, member) in &map.members {
        match before.member(*node) {
            None if member.is_witness() => {
                core.events.info(format!("the witness {} has joined at {}", member.name, member.http));
            }
            None => core.events.info(format!("{} has joined at {}", member.name, member.resp)),
            Some(known) => member_changed(core, known, member, map),
        }
    }
    let slow = |map: &ClusterMap| -> BTreeSet<NodeId> {
        map.assignments.iter().filter_map(|it| Some(it.slow?.node)).collect()
    };
    for node in slow(map).difference(&slow(before)) {
        core.events.warn(format!(
            "{} acknowledges no writes: they block until it does or is replaced",
            core.name_of(map, *node)
        ));
    }
    for member in map.members.values() {
        match (before.has_full_disk(member.node), map.has_full_disk(member.node)) {
            (false, true) => core
                .events
                .error(format!("the disk of {} is full: others take over what they can", member.name)),
            (true, false) => core.events.info(format!("the disk of {} has space again", member.name)),
            _ => {}
        }
        let known = before.set_aside_at(member.node);
        for path in map.set_aside_at(member.node).iter().filter(|path| !known.contains(path)) {
            let name = &member.name;
            core.events
                .error(format!("the cluster has continued without writes that {name} keeps in {path}"));
        }
    }
    for node in map.draining.difference(&before.draining) {
        core.events
            .info(format!("{} is drained: its partitions move to the others", core.name_of(map, *node)));
    }
    for node in before.draining.difference(&map.draining).filter(|node| map.member(**node).is_some()) {
        core.events.info(format!("{} is no longer drained", core.name_of(map, *node)));
    }
    for member in before.members.values().filter(|member| !map.members.contains_key(&member.node)) {
        core.events.info(format!("{} is no longer a member", member.name));
    }
}

fn member_changed(core: &Core, known: &Member, member: &Member, map: &ClusterMap) {
    let name = &member.name;
    if member.incarnation != known.incarnation {
        let address = if member.is_witness() { member.http } else { member.resp };
        core.events.info(format!("{name} is back as a new process at {address}"));
        return;
    }
    match (known.state, member.state) {
        (MemberState::Up | MemberState::Leaving, MemberState::Down) if member.node == core.me.node => {
            core.events.warn(format!("{name} serves no keys until it has registered with the cluster again"));
        }
        (MemberState::Up | MemberState::Leaving, MemberState::Down) => {
            let unavailable = map.unavailable().count();
            let rest = match unavailable {
                _ if member.is_witness() => String::new(),
                0 => ": others have taken over its partitions".to_owned(),
                _ => format!(": {unavailable} partitions are unavailable now"),
            };
            core.events.warn(format!("{name} is down{rest}"));
        }
        (MemberState::Up, MemberState::Leaving) => core.events.info(format!("{name} is leaving")),
        (MemberState::Down, MemberState::Up) => core.events.info(format!("{name} is up again")),
        _ => {}
    }
}
