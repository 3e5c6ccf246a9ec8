//! What one node tells the doctor about itself, beyond the directives that the map has.

use crate::core::Core;
use crate::tunnel;
use node::Shared;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// A delay of `LATENCY DOCTOR` is reported if it has struck so many requests, one in a hundred, and lately.
const DELAYED_REQUESTS_MIN: u64 = 100;
const DELAYED_SHARE: u64 = 100;
const DELAY_AGE_MAX: Duration = Duration::from_secs(60);
/// A prefix rule is worth setting if it would have saved so many rounds, and one for ten requests.
const AVOIDABLE_ROUNDS_MIN: u64 = 1_000;
const AVOIDABLE_SHARE: u64 = 10;

/// A node's state, for the doctor. Times are Unix milliseconds.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    pub(super) now: u64,
    /// The same for all nodes under one running kernel; 0 if the system does not tell.
    pub(super) machine: u64,
    pub(super) workers: u64,
    /// Why it serves no more until it is restarted.
    pub(super) failure: Option<String>,
    /// The members that it reaches only through a third, with that one.
    pub(super) tunnels: BTreeMap<String, String>,
    pub(super) clients: u64,
    pub(super) clients_max: u64,
    /// What `maxmemory` limits and compression cannot free, that limit, and what the container or machine has.
    pub(super) used_bytes: u64,
    pub(super) limit_bytes: u64,
    pub(super) available_bytes: u64,
    /// It has no container's limit, so all such nodes of its machine have the same `available_bytes` between them.
    pub(super) shares_memory: bool,
    /// The keys that it is primary of in databases that follow `maxmemory-policy`, and those of them with a TTL.
    pub(super) keys: u64,
    pub(super) expiring_keys: u64,
    /// Why its log or its last snapshot could not be written.
    pub(super) disk_failure: Option<String>,
    /// When a backup through this process was last complete; 0 if none was.
    pub(super) last_backup: u64,
    /// Other machines can reach its ports.
    pub(super) is_exposed: bool,
    /// The default user needs no password.
    pub(super) is_open: bool,
    /// Any process that reaches it may join the cluster.
    pub(super) admits_any_node: bool,
    pub(super) has_second_secret: bool,
    /// The validity of the certificate in `tls-cert-file` that ends first.
    pub(super) certificate: Option<(u64, u64)>,
    /// The line of `LATENCY DOCTOR` about its worst delay, if that is frequent.
    pub(super) delay: Option<String>,
    /// The command for the prefix rule that would have saved the most, if that is much.
    pub(super) prefix_rule: Option<String>,
}

pub(crate) async fn own_report(core: &Core) -> NodeReport {
    let report = core.off_thread(|plane| plane.report()).await;
    NodeReport {
        now: core.clock.wall().0,
        failure: core.failure.get().cloned(),
        tunnels: tunnel::by_name(core),
        is_exposed: core.settings.is_exposed,
        admits_any_node: core.settings.admits_any_node,
        has_second_secret: core.settings.has_second_secret,
        ..report
    }
}

/// The part of a report that the data plane knows.
pub(crate) fn of_data_plane(shared: &Shared) -> NodeReport {
    let (info, stores) = (shared.info(), shared.stores());
    let has_own_policy = |db| stores.of_db(db).is_some_and(|it| it.rules.has_own_policy());
    let databases = info.keyspace.iter().filter(|it| !has_own_policy(it.db));
    let failed_save = info.persistence.saving.failed.then(|| "its last snapshot has failed".to_owned());
    let requests = &info.requests;
    let delay = requests.delays.iter().find(|it| {
        it.spikes.count >= DELAYED_REQUESTS_MIN.max(requests.latency.count / DELAYED_SHARE)
            && it.spikes.age <= DELAY_AGE_MAX
    });
    let rounds_min = AVOIDABLE_ROUNDS_MIN.max(requests.latency.count / AVOIDABLE_SHARE);
    NodeReport {
        machine: info.server.boot_id,
        workers: shared.workers() as u64,
        clients: info.clients.connected,
        clients_max: info.clients.maxclients,
        used_bytes: info
            .memory
            .used
            .saturating_sub(info.memory.startup + info.memory.compression.reducible_bytes),
        limit_bytes: info.memory.maxmemory,
        available_bytes: info.memory.available,
        shares_memory: info.server.boot_id != 0 && process::memory_limit::of_container().is_none(),
        keys: databases.clone().map(|it| it.keys).sum(),
        expiring_keys: databases.map(|it| it.expires).sum(),
        disk_failure: info.persistence.log.as_ref().and_then(|log| log.failure.clone()).or(failed_save),
        last_backup: shared.backup_stats().last_success_unix_seconds * 1_000,
        is_open: shared.users().default_user().is_open(),
        certificate: info.server.certificate.map(|(from, until)| (from.0, until.0)),
        delay: delay.map(|it| it.describe()),
        prefix_rule: requests.prefixes.first().filter(|it| it.rounds >= rounds_min).map(|it| it.command()),
        ..NodeReport::default()
    }
}
