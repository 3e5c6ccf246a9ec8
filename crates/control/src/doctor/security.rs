//! Checks of passwords, the cluster secret and certificates.

use super::Finding;
use super::facts::Facts;

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
/// A certificate is near its end in its last 30 days, or the last quarter of a shorter life. Automatic renewals come earlier.
const NOTICE_MS_MAX: u64 = 30 * DAY_MS;
const NOTICE_SHARE: u64 = 4;

pub(super) fn open_default_user(facts: &Facts) -> Option<Finding> {
    const ADVICE: &str =
        "Add cluster-secret to every node's file. Then give the clients a password, and set it:";
    let finding = match facts.names(|_, it| it.is_open && it.is_exposed) {
        Some(names) => Finding::critical(
            format!("The default user needs no password, and other machines can reach {names}."),
            ADVICE,
        ),
        None => Finding::warning(
            format!(
                "The default user needs no password, so every program on the machine of {} can read and delete all keys.",
                facts.names(|_, it| it.is_open)?
            ),
            ADVICE,
        ),
    };
    Some(finding.with_command("CONFIG SET requirepass PASSWORD"))
}

pub(super) fn cluster_secret(facts: &Facts) -> Option<Finding> {
    if let Some(names) = facts.names(|_, it| it.admits_any_node && it.is_exposed) {
        return Some(Finding::critical(
            format!("Any process that reaches {names} can join the cluster and read all keys."),
            "Restart the nodes one at a time with cluster-secret and cluster-secret-optional yes, and then without the latter.",
        ));
    }
    Some(Finding::warning(
        format!(
            "A second cluster secret is still accepted by {}.",
            facts.names(|_, it| it.has_second_secret)?
        ),
        "Once all nodes have the new cluster-secret, restart them one at a time without cluster-secret-also.",
    ))
}

pub(super) fn certificate_expiry(facts: &Facts) -> Option<Finding> {
    const ADVICE: &str =
        "Replace tls-cert-file and tls-key-file. The node reads them within 10 s, without a restart.";
    let certificates = facts.reports().filter_map(|(node, it)| Some((&node.name, it.certificate?)));
    let is_near_end = |from: u64, until: u64| {
        until.saturating_sub(facts.now) <= NOTICE_MS_MAX.min(until.saturating_sub(from) / NOTICE_SHARE)
    };
    let ending = certificates.filter(|(_, (from, until))| is_near_end(*from, *until));
    let (node, (_, until)) = ending.min_by_key(|(_, (_, until))| *until)?;
    let left = match until.checked_sub(facts.now) {
        None => {
            let problem = format!("A certificate of {node} has expired, so clients refuse to connect.");
            return Some(Finding::critical(problem, ADVICE));
        }
        Some(ms) if ms >= 2 * DAY_MS => format!("{} days", ms / DAY_MS),
        Some(ms) if ms >= 2 * HOUR_MS => format!("{} hours", ms / HOUR_MS),
        Some(_) => "less than two hours".to_owned(),
    };
    Some(Finding::warning(format!("A certificate of {node} expires in {left}."), ADVICE))
}
