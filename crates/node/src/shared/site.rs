//! The cluster as a standby, for the thread that follows the source and for reports.

use super::Shared;
use crate::base::proposal::{ProposalAnswer, command_of};
use crate::partition::State;
use cluster::Assignment;
use commands::agree::{Change, Subject};
use commands::info::SiteInfo;
use commands::site::Site;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use stdx::Wall;

impl Shared {
    /// As of the last map.
    pub fn site(&self) -> Arc<Site> {
        Arc::clone(&self.routing().site)
    }

    /// Whether clients may not write, and keys neither expire nor are evicted.
    #[inline]
    pub(crate) fn is_standby(&self) -> bool {
        self.shortcuts.has(super::shortcuts::Reason::Standby)
    }

    /// Whether this is the node that follows the source and takes the scheduled backups.
    pub fn runs_site_tasks(&self) -> bool {
        // The oldest process, which neither a join nor a move of partitions changes.
        let map = self.map();
        let candidates = map.members.values().filter(|it| it.is_alive() && !it.is_witness());
        self.knows_sites()
            && candidates.min_by_key(|it| it.incarnation).is_some_and(|it| it.node == self.me())
    }

    /// Whether all members can be part of a standby.
    pub fn knows_sites(&self) -> bool {
        self.map().feature_level() >= cluster::FeatureLevel::V0_2
    }

    /// Other names of the cluster come out when the link is opened.
    pub(crate) fn is_own_address(&self, host: &str, port: u16) -> bool {
        let ip = if host == "localhost" {
            Some(std::net::IpAddr::from([127, 0, 0, 1]))
        } else {
            host.parse().ok()
        };
        self.map().members.values().any(|it| {
            it.resp.port() == port
                && ip.is_some_and(|ip| {
                    ip == it.resp.ip()
                        || ip.is_loopback() && it.node == self.me() && !it.resp.ip().is_loopback()
                })
        })
    }

    /// Proposes a change, which all living nodes have applied when it is answered. False if it changes nothing.
    pub fn change_site(&self, change: impl FnOnce(&mut Site), answer: ProposalAnswer) -> bool {
        let routing = self.routing();
        let mut site = Site::clone(&routing.site);
        change(&mut site);
        if site == *routing.site {
            return false;
        }
        let change = Change { subject: Subject::Site, replaces: false, entries: site.entries() };
        self.platform.propose(command_of(&change, routing.map.site.version), answer);
        true
    }

    /// How many databases clients select by number.
    pub fn databases(&self) -> u16 {
        self.dialect.databases()
    }

    /// Before a partition takes a new role. One that continues from an older or partial copy fits no position.
    pub(super) fn note_gaps(&self, state: &mut State, before: Option<&Assignment>, now: &Assignment) {
        if now.primary == Some(self.me())
            && (state.unpersisted.is_partial || before.is_some_and(|it| it.is_lost))
        {
            state.backlog = None;
            self.has_gaps.fetch_or(self.is_standby(), Relaxed);
        }
    }

    /// Sets whether this node of a standby has lost keys, so that a full sync is due. Returns whether it had.
    pub fn replace_gaps(&self, has_gaps: bool) -> bool {
        self.has_gaps.swap(has_gaps, Relaxed)
    }

    /// The standby has all that its source had at this time.
    pub fn note_followed(&self, at: Wall) {
        self.followed_up_to.store(at.0, Relaxed);
    }

    /// For INFO, metrics and the dashboard.
    pub fn site_info(&self) -> SiteInfo {
        let site = self.site();
        let at = self.followed_up_to.load(Relaxed);
        let lag_ms = (site.source.is_some() && at > 0).then(|| self.clock.wall().0.saturating_sub(at));
        let backup_overdue_seconds =
            site.backup_due.as_ref().map_or(0, |it| (self.clock.wall().0 / 1_000).saturating_sub(it.1));
        SiteInfo {
            site,
            backup_overdue_seconds,
            cluster_id: self.topology.cluster_id(),
            lag_ms,
            followers: self.follower_infos(),
            backlog_bytes: self.followers.bytes.load(Relaxed),
        }
    }
}
