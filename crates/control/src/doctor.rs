//! `hypercache cluster doctor`: names what will hurt, and how to mend it.
//!
//! The node that is asked gathers [`Facts`] from its map and from a [`NodeReport`] of every live member. Each check is a
//! plain function of those. Thresholds are those of the Prometheus alerts, where there is one.

mod availability;
mod durability;
mod facts;
mod memory;
mod report;
mod security;
mod speed;
#[cfg(test)]
mod tests;

pub use self::report::NodeReport;
pub(super) use self::report::{of_data_plane, own_report};
use crate::core::Core;
use facts::Facts;
use serde::Serialize;
use std::sync::Arc;

/// How soon a finding needs an operator.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Clients are failing, or the data is open to anyone.
    Critical,
    /// It will hurt on a bad day.
    Warning,
}

/// Something that the doctor has found.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Finding {
    /// The name of its check, which stays the same in later releases.
    pub name: &'static str,
    /// How soon it needs an operator.
    pub severity: Severity,
    /// What is wrong, and what that costs.
    pub problem: String,
    /// What to do.
    pub advice: String,
    /// The command that does it, if there is one: a Redis command, or one for the shell. Capitals stand for choices.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
}

impl Finding {
    fn warning(problem: impl Into<String>, advice: impl Into<String>) -> Finding {
        let (problem, advice) = (problem.into(), advice.into());
        Finding { name: "", severity: Severity::Warning, problem, advice, command: None }
    }

    fn critical(problem: impl Into<String>, advice: impl Into<String>) -> Finding {
        Finding { severity: Severity::Critical, ..Finding::warning(problem, advice) }
    }

    fn with_command(self, command: impl Into<String>) -> Finding {
        Finding { command: Some(command.into()), ..self }
    }
}

type Check = fn(&Facts) -> Option<Finding>;

/// All checks by their names. `docs/operate/doctor.md` lists them, which a test checks.
const CHECKS: &[(&str, Check)] = &[
    ("node-failed", availability::node_failed),
    ("no-quorum", availability::no_quorum),
    ("partitions-unavailable", availability::partitions_unavailable),
    ("node-down", availability::node_down),
    ("node-silent", availability::node_silent),
    ("duplicate-names", availability::duplicate_names),
    ("broken-path", availability::broken_path),
    ("no-failover", availability::no_failover),
    ("voters-in-one-zone", availability::voters_in_one_zone),
    ("clock-skew", availability::clock_skew),
    ("many-clients", availability::many_clients),
    ("differing-settings", availability::differing_settings),
    ("upgrade-unfinished", availability::upgrade_unfinished),
    ("single-copy", durability::single_copy),
    ("under-replicated", durability::under_replicated),
    ("copies-in-one-zone", durability::copies_in_one_zone),
    ("acks-primary", durability::acks_primary),
    ("disk-failing", durability::disk_failing),
    ("writes-set-aside", durability::writes_set_aside),
    ("no-backup", durability::no_backup),
    ("backup-failing", durability::backup_failing),
    ("standby-behind", durability::standby_behind),
    ("no-memory-limit", memory::no_limit),
    ("memory-limit-too-high", memory::limit_too_high),
    ("eviction-policy", memory::eviction_policy),
    ("memory-full", memory::full),
    ("too-full-to-lose-a-node", memory::too_full_to_lose_a_node),
    ("open-default-user", security::open_default_user),
    ("cluster-secret", security::cluster_secret),
    ("certificate-expiry", security::certificate_expiry),
    ("few-partitions", speed::few_partitions),
    ("slow-requests", speed::slow_requests),
    ("prefix-rule", speed::prefix_rule),
];

/// The names that findings can have.
pub fn finding_names() -> impl Iterator<Item = &'static str> {
    CHECKS.iter().map(|(name, _)| *name)
}

/// The findings about the cluster as it is now, the critical ones first.
pub(super) async fn examine(core: &Arc<Core>) -> Vec<Finding> {
    findings(&Facts::gather(core).await)
}

fn findings(facts: &Facts) -> Vec<Finding> {
    let found = CHECKS.iter().filter_map(|(name, check)| Some(Finding { name, ..check(facts)? }));
    let mut found: Vec<Finding> = found.collect();
    found.sort_by_key(|finding| finding.severity);
    found
}
