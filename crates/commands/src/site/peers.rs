//! What two clusters tell each other, and what each concludes.
//!
//! A request and its reply have the same form, and both sides apply [`Site::meet`]. So it does not matter which of them
//! reaches the other. A greeting states facts instead of giving orders, so it can be repeated until it has had its effect.

use super::{Address, Consent, Lineage, Site, Stop};
use crate::server::standby::parse_source;
use serde::{Deserialize, Serialize};
use stdx::planted;

/// The most addresses of one cluster that another keeps.
pub const NODES_MAX: usize = 16;
/// The most peers that a cluster keeps. The one that it has not seen for longest makes way.
const PEERS_MAX: usize = 32;
/// The time at which a peer was seen is renewed once a day, so that greetings do not fill the Raft log.
const SEEN_STEP_SECONDS: u64 = 24 * 60 * 60;

/// Another cluster that this one looks out for.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Peer {
    /// Its id.
    pub cluster: u64,
    /// The addresses of its nodes.
    pub nodes: Vec<Address>,
    /// Whether it is a standby of this cluster. Otherwise it is a former source.
    pub is_standby: bool,
    /// About when it was last heard of, in Unix seconds.
    pub seen_at: u64,
}

/// The argument of `REPLCONF SITE`, and its reply, as JSON.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Greeting {
    /// The lineage of the sender's keys.
    pub lineage: Lineage,
    /// The addresses of its nodes.
    pub nodes: Vec<Address>,
    /// Whether it refuses writes.
    pub is_standby: bool,
    /// The id of the cluster that it follows.
    pub follows: Option<u64>,
    /// `FAILOVER` has made it a standby, and it asks its source to be promoted.
    pub asks_promotion: bool,
    /// The ids of its standbys.
    pub standbys: Vec<u64>,
}

impl Greeting {
    /// As it is sent.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("it is plain data")
    }

    /// `None` unless it is well formed, with addresses that `REPLICAOF` would take.
    pub fn decode(bytes: &[u8]) -> Option<Greeting> {
        let greeting: Greeting = serde_json::from_slice(bytes).ok()?;
        let is_valid =
            |(host, port): &Address| parse_source(host.as_bytes(), port.to_string().as_bytes()).is_ok();
        ((1..=NODES_MAX).contains(&greeting.nodes.len()) && greeting.nodes.iter().all(is_valid))
            .then_some(greeting)
    }
}

impl Site {
    /// The clusters that follow this one, connected or not.
    pub fn standbys(&self) -> impl Iterator<Item = &Peer> {
        self.peers.iter().filter(|it| it.is_standby)
    }

    /// What the cluster with this lineage and these nodes says.
    pub fn greeting(&self, lineage: Lineage, nodes: Vec<Address>) -> Greeting {
        Greeting {
            lineage,
            nodes,
            is_standby: self.source.is_some(),
            follows: self.followed_cluster(),
            asks_promotion: self.promotes_source,
            standbys: self.standbys().map(|it| it.cluster).collect(),
        }
    }

    /// Draws the conclusions from another cluster's greeting.
    pub fn meet(&mut self, own: &Lineage, other: &Greeting, unix_seconds: u64) {
        let cluster = other.lineage.timeline.cluster;
        if cluster == own.timeline.cluster {
            return;
        }
        let both_write = self.source.is_none() && !other.is_standby;
        if both_write && other.lineage.has_replaced(own) && !planted("write-beside-the-promoted-standby") {
            self.give_way_to(other);
        }
        let is_copy = self.origin.is_some_and(|it| it.timeline == other.lineage.timeline);
        if other.asks_promotion && other.follows == Some(own.timeline.cluster) && is_copy && !self.is_syncing
        {
            self.is_promoting |= self.stop.is_none();
        }
        let is_standby = other.follows == Some(own.timeline.cluster);
        if is_standby || both_write && own.has_replaced(&other.lineage) {
            self.note_peer(Peer { cluster, nodes: other.nodes.clone(), is_standby, seen_at: unix_seconds });
        } else {
            self.peers.retain(|it| it.cluster != cluster);
        }
    }

    /// Adds a peer, or brings it up to date.
    pub fn note_peer(&mut self, peer: Peer) {
        let is_known = |it: &Peer| {
            it.seen_at.abs_diff(peer.seen_at) < SEEN_STEP_SECONDS
                && *it == Peer { seen_at: it.seen_at, ..peer.clone() }
        };
        if !self.peers.iter().any(is_known) {
            self.peers.retain(|it| it.cluster != peer.cluster);
            self.peers.push(peer);
            self.peers.drain(..self.peers.len().saturating_sub(PEERS_MAX));
        }
    }

    /// Refuses writes from now on, and keeps the keys: some may exist nowhere else.
    fn give_way_to(&mut self, other: &Greeting) {
        let Some(address @ (host, port)) = other.nodes.first() else { return };
        let lacking = if other.lineage.has_all_followed_keys() {
            "this cluster's last writes"
        } else {
            "any number of this cluster's keys: it was not known to be complete then, or has lost keys since. \
             Compare the sites, and take a backup here"
        };
        let text = format!(
            "this cluster's standby at {host}:{port} was promoted in its place, and may lack {lacking}. To discard \
             what it lacks and follow that site, run RESYNC; a cluster without keys follows by itself. To take writes \
             beside it, run REPLICAOF NO ONE"
        );
        self.abort_switch(&text);
        self.follow(address.clone());
        (self.consent, self.stop, self.error) = (Consent::None, Some(Stop::Replaced), Some(text));
    }
}
