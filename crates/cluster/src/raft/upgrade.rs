//! Raising the feature level without ever showing a member an entry that its release cannot read.
//!
//! The entry that raises the level is itself unreadable to an older release, so checking it when it is
//! applied is too late. There are two ways for an older release to be a member when the entry is written:
//!
//! - A member is restarted with it after reporting the new level. So each member first records the level in
//!   its own log ([`RaftHandle::require_feature_level`]), which older releases then refuse.
//! - A node joins with it. So the leader never admits a node and raises the level at the same time, and
//!   before either it waits for the outcome of proposals that are still in doubt.

use super::{ProposeError, RaftHandle};
use crate::{Applied, FeatureLevel, MapCommand, Member, Refusal};
use std::io;
use stdx::NodeId;

impl RaftHandle {
    /// Records on this node's disk that only a release that supports `level` may open its log from now on.
    /// Fails if this build does not support `level`, or the disk fails.
    pub async fn require_feature_level(&self, level: FeatureLevel) -> io::Result<()> {
        if level > FeatureLevel::LATEST {
            let reason = format!("feature level {level} is not supported by this release");
            return Err(io::Error::new(io::ErrorKind::Unsupported, reason));
        }
        self.now_running().journal.require(level).await
    }

    /// Raises the level, at the leader. `members` have all done [`RaftHandle::require_feature_level`]; if the
    /// members are others by now, the answer is [`Refusal::StaleMap`] and the entry is not written.
    pub async fn raise_feature_level(
        &self,
        level: FeatureLevel,
        members: Vec<(NodeId, u64)>,
    ) -> Result<Applied, ProposeError> {
        let _changing = self.membership.write().await;
        let term = self.term();
        let flushed = self.flush_proposals().await?;
        if self.term() != term || self.map().incarnations() != members {
            return Ok(Applied { refused: Some(Refusal::StaleMap), ..flushed });
        }
        self.propose(MapCommand::RaiseFeatureLevel { level, members }).await
    }

    /// As [`RaftHandle::admit`], for a node whose release supports levels up to `supported`. `None` if the
    /// cluster is at a higher one: the node is not admitted.
    pub async fn admit_supporting(
        &self,
        member: Member,
        supported: FeatureLevel,
    ) -> Result<Option<Applied>, ProposeError> {
        let _admitting = self.membership.read().await;
        if supported < self.now_running().journal.required() {
            self.flush_proposals().await?;
        }
        if supported < self.map().feature_level() {
            return Ok(None);
        }
        self.register(member).await.map(Some)
    }

    /// Commits a command that changes nothing. Afterwards the map shows everything that was proposed before.
    async fn flush_proposals(&self) -> Result<Applied, ProposeError> {
        self.propose(MapCommand::Changes(Vec::new())).await
    }
}
