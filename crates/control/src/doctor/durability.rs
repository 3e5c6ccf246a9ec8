//! Checks of whether the data would survive the loss of a node, a zone or all nodes.

use super::Finding;
use super::facts::{Facts, list};

/// A daily backup may be two hours late.
const BACKUP_HOURS_MAX: u64 = 26;
const BACKUP_OVERDUE_SECONDS_MAX: u64 = 3_600;
const STANDBY_LAG_MS_MAX: u64 = 30_000;

pub(super) fn single_copy(facts: &Facts) -> Option<Finding> {
    const PROBLEM: &str = "Every key has one copy, so the loss of a node loses its keys.";
    // With members that are down, `node-down` says what to do.
    if facts.nodes.iter().filter(|node| !node.is_witness).count() == 1 {
        let finding = Finding::warning(PROBLEM, "Start two more nodes on other machines:");
        return Some(finding.with_command(format!("hypercache server {}", facts.join_flags())));
    }
    (facts.replication_factor == 1).then(|| {
        Finding::warning(PROBLEM, "Keep two copies. That takes twice the memory:")
            .with_command("CONFIG SET replication-factor 2")
    })
}

pub(super) fn under_replicated(facts: &Facts) -> Option<Finding> {
    (facts.under_replicated > 0).then(|| {
        Finding::warning(
            format!("{} partitions lack a copy, so one more failure may lose keys.", facts.under_replicated),
            "The cluster restores copies by itself. If the number does not fall, add a node or raise maxmemory. Watch it:",
        )
        .with_command("hypercache cluster status --watch")
    })
}

pub(super) fn copies_in_one_zone(facts: &Facts) -> Option<Finding> {
    let only_domain = |copies: &Vec<usize>| {
        let mut domains = copies.iter().map(|place| facts.nodes[*place].domain());
        let first = domains.next().filter(|_| copies.len() > 1)?;
        first.filter(|_| domains.all(|other| other == first))
    };
    let domain = facts.copies.iter().find_map(only_domain)?;
    let count = facts.copies.iter().filter(|copies| only_domain(copies) == Some(domain)).count();
    let all = facts.copies.len();
    let finding = Finding::warning(
        format!(
            "{count} of {all} partitions have all their copies {domain}. If that fails, their keys are lost."
        ),
        "Spread the nodes over three machines or zones. Restart them one at a time, each with the name of its own as zone, in its file or as a flag:",
    );
    Some(finding.with_command("hypercache server --config FILE --zone ZONE"))
}

pub(super) fn acks_primary(facts: &Facts) -> Option<Finding> {
    let hasty = facts.data_nodes().filter(|node| {
        let syncs = node.directive("appendonly") == "yes" && node.directive("appendfsync") == "always";
        node.directive("acks") == "primary" && !syncs
    });
    Some(Finding::warning(
        format!(
            "Writes on {} are acknowledged before a replica has them, so a failure loses the last ones.",
            list(hasty.map(|node| &node.name[..]))?
        ),
        "Restart the nodes one at a time with acks insync, which is the default.",
    ))
}

pub(super) fn disk_failing(facts: &Facts) -> Option<Finding> {
    let (node, why) = facts.reports().find_map(|(node, it)| Some((&node.name, it.disk_failure.as_ref()?)))?;
    Some(Finding::critical(
        format!("{node} cannot write its data to disk: {why}"),
        "Make room in its dir, or replace the disk. Its log has the error.",
    ))
}

pub(super) fn writes_set_aside(facts: &Facts) -> Option<Finding> {
    let aside = facts.set_aside.first()?;
    let finding = Finding::warning(
        format!("The cluster has continued without writes that {} has set aside.", aside.node),
        "Extract them on that node, compare them with the cluster's, and then remove their directory:",
    );
    Some(finding.with_command(format!("hypercache check {} --extract FILE", aside.path)))
}

/// Only where nodes keep their data on disk: a pure cache needs no backup.
pub(super) fn no_backup(facts: &Facts) -> Option<Finding> {
    let site = &facts.site.site;
    let last = facts.reports().map(|(_, it)| it.last_backup).fold(site.backup_done_at * 1_000, u64::max);
    let is_missing = facts.data_nodes().any(|node| node.keeps_data_on_disk())
        && facts.data_nodes().all(|node| node.directive("backup-schedule").is_empty())
        && site.source.is_none()
        && facts.now.saturating_sub(last) > BACKUP_HOURS_MAX * 3_600_000;
    is_missing.then(|| {
        Finding::warning(
            format!(
                "No backup is scheduled, and no running node has made one in the last {BACKUP_HOURS_MAX} hours. \
                 Replicas and logs do not undo a FLUSHALL."
            ),
            "Add backup-schedule and backup-location to every node's file, and restart them one at a time. Until then, take one by hand, with rediss://HOST:PORT if clients use TLS:",
        )
        .with_command("hypercache backup FILE --from HOST:PORT")
    })
}

pub(super) fn backup_failing(facts: &Facts) -> Option<Finding> {
    let problem = match (&facts.site.site.backup_error, facts.site.backup_overdue_seconds) {
        (Some(error), _) => format!("The last scheduled backup has failed: {error}"),
        (None, late) if late > BACKUP_OVERDUE_SECONDS_MAX => {
            format!("The scheduled backup is {} minutes late.", late / 60)
        }
        _ => return None,
    };
    Some(Finding::warning(
        problem,
        "Check that every node can write to backup-location. It is tried again every minute.",
    ))
}

pub(super) fn standby_behind(facts: &Facts) -> Option<Finding> {
    let site = &facts.site.site;
    site.source.as_ref()?;
    let problem = match (&site.error, facts.site.lag_ms) {
        (Some(error), _) if site.stop.is_some() => {
            return Some(Finding::critical(
                format!("This standby has stopped following its source: {error}"),
                "Compare the two sites. REPLICAOF NO ONE takes over with these keys, and RESYNC replaces them.",
            ));
        }
        (Some(error), _) => format!("This standby does not get the writes of its source: {error}"),
        (None, Some(lag)) if lag > STANDBY_LAG_MS_MAX => format!("This standby is {} s behind.", lag / 1_000),
        _ => return None,
    };
    let finding = Finding::warning(problem, "Check the source and the network to it. This shows the link:");
    Some(finding.with_command("INFO replication"))
}
