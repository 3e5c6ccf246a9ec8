//! Keeps the map up to date with this node's settings, and compares those of all members.

use cluster::{ClusterMap, MapCommand, MemberConfig};
use config::{DIRECTIVES, Directives};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use stdx::MapVersion;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::core::Core;
use super::rpc::{Answer, Request};
use crate::relay;

const PERIOD: Duration = Duration::from_millis(100);
/// Longest wait for a proposal, and for a member to apply it.
const PATIENCE: Duration = Duration::from_secs(2);
/// `CONFIG SET requirepass` changes the directive and the default user one after the other, so they may differ this long.
const PASSWORD_GRACE: Duration = Duration::from_secs(2);

/// By directive, each member's value by the member's name.
pub type DifferingSettings = BTreeMap<String, BTreeMap<String, String>>;

/// Runs for as long as the node does.
pub(super) async fn run(core: Arc<Core>, directives: Arc<Directives>) {
    let mut config = MemberConfig::default();
    let mut generation = None;
    let mut users_version = 0;
    let mut warn_at = None;
    let mut was_ignored = false;
    let mut maps = core.in_force.subscribe();
    loop {
        // A new map ends the wait, so that a new member's ports are known before it has partitions.
        let _elapsed = timeout(core.until_next(PERIOD), maps.changed()).await;
        let map = core.raft.map();
        if !core.is_registered(&map) {
            continue;
        }
        if generation.replace(directives.generation()) != generation {
            (config.hostname, config.directives) = (directives.announced_hostname(), directives.compared());
        }

        config.has_full_disk =
            core.plane.is_disk_full() && map.feature_level() >= cluster::FeatureLevel::V0_2;
        config.is_log_overflowing = config.has_full_disk && core.plane.is_log_overflowing();
        if map.feature_level() >= cluster::FeatureLevel::V0_3 {
            config.set_aside = core.plane.paths_set_aside();
        }
        config.shard_port = directives.advertised_shard_port();
        config.tls_port =
            u16::try_from(directives.tls_port()).ok().filter(|port| *port != 0 && directives.port() != 0);
        if std::mem::replace(&mut users_version, map.users.version) != users_version {
            warn_at = Some(core.clock.mono() + PASSWORD_GRACE);
        }
        let is_ignored = warn_at.is_some() && overrides_password(&map, directives.requirepass().expose());
        if warn_at.take_if(|at| !is_ignored || core.clock.mono() >= *at).is_some() {
            let was_ignored = std::mem::replace(&mut was_ignored, is_ignored);
            if is_ignored && !was_ignored {
                core.events.warn(
                    "requirepass has no effect: the cluster's default user overrides it. Use ACL SETUSER default, or reset-users",
                );
            }
        }
        let node = core.me.node;
        let pending = core.plane.pending_settings(&map);
        let command = if !pending.is_empty() {
            MapCommand::SetConfig(pending)
        } else if map.config_of(node) != Some(&config) {
            MapCommand::ReportConfig { node, config: config.clone(), hash_key: core.plane.hash_key() }
        } else {
            continue;
        };
        if let Err(obstacle) = relay::ask_leader(&core, Request::Propose(command), PATIENCE).await {
            tracing::debug!(%obstacle, "settings are not recorded yet");
        }
    }
}

/// Whether the cluster has agreed on a default user that needs no password, or another one.
fn overrides_password(map: &ClusterMap, password: &str) -> bool {
    let Some(Some(rules)) = map.users.entries.get("default").filter(|_| !password.is_empty()) else {
        return false;
    };
    let user = commands::acl::described(b"default", rules.as_bytes(), false);
    user.is_ok_and(|user| user.is_open() || !user.admits(password.as_bytes()))
}

/// Waits until this node's data plane has the map `version`; false if that takes too long.
pub(super) async fn await_map(core: &Core, version: MapVersion) -> bool {
    let mut versions = core.in_force.subscribe();
    matches!(timeout(PATIENCE, versions.wait_for(|in_force| *in_force >= version)).await, Ok(Ok(_)))
}

/// Waits until every live member has the map `version`. One that does not answer loses its lease first.
pub(super) async fn await_members(core: &Core, version: MapVersion) {
    let map = core.raft.map();
    let mut asked = JoinSet::new();
    for member in map.members.values().filter(|member| member.is_alive() && member.node != core.me.node) {
        asked.spawn(core.peers.ask(
            core.target_of(member.node, member.http),
            &Request::AwaitMap(version),
            PATIENCE,
        ));
    }
    let late = asked.join_all().await.iter().filter(|answer| !matches!(answer, Ok(Answer::Here))).count();
    if !await_map(core, version).await || late > 0 {
        tracing::debug!(late, "members have not confirmed the new settings");
    }
}

/// The directives on which live data nodes differ.
pub(super) fn differing(map: &ClusterMap) -> DifferingSettings {
    let members = map.members.values().filter(|member| member.is_alive() && !member.is_witness());
    let configs: Vec<_> =
        members.filter_map(|member| Some((&member.name, map.config_of(member.node)?))).collect();
    let mut differing = DifferingSettings::new();
    for directive in DIRECTIVES {
        let values = configs.iter().map(|(member, config)| {
            (*member, config.directives.get(directive.name).map_or(directive.default, String::as_str))
        });
        if values.clone().map(|(_, value)| value).collect::<BTreeSet<_>>().len() > 1 {
            let values = values.map(|(member, value)| (member.clone(), value.to_owned()));
            differing.insert(directive.name.to_owned(), values.collect());
        }
    }
    differing
}
