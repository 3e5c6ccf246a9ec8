//! The handshake with a source, up to the point where it sends data.

use super::applier::Position;
use crate::import::address::Address;
use crate::import::link::Link;
use crate::import::primary::{self, Resync};
use crate::import::replay::Replay;
use anyhow::{Result, ensure};
use std::time::Duration;

/// A cluster speaks ten times a second. After so long, another of its nodes is tried.
pub(super) const CLUSTER_SILENCE_MAX: Duration = Duration::from_secs(3);
/// Older ones send TTLs relative to a time that a standby does not know.
const REDIS_VERSION_MIN: u32 = 7;

pub(super) struct Source {
    pub(super) link: Link,
    /// That of a HyperCache.
    pub(super) cluster_id: Option<String>,
    pub(super) is_replica: bool,
    pub(super) replay: Replay,
}

fn field<'t>(info: &'t str, name: &str) -> Option<&'t str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

impl Source {
    pub(super) fn connect(address: &Address) -> Result<Source> {
        let mut link = Link::connect_within(address, CLUSTER_SILENCE_MAX)?;
        let info = link.ask_text(&["INFO"])?;
        let cluster_id = field(&info, "hypercache_cluster_id").map(str::to_owned);
        let version = field(&info, "redis_version").and_then(|it| it.split('.').next()?.parse().ok());
        ensure!(
            version >= Some(REDIS_VERSION_MIN),
            "{address} is older than Redis {REDIS_VERSION_MIN}: use `hypercache import`"
        );
        ensure!(
            cluster_id.is_some() || field(&info, "cluster_enabled") != Some("1"),
            "{address} is one shard of a Redis Cluster: use `hypercache import --cluster`"
        );
        let mut replay = Replay::default();
        replay.note_modules(&info);
        Ok(Source { link, replay, cluster_id, is_replica: field(&info, "role") != Some("master") })
    }

    /// Asks for what follows a position.
    pub(super) fn psync(&mut self, own_cluster: u64, position: Option<&Position>) -> Result<Resync> {
        match self.cluster_id {
            Some(_) => {
                drop(self.link.ask(&["REPLCONF", "capa", "eof", "standby", &own_cluster.to_string()])?);
            }
            None => primary::announce(&mut self.link)?,
        }
        let resync = primary::psync(&mut self.link, position.map(|it| (it.replid.as_str(), it.offset)))?;
        if self.cluster_id.is_some() {
            self.link.begin_decompressing();
        }
        Ok(resync)
    }
}
