//! The serving rule, which every path of a command follows:
//!
//! 1. Under the partition's lock: this node is the primary, in the primary epoch that the command was routed
//!    under; no hand-over is in progress; the command's keys are neither locked nor reserved.
//! 2. Before it runs: the lease holds (`Shared::may_serve`).
//! 3. After it has run: read the clock, and check the lease against that (`LocalNode::may_still_serve`). So a
//!    process that was paused midway never answers with a value that has since been overwritten elsewhere.
//!
//! Fast paths take only the case in which nothing needs a closer look, [`State::serves`]. They leave all
//! other cases to the general path, which tells them apart.

use crate::partition::{AccessState, Blocker, Role, State};
use stdx::Epoch;

/// Why a command was not run. Nothing has happened; it may be tried again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Refusal {
    /// This node is not the primary under that primary epoch; the routes are out of date.
    Stale,
    /// The map of this node is older than the one the command was routed by.
    Behind,
    /// No lease, a hand-over is in progress, or read leases must run out first; retry soon.
    NotNow,
    /// One of its keys is locked, or reserved for a woken client. This worker is woken when that ends.
    Locked(Blocker),
    /// It has to run as a transaction.
    NeedsTransaction,
}

impl State {
    /// Whether this node is the primary in `primary_epoch`.
    #[inline(always)]
    pub(crate) fn check_primary(&self, primary_epoch: Epoch) -> Result<(), Refusal> {
        match self.role {
            Role::Primary(_) if self.primary_epoch == primary_epoch => Ok(()),
            _ if self.primary_epoch < primary_epoch => Err(Refusal::Behind),
            _ => Err(Refusal::Stale),
        }
    }

    /// Whether it may run a command routed under `primary_epoch`, not checking the lease.
    #[inline]
    pub(crate) fn serves(&self, primary_epoch: Epoch) -> bool {
        self.check_primary(primary_epoch).is_ok() && self.access_state == AccessState::Open
    }

    /// Like [`State::serves`], and with nothing uncommitted that a read would have to wait for.
    #[inline(always)]
    pub(crate) fn is_open_to_reads(&self, primary_epoch: Option<Epoch>) -> bool {
        primary_epoch.is_some_and(|primary_epoch| self.serves(primary_epoch)) && self.is_settled()
    }
}

/// Whether a primary may start a command now.
#[inline]
pub(crate) fn check_available(is_handing_over: bool, has_lease: bool) -> Result<(), Refusal> {
    if has_lease && !is_handing_over { Ok(()) } else { Err(Refusal::NotNow) }
}
