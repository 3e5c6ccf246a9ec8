//! All that the doctor's checks look at, as plain data.

use super::report::{NodeReport, own_report};
use crate::core::Core;
use crate::rpc::{Answer, Request};
use crate::settings::{self, DifferingSettings};
use crate::status::{self, SetAside};
use cluster::balance::Capacity;
use cluster::{ClusterMap, FeatureLevel, Member};
use commands::info::SiteInfo;
use config::Directive;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use stdx::NodeId;
use stdx::stores::Stores;
use tokio::task::JoinSet;

/// Longest wait for another node's report.
const PATIENCE: Duration = Duration::from_secs(2);
/// A finding names so many nodes, and counts the rest.
const NAMED_MAX: usize = 5;

/// The cluster as the node that is asked sees it.
#[derive(Clone, Default)]
pub(super) struct Facts {
    /// In Unix milliseconds.
    pub(super) now: u64,
    pub(super) has_quorum: bool,
    pub(super) is_upgrading: bool,
    pub(super) nodes: Vec<Node>,
    pub(super) replication_factor: u8,
    /// For each partition, the places in `nodes` of its live copies in sync.
    pub(super) copies: Vec<Vec<usize>>,
    pub(super) under_replicated: usize,
    pub(super) unavailable: usize,
    pub(super) capacity: Option<Capacity>,
    pub(super) stores: Arc<Stores>,
    pub(super) site: SiteInfo,
    pub(super) set_aside: Vec<SetAside>,
    pub(super) differing_settings: DifferingSettings,
}

/// One member.
#[derive(Clone, Default)]
pub(super) struct Node {
    pub(super) name: String,
    pub(super) gossip_address: String,
    pub(super) zone: Option<String>,
    pub(super) is_alive: bool,
    pub(super) is_witness: bool,
    pub(super) is_voter: bool,
    /// Those that are not at their defaults.
    pub(super) directives: BTreeMap<String, String>,
    /// `None` if it was not asked, or has not answered.
    pub(super) report: Option<NodeReport>,
    /// Its clock is at least the first and at most the second of these milliseconds ahead of this node's.
    pub(super) clock_ahead_ms: (i64, i64),
}

/// What fails together: a zone, or else a machine.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Domain<'a> {
    Zone(&'a str),
    Machine(u64),
}

impl std::fmt::Display for Domain<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Domain::Zone(zone) => write!(f, "in the zone {zone}"),
            Domain::Machine(_) => f.write_str("on one machine"),
        }
    }
}

impl Node {
    pub(super) fn directive(&self, name: &str) -> &str {
        let default = || Directive::find(name).expect("checks name directives of the table").default;
        self.directives.get(name).map_or_else(|| default(), String::as_str)
    }

    pub(super) fn keeps_data_on_disk(&self) -> bool {
        self.directive("appendonly") == "yes" || !self.directive("save").is_empty()
    }

    pub(super) fn domain(&self) -> Option<Domain<'_>> {
        let machine = || Some(self.report.as_ref()?.machine).filter(|id| *id != 0).map(Domain::Machine);
        self.zone.as_deref().map(Domain::Zone).or_else(machine)
    }
}

impl Facts {
    pub(super) async fn gather(core: &Arc<Core>) -> Facts {
        let map = core.raft.map();
        let mut reports = reports(core, &map).await;
        let (status, voters) = (status::status(core), core.raft.status().voters);
        let node_of = |member: &Member| {
            let (report, clock_ahead_ms) = reports.remove(&member.node).unzip();
            Node {
                name: member.name.clone(),
                gossip_address: member.gossip.to_string(),
                zone: member.zone.clone(),
                is_alive: member.is_alive(),
                is_witness: member.is_witness(),
                is_voter: voters.contains(&member.node),
                directives: map.config_of(member.node).map(|it| it.directives.clone()).unwrap_or_default(),
                report,
                clock_ahead_ms: clock_ahead_ms.unwrap_or_default(),
            }
        };
        let live = map.members.keys().zip(0..).filter(|(node, _)| map.is_alive(**node));
        let places: BTreeMap<&NodeId, usize> = live.collect();
        let places_of = |nodes: &[NodeId]| nodes.iter().filter_map(|it| places.get(it).copied()).collect();
        Facts {
            now: core.clock.wall().0,
            has_quorum: status.quorum,
            is_upgrading: map.is_bootstrapped() && map.feature_level() < FeatureLevel::LATEST,
            nodes: map.members.values().map(node_of).collect(),
            replication_factor: map.replication_factor,
            copies: map.assignments.iter().map(|it| places_of(&it.in_sync)).collect(),
            under_replicated: status.under_replicated,
            unavailable: map.unavailable().count(),
            capacity: crate::balance::capacity(core),
            stores: Arc::clone(map.stores()),
            site: core.plane.site_info(),
            set_aside: status.set_aside,
            differing_settings: settings::differing(&map),
        }
    }

    /// The live members that hold data.
    pub(super) fn data_nodes(&self) -> impl Iterator<Item = &Node> + Clone {
        self.nodes.iter().filter(|node| node.is_alive && !node.is_witness)
    }

    /// The members that have answered.
    pub(super) fn reports(&self) -> impl Iterator<Item = (&Node, &NodeReport)> + Clone {
        self.nodes.iter().filter_map(|node| Some((node, node.report.as_ref()?)))
    }

    /// The names of the members that have answered and meet a condition; `None` if there are none.
    pub(super) fn names(&self, is_it: impl Fn(&Node, &NodeReport) -> bool) -> Option<String> {
        list(self.reports().filter(|(node, report)| is_it(node, report)).map(|(node, _)| &node.name[..]))
    }

    /// The flags with which a new member joins.
    pub(super) fn join_flags(&self) -> String {
        let address = self.data_nodes().next().map_or("HOST:7946", |node| &node.gossip_address);
        format!("--config FILE --node-id NAME --join {address}")
    }
}

/// Names for a sentence; `None` if there are none.
pub(super) fn list<'a>(names: impl Iterator<Item = &'a str>) -> Option<String> {
    let mut names: Vec<&str> = names.collect();
    names.sort_unstable();
    let more = names.len().checked_sub(NAMED_MAX).filter(|more| *more > 1).map(|more| format!("{more} more"));
    if let Some(more) = &more {
        names.splice(NAMED_MAX.., [&more[..]]);
    }
    Some(match names.split_last()? {
        (last, []) => (*last).to_owned(),
        (last, others) => format!("{} and {last}", others.join(", ")),
    })
}

/// The reports of this node and of the live members that answer, each with the bounds of its clock's lead.
async fn reports(core: &Arc<Core>, map: &ClusterMap) -> BTreeMap<NodeId, (NodeReport, (i64, i64))> {
    let (sent, mut asked) = (core.clock.wall(), JoinSet::new());
    for member in map.members.values().filter(|member| member.is_alive() && member.node != core.me.node) {
        let answer = core.peers.ask(core.target_of(member.node, member.http), &Request::Report, PATIENCE);
        let (node, clock) = (member.node, core.clock.clone());
        asked.spawn(async move {
            // One that does not answer is a finding.
            let Ok(Answer::Report(report)) = answer.await else { return None };
            let lead_over = |time: stdx::Wall| report.now.cast_signed() - time.0.cast_signed();
            let bounds = (lead_over(clock.wall()), lead_over(sent));
            Some((node, (*report, bounds)))
        });
    }
    let own = (core.me.node, (own_report(core).await, (0, 0)));
    asked.join_all().await.into_iter().flatten().chain([own]).collect()
}
