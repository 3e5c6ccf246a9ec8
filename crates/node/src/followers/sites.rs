//! The cluster as a standby and as a source of standbys, for the machines of the crate `site` and for reports.

use super::Followers;
use crate::base::proposal::{ProposalAnswer, ProposalOutcome, command_of};
use crate::partition::State;
use crate::shared::local_node::LocalNode;
use crate::shared::shortcuts::Reason;
use cluster::{Assignment, ClusterMap, FeatureLevel, Member};
use commands::agree::{Change, Subject};
use commands::info::SiteInfo;
use commands::site::{Address, Greeting, Lineage, NODES_MAX, Site, Stop};
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};
use stdx::Wall;

/// Within this share of its limit, a node of a standby takes no more replicas, and frees those that it has given up.
pub(crate) const STANDBY_RESERVE_SHARE: u64 = 16;

fn data_nodes(map: &ClusterMap) -> impl Iterator<Item = &Member> {
    map.members.values().filter(|it| !it.is_witness())
}

/// What this node knows of its site beside the agreed state.
pub(crate) struct Sites {
    node: Arc<LocalNode>,
    followers: Arc<Followers>,
    /// This node of a standby has lost keys, so that a full sync is due.
    needs_full_sync: AtomicBool,
    /// For each worker, the number of the last planned switch for which its writes have ended.
    stopped_for: Box<[AtomicU64]>,
}

impl Sites {
    pub(crate) fn new(followers: &Arc<Followers>) -> Sites {
        Sites {
            node: Arc::clone(&followers.node),
            followers: Arc::clone(followers),
            needs_full_sync: false.into(),
            stopped_for: (0..followers.node.config.workers).map(|_| AtomicU64::new(0)).collect(),
        }
    }

    pub(crate) fn note_stopped(&self, worker: usize, switch: u64) {
        self.stopped_for[worker].store(switch, Release);
    }

    /// The agreed state of the site, as of the last map.
    pub(crate) fn site(&self) -> Arc<Site> {
        Arc::clone(&self.node.routing().site)
    }

    /// The lineage of the cluster's keys; `None` until all members know of lineages.
    pub(crate) fn lineage(&self) -> Option<Lineage> {
        self.node.routing().lineage
    }

    /// Applies the site of a map that no worker routes by yet. Returns whether the cluster has become a standby, or
    /// ceased to be one.
    pub(crate) fn follow_map(&self, map: &ClusterMap) -> bool {
        let site = crate::base::proposal::site_of(map);
        if site.is_syncing {
            // Its own followers must not see it half loaded.
            self.followers.drop_backlogs();
        }
        if site.stop == Some(Stop::Unreadable) && self.site().stop != site.stop {
            tracing::error!("{}", site.error.as_deref().unwrap_or_default());
        }
        if self.node.topology.routing_version() == 0 && !stdx::planted("write-before-asking-the-standby") {
            self.node
                .shortcuts
                .set(Reason::MayBeReplaced, site.source.is_none() && site.standbys().next().is_some());
        }
        // After a planned switch, the source is the former standby.
        if let Some(source) = site.followed_cluster()
            && site.is_linked()
            && !site.is_promoting
            && !self.site().is_linked()
        {
            self.followers.forget(source);
        }
        // The former source resumes behind this cut, so no write may fall into it.
        if let Some(cut) = site.branch.and_then(|it| it.first_cut) {
            self.followers.cuts.observe(cut + 1);
        }
        self.node
            .shortcuts
            .set(Reason::StandbyBusy, site.is_syncing || site.is_promoting || site.switch.is_some());
        let is_standby = site.source.is_some();
        let has_new_role = self.node.shortcuts.set(Reason::Standby, is_standby) != is_standby;
        if has_new_role {
            self.followers.cuts.followed_up_to.store(0, Relaxed);
        }
        has_new_role
    }

    /// Whether writes wait, because a standby may have been promoted while this node was down.
    #[inline]
    pub(crate) fn may_be_replaced(&self) -> bool {
        self.node.shortcuts.has(Reason::MayBeReplaced)
    }

    /// Lets writes go on after a start: the standbys have answered, or have had their time.
    pub(crate) fn note_standbys_asked(&self) {
        self.node.shortcuts.set(Reason::MayBeReplaced, false);
        self.node.changed();
    }

    /// Whether this is the node that follows the source and takes the scheduled backups.
    pub(crate) fn runs_site_tasks(&self) -> bool {
        // A node that can end a load, or else the oldest process, which neither a join nor a move changes.
        let routing = self.node.routing();
        let loaders = if routing.lineage.is_some() { routing.site.loaders() } else { [None; 2] };
        let candidates = data_nodes(&routing.map).filter(|it| it.is_alive());
        self.knows_sites()
            && candidates
                .min_by_key(|it| (loaders.map(|loader| loader != Some(it.node.0)), it.incarnation))
                .is_some_and(|it| it.node == self.node.me())
    }

    /// Whether all members can be part of a standby.
    pub(crate) fn knows_sites(&self) -> bool {
        self.node.map().feature_level() >= FeatureLevel::V0_2
    }

    /// Whether this is the address of a member. Other names of the cluster come out when the link is opened.
    pub(crate) fn is_own_address(&self, host: &str, port: u16) -> bool {
        let ip = if host == "localhost" {
            Some(std::net::IpAddr::from([127, 0, 0, 1]))
        } else {
            host.parse().ok()
        };
        self.node.map().members.values().any(|it| {
            it.resp.port() == port
                && ip.is_some_and(|ip| {
                    ip == it.resp.ip()
                        || ip.is_loopback() && it.node == self.node.me() && !it.resp.ip().is_loopback()
                })
        })
    }

    /// Where another site reaches the nodes with data, in an order that is the same on all nodes.
    pub(crate) fn site_addresses(&self, uses_tls: bool) -> Vec<(stdx::NodeId, Address)> {
        let map = self.node.map();
        let address = |it: &Member| {
            let host = map.hostname_of(it.node).map_or_else(|| it.resp.ip().to_string(), str::to_owned);
            let tls_port = map.config_of(it.node).and_then(|it| it.tls_port).filter(|_| uses_tls);
            (it.node, (host, tls_port.unwrap_or(it.resp.port())))
        };
        data_nodes(&map).map(address).collect()
    }

    /// What this cluster tells another; `None` if this node's map may be out of date, or below feature level 9.
    pub(crate) fn greeting(&self) -> Option<Greeting> {
        let routing = self.node.routing();
        let lineage = routing.lineage.filter(|_| self.node.may_serve(self.node.clock.mono()))?;
        let nodes = self.site_addresses(self.node.limits().replicates_over_tls).into_iter().map(|it| it.1);
        Some(routing.site.greeting(lineage, nodes.take(NODES_MAX).collect()))
    }

    /// Answers a greeting with the present state, and proposes what follows from it. The sender repeats it until it
    /// sees the effect, so nothing waits for the proposal.
    pub(crate) fn meet(&self, other: &Greeting) -> Result<Greeting, &'static str> {
        let own = match self.greeting() {
            Some(own) => own,
            None if self.knows_sites() && self.lineage().is_none() => {
                return Err(crate::base::errors::TOO_NEW);
            }
            None => return Err("CLUSTERDOWN this node is not in touch with its cluster"),
        };
        self.change_site(
            |site| site.meet(&own.lineage, other, self.node.clock.wall().0 / 1_000),
            Box::new(drop),
        );
        Ok(own)
    }

    /// Proposes a change, which all living nodes have applied when it is answered. False if it changes nothing.
    pub(crate) fn change_site(&self, change: impl FnOnce(&mut Site), answer: ProposalAnswer) -> bool {
        let routing = self.node.routing();
        let mut site = Site::clone(&routing.site);
        change(&mut site);
        if site == *routing.site {
            return false;
        }
        if routing.site.stop == Some(Stop::Unreadable) {
            answer(ProposalOutcome::Failed("only an operator may replace an unreadable state".to_owned()));
            return true;
        }
        let change = Change { subject: Subject::Site, replaces: false, entries: site.entries() };
        self.node.platform.propose(command_of(&change, routing.map.site.version), answer);
        true
    }

    /// The last cut that a write through this node may be in, once all have ended for the switch with this number.
    pub(crate) fn cut_of_last_write(&self, switch: u64) -> Option<u64> {
        self.stopped_for.iter().all(|it| it.load(Acquire) == switch).then(|| self.followers.cuts.present())
    }

    /// Whether this node is part of a standby, and needs its memory for the link rather than for spare copies.
    pub(crate) fn is_full_standby(&self) -> bool {
        let limit = self.followers.usage.limit();
        self.node.is_standby()
            && limit > 0
            && self.followers.usage.needed_bytes() > limit - limit / STANDBY_RESERVE_SHARE
    }

    /// Before a partition takes a new role. One that continues from an older or partial copy fits no position.
    pub(crate) fn note_lost_keys(&self, state: &mut State, before: Option<&Assignment>, now: &Assignment) {
        if now.primary == Some(self.node.me())
            && (state.unpersisted.is_partial || before.is_some_and(|it| it.is_lost))
        {
            state.backlog = None;
            self.needs_full_sync.fetch_or(self.node.is_standby(), Relaxed);
        }
    }

    /// Sets whether this node of a standby has lost keys, so that a full sync is due. Returns whether it had.
    pub(crate) fn swap_needs_full_sync(&self, needs: bool) -> bool {
        self.needs_full_sync.swap(needs, Relaxed)
    }

    /// The standby has all that its source had at this time.
    pub(crate) fn note_followed(&self, at: Wall) {
        self.followers.cuts.followed_up_to.store(at.0, Relaxed);
    }

    /// For INFO, metrics and the dashboard.
    pub(crate) fn info(&self) -> SiteInfo {
        let site = self.site();
        let at = self.followers.cuts.followed_up_to.load(Relaxed);
        let lag_ms = (site.source.is_some() && at > 0).then(|| self.node.clock.wall().0.saturating_sub(at));
        let backup_overdue_seconds =
            site.backup_due.as_ref().map_or(0, |it| (self.node.clock.wall().0 / 1_000).saturating_sub(it.1));
        SiteInfo {
            site,
            backup_overdue_seconds,
            cluster_id: self.node.topology.cluster_id(),
            lag_ms,
            followers: self.followers.infos(),
            backlog_bytes: self.followers.usage.backlog_bytes.load(Relaxed),
        }
    }
}
