//! Checks of memory limits and eviction policies.

use super::facts::{Facts, Node, list};
use super::{Finding, NodeReport};

/// What a process needs beside `maxmemory`, by `docs/operate/sizing.md`.
const HEADROOM_PERCENT: u64 = 30;
const FULL_PERCENT: u64 = 90;
/// A `volatile-` policy has little to evict if fewer than one key in so many has a TTL.
const EXPIRING_SHARE: u64 = 10;
const LIMIT_PERCENT: usize = 75;

/// The data nodes that take their memory from the same pool as this one, itself included.
fn sharing<'a>(facts: &'a Facts, own: &'a NodeReport) -> impl Iterator<Item = &'a NodeReport> {
    let reports = facts.reports().filter(|(node, _)| !node.is_witness).map(|(_, it)| it);
    reports.filter(move |it| {
        std::ptr::eq(*it, own) || it.shares_memory && own.shares_memory && it.machine == own.machine
    })
}

fn set_limit(facts: &Facts) -> String {
    let nodes = facts.reports().map(|(_, it)| sharing(facts, it).count()).fold(1, usize::max);
    format!("CONFIG SET maxmemory {}%", (LIMIT_PERCENT / nodes).max(1))
}

pub(super) fn no_limit(facts: &Facts) -> Option<Finding> {
    let names = facts.names(|node, it| !node.is_witness && it.limit_bytes == 0)?;
    let finding = Finding::warning(
        format!("There is no maxmemory on {names}, so the data can grow until the system kills the process."),
        "Set a limit. Choose a lower one if the machine also runs other programs:",
    );
    Some(finding.with_command(set_limit(facts)))
}

pub(super) fn limit_too_high(facts: &Facts) -> Option<Finding> {
    let names = facts.names(|node, it| {
        let limits = sharing(facts, it).fold(0, |sum, it| it.limit_bytes.saturating_add(sum));
        let needed = limits.saturating_add(limits / 100 * HEADROOM_PERCENT);
        !node.is_witness && (1..needed).contains(&it.available_bytes)
    })?;
    let finding = Finding::warning(
        format!(
            "The container or machine of {names} has less than {HEADROOM_PERCENT}% beyond the maxmemory of its nodes, \
             so the system may kill a full node."
        ),
        "Give it more memory, or lower the limit:",
    );
    Some(finding.with_command(set_limit(facts)))
}

/// Only where nodes keep nothing on disk: others may well hold data that must not be evicted.
pub(super) fn eviction_policy(facts: &Facts) -> Option<Finding> {
    let (keys, expiring) =
        facts.reports().fold((0, 0), |sum, (_, it)| (sum.0 + it.keys, sum.1 + it.expiring_keys));
    let is_unused = keys == 0 && facts.stores.iter().any(|store| store.rules.has_own_policy());
    let caches = facts.data_nodes().filter(|node| !node.keeps_data_on_disk() && !is_unused);
    let with_policy = |prefix| {
        let nodes = caches.clone().filter(|node| node.directive("maxmemory-policy").starts_with(prefix));
        list(nodes.map(|node| &node.name[..]))
    };
    let problem = match with_policy("noeviction") {
        Some(names) => {
            format!("The policy of {names} is noeviction, so a full cache refuses writes with OOM.")
        }
        None if expiring * EXPIRING_SHARE < keys => format!(
            "The policy of {} evicts only keys with a TTL, which {expiring} of {keys} keys have. \
             A full cache will refuse writes with OOM.",
            with_policy("volatile-")?
        ),
        None => return None,
    };
    let advice = "If the keys must never be lost, run CONFIG SET appendonly yes. For a cache, let it evict:";
    Some(Finding::warning(problem, advice).with_command("CONFIG SET maxmemory-policy allkeys-adaptive"))
}

pub(super) fn full(facts: &Facts) -> Option<Finding> {
    let has_cache = facts
        .stores
        .iter()
        .any(|store| store.rules.has_own_policy() && store.rules.policy.as_deref() != Some("noeviction"));
    let evicts = |node: &Node| has_cache || node.directive("maxmemory-policy") != "noeviction";
    let names = facts.names(|node, it| {
        !node.is_witness && !evicts(node) && (1..it.used_bytes * 100 / FULL_PERCENT).contains(&it.limit_bytes)
    })?;
    let finding = Finding::warning(
        format!(
            "Over {FULL_PERCENT}% of maxmemory is in use on {names}, and nothing can be evicted. Writes will get OOM."
        ),
        "Add a node, raise maxmemory, or delete keys. This shows what takes the memory:",
    );
    Some(finding.with_command("hypercache top --by prefix"))
}

pub(super) fn too_full_to_lose_a_node(facts: &Facts) -> Option<Finding> {
    let has_copies = facts.replication_factor > 1 && facts.data_nodes().count() > 1;
    facts.capacity.filter(|it| has_copies && !it.fits_after_node_loss).map(|_| {
        Finding::warning(
            "The keys that cannot be evicted would not fit without the largest node. After its loss, some would keep one copy.",
            "Raise maxmemory, delete keys, or add a node:",
        )
        .with_command(format!("hypercache server {}", facts.join_flags()))
    })
}
