//! What a cluster has agreed on about itself as a whole: whom it follows, and its scheduled backups.
//!
//! Commands and the machines of the crate `site` change it only through the methods here, by compare-and-set in Raft.
//! `docs/internals/formats/raft-log.md` describes the stored form, and `docs/internals/design/0032-followers.md` the reasons.

mod lineage;
mod peers;
mod switch;

pub use self::lineage::{Branch, Lineage, Origin, Timeline};
pub use self::peers::{Greeting, NODES_MAX, Peer};
pub use self::switch::{Awaited, PROMOTION_REFUSED, Switch};
use crate::agree::Entries;
use serde::{Deserialize, Serialize};

/// The one entry of its table in the cluster map, as JSON.
pub const ENTRY: &str = "site";

/// [`Site::error`] while a full sync is under way.
pub const RECEIVING: &str = "a full sync is under way";

/// A host and a port.
pub type Address = (String, u16);

/// The agreed state of a cluster as a standby, as a source, and as a taker of backups.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Site {
    /// What a standby follows.
    pub source: Option<Address>,
    /// Raised when a stored position stops being valid: when the cluster becomes a standby, or syncs in full.
    pub generation: u64,
    /// It has only a part of the source's data, and answers `LOADING`.
    pub is_syncing: bool,
    /// Its keys are the source's, and no longer its own.
    pub has_synced: bool,
    /// It is being promoted, and commands wait. The promotion's last step has no source any more.
    pub is_promoting: bool,
    /// Why the link is down.
    pub error: Option<String>,
    /// The id of a source that is a cluster, in hexadecimal.
    pub source_id: Option<String>,
    /// The addresses of the source's nodes.
    pub source_nodes: Vec<Address>,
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
    /// The timeline of a standby's keys, if its source has named one.
    pub origin: Option<Origin>,
    /// The history of a standby's own map in which it had all keys of its position.
    pub whole_in: Option<u64>,
    /// What an operator has allowed the next full sync to replace.
    pub consent: Consent,
    /// Why a standby waits for an operator. `error` says what to do.
    pub stop: Option<Stop>,
    /// The complete snapshot that a standby is loading.
    pub snapshot: Option<Snapshot>,
    /// The node that is receiving a newer snapshot. It keeps the link, even if the node with `snapshot` returns.
    pub receiver: Option<u64>,
    /// A promotion was refused because keys are missing, which allows `FAILOVER FORCE`. With `is_promoting`: it is forced.
    pub has_refused_promotion: bool,
    /// How often the cluster has been promoted.
    pub term: u64,
    /// How often a full sync has replaced its keys with ones that do not descend from them.
    pub replacements: u64,
    /// Where its last promotion has left the timeline of its source.
    pub branch: Option<Branch>,
    /// Its standbys, and former sources that may not know of its promotion.
    pub peers: Vec<Peer>,
    /// The planned switch in progress.
    pub switch: Option<Switch>,
    /// How many planned switches have begun.
    pub switches: u64,
    /// Why the last planned switch was given up.
    pub switch_error: Option<String>,
    /// `FAILOVER` has made the cluster a standby, and its source is yet to be promoted.
    pub promotes_source: bool,
}

/// What a full sync may replace, beside keys that the source's descend from.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub enum Consent {
    /// Nothing else.
    #[default]
    None,
    /// `REPLICAOF` has named a new source: keys that have nothing to do with it.
    Unrelated,
    /// `RESYNC`: any keys, even if the source has lost them.
    Any,
}

/// Why a standby keeps its keys instead of following.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Stop {
    /// The source lacks writes that the standby has, or is another server.
    SourceLoss,
    /// The cluster's own standby was promoted in its place.
    Replaced,
    /// A command of the source has failed here.
    Diverged,
    /// The standby cannot hold the source's keys.
    Unfit,
    /// The agreed state cannot be decoded. Never stored.
    #[serde(skip_deserializing)]
    Unreadable,
}

/// How far a standby's keys have followed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Position {
    /// The id of the source's stream.
    pub replid: String,
    /// The bytes of a Redis, or the cut of a cluster.
    pub offset: u64,
    /// The database that the stream has selected there.
    pub db: usize,
}

/// A file with all keys of the source, on the disk of one node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Snapshot {
    /// The id of that node.
    pub node: u64,
    /// The name of the file.
    pub file: String,
    /// Whether it is a backup of a cluster, and not the RDB file of a Redis.
    pub is_backup: bool,
    /// Its number of keys; `None` until it has been read to its end.
    pub keys: Option<u64>,
    /// The standby's position once it is loaded.
    pub position: Position,
}

impl Stop {
    /// Its name in `INFO` and in the status.
    pub fn name(self) -> &'static str {
        match self {
            Stop::SourceLoss => "source-loss",
            Stop::Replaced => "replaced",
            Stop::Diverged => "diverged",
            Stop::Unfit => "unfit",
            Stop::Unreadable => "unreadable",
        }
    }
}

impl Site {
    /// `REPLICAOF HOST PORT`. A cluster that has standbys first finds out whether that is one: see [`Switch`].
    pub fn request_source(&mut self, source: Address) {
        if self.source.is_none() && self.standbys().next().is_some() {
            return self.begin_switch(Switch { target: Some(source), ..Switch::default() });
        }
        if self.stop == Some(Stop::Replaced) {
            self.consent = Consent::Any;
        }
        self.follow(source);
    }

    /// Makes the cluster a standby at once, or gives a standby another source.
    pub fn follow(&mut self, source: Address) {
        (self.is_promoting, self.has_refused_promotion) = (false, false);
        if self.source.is_none() || self.stop == Some(Stop::Unreadable) {
            self.generation += 1;
            (self.snapshot, self.stop) = (None, None);
        }
        if self.source.as_ref() != Some(&source) {
            (self.source, self.source_id, self.source_nodes) = (Some(source), None, Vec::new());
            (self.consent, self.promotes_source) = (self.consent.max(Consent::Unrelated), false);
            self.stop.take_if(|it| matches!(it, Stop::SourceLoss | Stop::Unfit));
            if self.stop.is_none() {
                self.error = Some("not connected yet".to_owned());
            }
        }
    }

    /// Sentinel's `REPLICAOF HOST PORT`. It is no operator's word, so a stop for a loss at the source stays.
    pub fn redirect(&mut self, source: Address) {
        let reason = (self.stop == Some(Stop::SourceLoss)).then(|| self.error.clone());
        self.follow(source);
        if let Some(reason) = reason {
            (self.stop, self.error) = (Some(Stop::SourceLoss), reason);
        }
    }

    /// `REPLICAOF NO ONE`.
    pub fn request_promotion(&mut self) {
        self.abort_switch("REPLICAOF NO ONE has ended it");
        self.stop.take_if(|it| *it == Stop::Unreadable);
        self.has_refused_promotion &= self.is_promoting || stdx::planted("take-a-retry-for-force");
        self.is_promoting |= self.source.is_some();
        self.promotes_source = false;
    }

    /// Ends the time as a standby. Commands go on waiting until `is_promoting` is cleared.
    pub fn promote(&mut self) {
        // A snapshot that was not loaded stays recorded, so that its file stays.
        self.snapshot.take_if(|_| !self.is_syncing);
        (self.source, self.error, self.stop, self.origin) = (None, None, None, None);
        (self.has_synced, self.is_syncing, self.has_refused_promotion) = (false, false, false);
        (self.consent, self.whole_in, self.term) = (Consent::None, None, self.term + 1);
    }

    /// The state under a map with this history. The very map that records a loss hides a standby's remaining keys.
    pub fn in_history(mut self, map_history: u64) -> Site {
        self.is_syncing |= self.whole_in.is_some_and(|it| it != map_history);
        self
    }

    /// The nodes that an unfinished load wants the link to run on, the first choice first.
    pub fn loaders(&self) -> [Option<u64>; 2] {
        let Some(snapshot) = &self.snapshot else { return [None; 2] };
        // A promotion needs the complete file, and does not wait for a newer one.
        [self.receiver.filter(|_| !self.is_promoting), Some(snapshot.node)]
    }

    /// Whether changes of the source arrive.
    pub fn is_linked(&self) -> bool {
        self.source.is_some() && self.error.is_none() && !self.is_syncing
    }

    /// Whether a full sync is under way or due.
    pub fn is_in_full_sync(&self) -> bool {
        self.is_syncing && self.stop.is_none() || self.error.as_deref() == Some(RECEIVING)
    }

    /// Whether the cluster's keys may no longer change, except by its link.
    pub fn has_stopped_writes(&self) -> bool {
        self.source.is_some() || self.switch.as_ref().is_some_and(|it| it.last_cut.is_some())
    }

    /// The id of the cluster that this one follows.
    pub fn followed_cluster(&self) -> Option<u64> {
        u64::from_str_radix(self.source.as_ref().and(self.source_id.as_ref())?, 16).ok()
    }

    /// For the map.
    pub fn entries(&self) -> Entries {
        vec![(ENTRY.into(), serde_json::to_vec(self).ok())]
    }

    /// From the map. What cannot be decoded may have been a standby's state, so it yields one that refuses writes.
    pub fn decode(bytes: &[u8]) -> Site {
        serde_json::from_slice(bytes).unwrap_or_else(|error: serde_json::Error| Site {
            source: Some(("unknown".to_owned(), 0)),
            stop: Some(Stop::Unreadable),
            error: Some(format!(
                "the cluster cannot tell whether it is a standby, because that part of its map is unreadable at \
                 column {}. Run REPLICAOF NO ONE to take writes, or REPLICAOF HOST PORT to follow a source",
                error.column()
            )),
            ..Site::default()
        })
    }
}

#[cfg(test)]
mod tests;
