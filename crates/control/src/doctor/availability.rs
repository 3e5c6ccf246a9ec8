//! Checks of whether the cluster serves, and would after a failure.

use super::Finding;
use super::facts::{Facts, list};
use std::collections::BTreeSet;

/// Fewer voters have no majority once one is lost.
const VOTERS_MIN: usize = 3;
/// A key that moves to another primary gains or loses the skew in its TTL.
const SKEW_MS_MAX: i64 = 1_000;
const CLIENTS_PERCENT_MAX: u64 = 90;
/// Directives that suit the size or the place of a node, and change nothing that a client can rely on.
const MAY_DIFFER: &[&str] = &[
    "maxmemory",
    "maxmemory-clients",
    "maxclients",
    "loglevel",
    "syslog-ident",
    "syslog-facility",
    "save-bytes-per-second",
    "repl-backlog-size",
];

pub(super) fn node_failed(facts: &Facts) -> Option<Finding> {
    let (node, reason) = facts.reports().find_map(|(node, it)| Some((&node.name, it.failure.as_ref()?)))?;
    let problem = format!("{node} has stopped serving: {reason}");
    Some(Finding::critical(problem, "Mend the cause, which its log names, and restart that node."))
}

pub(super) fn no_quorum(facts: &Facts) -> Option<Finding> {
    (!facts.has_quorum).then(|| {
        Finding::critical(
            "This node reaches no majority of the voters, so it refuses commands. The other findings may be out of date.",
            "Start the missing nodes, or mend the network. If most voters are lost for good, see what a recovery would do:",
        )
        .with_command("hypercache cluster recover")
    })
}

pub(super) fn partitions_unavailable(facts: &Facts) -> Option<Finding> {
    (facts.unavailable > 0).then(|| {
        Finding::critical(
            format!("{} partitions have no live primary, so commands on their keys fail.", facts.unavailable),
            "Start the nodes that are down. If they are lost for good, forget them, and those partitions start empty.",
        )
    })
}

pub(super) fn node_down(facts: &Facts) -> Option<Finding> {
    let mut down = facts.nodes.iter().filter(|node| !node.is_alive).map(|node| &node.name[..]);
    let problem = format!("These members are down: {}.", list(down.clone())?);
    let finding = Finding::warning(problem, "Start them again. Remove one that will never return:");
    Some(finding.with_command(format!("hypercache cluster forget {}", down.next()?)))
}

pub(super) fn node_silent(facts: &Facts) -> Option<Finding> {
    // A node of the previous release cannot answer.
    let silent = facts.nodes.iter().filter(|it| it.is_alive && it.report.is_none() && !facts.is_upgrading);
    let names = list(silent.map(|node| &node.name[..]))?;
    Some(Finding::warning(
        format!("No answer came from {names}, so the other findings are incomplete."),
        "Check the CPU, swap and network there, and ask again.",
    ))
}

pub(super) fn duplicate_names(facts: &Facts) -> Option<Finding> {
    let mut seen = BTreeSet::new();
    let names = facts.reports().map(|(node, _)| &node.name[..]);
    let repeated: BTreeSet<&str> = names.filter(|name| !seen.insert(*name)).collect();
    Some(Finding::warning(
        format!(
            "Several running members are named {}, and each holds a part of the keys.",
            list(repeated.into_iter())?
        ),
        "Give each node its own node-id. If one has joined by mistake, do not kill it, but run `hypercache cluster leave` on its machine.",
    ))
}

pub(super) fn broken_path(facts: &Facts) -> Option<Finding> {
    let (node, (other, third)) =
        facts.reports().find_map(|(node, it)| Some((&node.name, it.tunnels.first_key_value()?)))?;
    Some(Finding::warning(
        format!("{node} reaches {other} only through {third}, which carries their traffic."),
        "Mend the network or the firewall between the two. They return to the direct path by themselves.",
    ))
}

pub(super) fn no_failover(facts: &Facts) -> Option<Finding> {
    (2..VOTERS_MIN).contains(&facts.nodes.len()).then(|| {
        Finding::warning(
            "Two members cannot fail over: the loss of the one that votes stops the other too.",
            "Start a third node, or a witness on a third machine:",
        )
        .with_command(format!("hypercache witness {}", facts.join_flags()))
    })
}

pub(super) fn voters_in_one_zone(facts: &Facts) -> Option<Finding> {
    let voters: Vec<_> = facts.nodes.iter().filter(|node| node.is_voter).collect();
    let voters_in = |domain| voters.iter().filter(move |node| node.domain() == Some(domain));
    let mut domains = voters.iter().filter_map(|node| node.domain());
    let domain = domains.find(|domain| 2 * voters_in(*domain).count() > voters.len())?;
    // Otherwise `no-failover` or `copies-in-one-zone` says more.
    if voters.len() < VOTERS_MIN || facts.nodes.iter().all(|it| it.domain().is_none_or(|it| it == domain)) {
        return None;
    }
    let names = list(voters_in(domain).map(|node| &node.name[..]))?;
    let problem = format!("Most voters are {domain}: {names}. If that fails, the other nodes stop too.");
    let finding = Finding::warning(problem, "Use three zones. A witness is enough for the third:");
    Some(finding.with_command(format!("hypercache witness --zone ZONE {}", facts.join_flags())))
}

pub(super) fn clock_skew(facts: &Facts) -> Option<Finding> {
    let nodes = facts.reports().map(|(node, _)| node);
    let ahead = nodes.clone().max_by_key(|node| node.clock_ahead_ms.0)?;
    let behind = nodes.min_by_key(|node| node.clock_ahead_ms.1)?;
    let skew_ms = ahead.clock_ahead_ms.0 - behind.clock_ahead_ms.1;
    (skew_ms > SKEW_MS_MAX).then(|| {
        let (ahead, behind, seconds) = (&ahead.name, &behind.name, skew_ms as f64 / 1e3);
        Finding::warning(
            format!(
                "The clock of {ahead} is {seconds:.1} s ahead of that of {behind}, so keys expire early or late. \
                 From 30 s on, nodes with a cluster-secret ignore each other."
            ),
            "Synchronize the clocks of all machines. With systemd, run this on each:",
        )
        .with_command("timedatectl set-ntp true")
    })
}

pub(super) fn many_clients(facts: &Facts) -> Option<Finding> {
    let names = facts.names(|_, it| it.clients * 100 > it.clients_max * CLIENTS_PERCENT_MAX)?;
    let most = facts.reports().map(|(_, it)| it.clients_max).max()?;
    let finding = Finding::warning(
        format!(
            "Over {CLIENTS_PERCENT_MAX}% of maxclients is in use on {names}. New connections will be refused."
        ),
        "Look for a leak of connections in CLIENT LIST, or raise the limit and that of open files:",
    );
    Some(finding.with_command(format!("CONFIG SET maxclients {}", 2 * most)))
}

pub(super) fn differing_settings(facts: &Facts) -> Option<Finding> {
    let names = facts.differing_settings.keys().map(String::as_str).filter(|it| !MAY_DIFFER.contains(it));
    let finding = Finding::warning(
        format!("The nodes differ in {}, so a command's outcome depends on its node.", list(names)?),
        "Give all nodes the same values, by CONFIG SET or in their files. This shows the values:",
    );
    Some(finding.with_command("hypercache cluster status"))
}

pub(super) fn upgrade_unfinished(facts: &Facts) -> Option<Finding> {
    facts.is_upgrading.then(|| {
        Finding::warning(
            "An upgrade is not final, so the cluster has only the features and guarantees of the older release. \
             Nodes of that release were not examined.",
            "Upgrade or forget the remaining members. Under finalize-upgrade manual, then run:",
        )
        .with_command("hypercache cluster finalize")
    })
}
