//! The state of a planned switch, at the cluster that gives up its writes.
//!
//! ```text
//! writes wait -> each node reports the cut of its last write -> the standby confirms the highest -> the roles change
//! ```
//! Until the last step the switch can be given up, and the writes that have waited go on.

use super::{Address, Consent, Lineage, Origin, Site};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Begins the error of a promotion that would give up keys.
pub const PROMOTION_REFUSED: &str = "this standby may lack some of its keys, so it was not promoted. \
    FAILOVER FORCE promotes it with those that it has";

/// A planned switch in progress.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Switch {
    /// The address that the operator has named; `None` for any standby.
    pub target: Option<Address>,
    /// The id of the standby there, once that is known.
    pub standby: Option<u64>,
    /// It was begun by `FAILOVER`, which also promotes the standby.
    pub is_failover: bool,
    /// The `TIMEOUT` of `FAILOVER`.
    pub timeout_ms: Option<u64>,
    /// The roles change at the timeout, even if the standby lacks writes.
    pub is_forced: bool,
    /// The nodes whose writes have ended, each with the last cut that these may be in.
    pub stopped: BTreeMap<u64, u64>,
    /// The cut that has the last write of the whole cluster, once all living nodes have reported.
    pub last_cut: Option<u64>,
    /// The standbys that have stored that cut.
    pub confirmed: BTreeSet<u64>,
}

/// What the reply to a command waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Awaited {
    /// The end of a promotion.
    Promotion,
    /// The end of the switch with this number.
    Switch(u64),
    /// That the target of the switch with this number is known to be a standby.
    Target(u64),
}

impl Site {
    /// Makes writes wait.
    pub fn begin_switch(&mut self, mut switch: Switch) {
        let named = self.standbys().find(|it| switch.target.as_ref().is_some_and(|at| it.nodes.contains(at)));
        switch.standby = named.map(|it| it.cluster);
        (self.switch, self.switches, self.switch_error) = (Some(switch), self.switches + 1, None);
    }

    /// Lets writes go on, if there is a switch.
    pub fn abort_switch(&mut self, reason: &str) {
        if self.switch.take().is_some() {
            self.switch_error = Some(reason.to_owned());
        }
    }

    /// Makes the cluster, whose lineage is `own`, a standby of its standby.
    pub fn complete_switch(&mut self, own: &Lineage, standby: u64, target: Address) {
        let nodes =
            self.standbys().find(|it| it.cluster == standby).map(|it| it.nodes.clone()).unwrap_or_default();
        let Some(switch) = self.switch.take() else { return };
        self.follow(target);
        // A forced switch gives up the writes that the standby lacks, so any of its cuts will do.
        let cut = switch.last_cut.filter(|_| switch.confirmed.contains(&standby)).unwrap_or(0);
        (self.origin, self.consent) = (Some(Origin { cut, ..own.origin() }), Consent::None);
        (self.source_id, self.source_nodes) = (Some(format!("{standby:016x}")), nodes);
        self.promotes_source = switch.is_failover;
    }

    /// The outcome for a command that waits; `None` if there is none yet.
    pub fn outcome_of(&self, awaited: Awaited) -> Option<Result<(), &str>> {
        let number = match awaited {
            Awaited::Promotion if self.is_promoting => return None,
            Awaited::Promotion if self.source.is_none() => return Some(Ok(())),
            Awaited::Promotion if self.has_refused_promotion => {
                // An error of the link may have replaced the text with the details.
                let detailed = self.error.as_deref().filter(|it| it.starts_with(PROMOTION_REFUSED));
                return Some(Err(detailed.unwrap_or(PROMOTION_REFUSED)));
            }
            Awaited::Promotion => return Some(Err("another REPLICAOF has ended the promotion")),
            Awaited::Switch(number) | Awaited::Target(number) => number,
        };
        match &self.switch {
            _ if self.switches != number => Some(Err("another switch has begun since")),
            Some(switch) => {
                let is_known = switch.standby.is_some() || switch.target.is_none();
                (awaited == Awaited::Target(number) && is_known).then_some(Ok(()))
            }
            None => Some(self.switch_error.as_deref().map_or(Ok(()), Err)),
        }
    }

    /// `master_failover_state` of `INFO`.
    pub fn failover_state(&self) -> &'static str {
        match (&self.switch, self.promotes_source) {
            (Some(_), _) => "waiting-for-sync",
            (None, true) => "failover-in-progress",
            (None, false) => "no-failover",
        }
    }
}
