//! What a cluster has agreed on about itself as a whole: whom it follows, and its scheduled backups.

use crate::agree::Entries;
use serde::{Deserialize, Serialize};

/// The one entry of its table in the cluster map, as JSON.
pub const ENTRY: &str = "site";

/// That state.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Site {
    /// The host and port that a standby follows.
    pub source: Option<(String, u16)>,
    /// Raised when a stored position stops being valid: when the cluster becomes a standby, or syncs in full.
    pub generation: u64,
    /// It has only a part of the source's data, and answers `LOADING`.
    pub is_syncing: bool,
    /// Its keys are the source's, and no longer its own.
    pub has_synced: bool,
    /// It is fetching the last changes, and commands wait.
    pub is_promoting: bool,
    /// Why the link is down.
    pub error: Option<String>,
    /// The id of a source that is a cluster.
    pub source_id: Option<String>,
    /// The addresses of its nodes.
    pub source_nodes: Vec<(String, u16)>,
    /// The users that came from the source, and go when it deletes them.
    pub source_users: Vec<Vec<u8>>,
    /// The values of the directive `replicaof` that have been obeyed. A restart must not undo a promotion.
    pub configured: Vec<String>,
    /// The schedule of backups, and when the next is due by it, in Unix seconds.
    pub backup_due: Option<(String, u64)>,
    /// When the last scheduled backup was complete; 0 if none was.
    pub backup_done_at: u64,
    /// Why the last one has failed.
    pub backup_error: Option<String>,
}

impl Site {
    /// As REPLICAOF.
    pub fn follow(&mut self, source: Option<(String, u16)>) {
        self.is_promoting = source.is_none() && self.source.is_some();
        if source.is_some() && source != self.source {
            self.generation += u64::from(self.source.is_none());
            (self.source, self.source_id, self.source_nodes) = (source, None, Vec::new());
            self.error = Some("not connected yet".to_owned());
        }
    }

    /// Whether changes of the source arrive.
    pub fn is_linked(&self) -> bool {
        self.source.is_some() && self.error.is_none() && !self.is_syncing
    }

    /// Ends a promotion.
    pub fn promote(&mut self) {
        self.has_synced = false;
        (self.source, self.error, self.is_syncing, self.is_promoting) = (None, None, false, false);
    }

    /// For the map.
    pub fn entries(&self) -> Entries {
        vec![(ENTRY.into(), serde_json::to_vec(self).ok())]
    }

    /// From the map.
    pub fn decode(bytes: &[u8]) -> Option<Site> {
        serde_json::from_slice(bytes).ok()
    }
}
