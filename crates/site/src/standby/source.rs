//! The handshake with another server, up to the point where it sends data (`docs/internals/formats/replication.md`).

use super::connection::{Connection, Rejected};
use super::context::Context;
use crate::resp::encoded;
use crate::rewrite;
use anyhow::{Context as _, Result, ensure};
use commands::site::{Address, Greeting, NODES_MAX, Position};
use std::time::Duration;

/// A cluster speaks ten times a second. After so long, another of its nodes is tried.
const CLUSTER_SILENCE_MAX: Duration = Duration::from_secs(3);
/// A source records a new standby within this time, and is asked so often whether it has.
const REGISTRATION_MAX: Duration = Duration::from_secs(5);
const REGISTRATION_PERIOD: Duration = Duration::from_millis(20);
/// Older ones send TTLs relative to a time that a standby does not know.
const REDIS_VERSION_MIN: u32 = 7;
/// The newest Valkey whose snapshots we read. It disconnects replicas that seem too old for its data.
pub const VALKEY_VERSION: &str = "9.1.0";

/// What a server says of itself.
#[derive(Clone, Debug, Default)]
pub(super) struct Offer {
    /// Its address, for messages.
    pub(super) name: String,
    /// The id of a HyperCache cluster.
    pub(super) cluster: Option<u64>,
    /// From a cluster at feature level 9, if this one is there too.
    pub(super) greeting: Option<Greeting>,
    pub(super) is_replica: bool,
    /// The id of its stream, and its offset there.
    pub(super) replid: String,
    pub(super) offset: u64,
    /// Of a Redis: the id of the stream that it has continued, and the first offset that is not of that one.
    pub(super) former: Option<(String, u64)>,
    /// Of a cluster, `u64::MAX` until its snapshot has been counted.
    pub(super) keys: u64,
    pub(super) deletes_empty_json: bool,
}

pub(super) struct Source<'c> {
    pub(super) connection: Connection<'c>,
    pub(super) offer: Offer,
}

/// The answer to PSYNC, with the position behind it, or behind the snapshot that follows.
pub(super) enum Resync {
    Partial(Position),
    Full(Position),
}

/// The id of a cluster's stream. A cut means the same on all its nodes.
pub(super) fn replid_of(cluster: u64) -> String {
    format!("{cluster:040x}")
}

/// The longest silence of a source. Until its kind is known, it counts as a cluster, which has other nodes to try.
pub(super) fn patience(cx: &Context, is_cluster: bool) -> Duration {
    let timeout = cx.shared.limits().replication_timeout;
    if is_cluster { CLUSTER_SILENCE_MAX.min(timeout) } else { timeout }
}

/// Exchanges greetings, and draws the conclusions. `None` if either side is too old for that.
pub(super) async fn greet(cx: &Context, connection: &mut Connection<'_>) -> Result<Option<Greeting>> {
    if cx.shared.lineage().is_none() {
        return Ok(None);
    }
    let own = cx.shared.greeting().context("this node is not in touch with its cluster")?;
    let reply = match connection.ask(&[&b"REPLCONF"[..], b"site", &own.encode()]).await {
        Err(error) if error.downcast_ref().is_some_and(is_too_old) => return Ok(None),
        reply => reply?,
    };
    let other = reply.as_bytes().and_then(Greeting::decode);
    let other = other.with_context(|| format!("the greeting of {} is malformed", connection.name))?;
    cx.change_site(|site| {
        // The state may be newer than the one that was sent.
        let lineage = commands::site::Lineage { term: site.term, branch: site.branch, ..own.lineage };
        site.meet(&lineage, &other, cx.unix_seconds());
    })
    .await?;
    Ok(Some(other))
}

fn is_too_old(rejected: &Rejected) -> bool {
    rejected.reply.starts_with("ERR Unrecognized REPLCONF") || rejected.reply.starts_with("TRYAGAIN")
}

impl<'c> Source<'c> {
    pub(super) async fn connect(cx: &'c Context, address: &Address) -> Result<Source<'c>> {
        let mut connection = Connection::open(cx, address, patience(cx, true)).await?;
        let info = connection.ask(&["INFO"]).await?;
        let mut offer =
            Offer::parse(&connection.name, &String::from_utf8_lossy(info.as_bytes().unwrap_or_default()))?;
        let name = &offer.name;
        ensure!(
            offer.cluster != Some(cx.shared.map().cluster_id),
            "{name} is a node of this cluster, which cannot follow itself"
        );
        if offer.cluster.is_some() {
            offer.greeting = greet(cx, &mut connection).await?;
            // `INFO` calls it a master as soon as its promotion begins, while its lineage is still the old one.
            offer.is_replica |= offer.greeting.as_ref().is_some_and(|it| it.is_standby);
        } else {
            connection.patience = patience(cx, false);
        }
        Ok(Source { connection, offer })
    }

    /// Records which cluster the source is, and has the source record this standby. Either then knows where to look
    /// for the other.
    pub(super) async fn register(&mut self, cx: &Context) -> Result<()> {
        let nodes = match (&self.offer.greeting, self.offer.cluster) {
            (Some(greeting), _) => greeting.nodes.clone(),
            (None, Some(_)) => self.nodes_of_older_cluster().await?,
            (None, None) => Vec::new(),
        };
        let id = self.offer.cluster.map(|it| format!("{it:016x}"));
        cx.change_site(|site| (site.source_id, site.source_nodes) = (id.clone(), nodes.clone())).await?;
        let (own, began) = (cx.shared.map().cluster_id, cx.now());
        let (Some(known), name) = (&self.offer.greeting, &self.offer.name) else { return Ok(()) };
        let mut standbys = known.standbys.clone();
        while !standbys.contains(&own) {
            ensure!(cx.now().since(began) < REGISTRATION_MAX, "{name} does not record this standby");
            let again = greet(cx, &mut self.connection).await?.filter(|it| it.lineage == known.lineage);
            standbys = again.with_context(|| format!("{name} has changed during the handshake"))?.standbys;
            cx.sleep(REGISTRATION_PERIOD).await;
        }
        Ok(())
    }

    async fn nodes_of_older_cluster(&mut self) -> Result<Vec<Address>> {
        let address = |line: &str| {
            let field = line.split(' ').nth(1)?;
            let (ip, port) = field.split('@').next()?.rsplit_once(':')?;
            let host = field.split(',').nth(1).filter(|it| !it.is_empty()).unwrap_or(ip);
            commands::server::standby::parse_source(host.as_bytes(), port.as_bytes()).ok()?
        };
        match self.connection.ask(&["CLUSTER", "NODES"]).await {
            Ok(text) => {
                let text = String::from_utf8_lossy(text.as_bytes().unwrap_or_default());
                Ok(text.lines().filter_map(address).take(NODES_MAX).collect())
            }
            Err(error) if error.is::<Rejected>() => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    /// Asks for what follows a position, or for all.
    pub(super) async fn psync(&mut self, cx: &Context, position: Option<&Position>) -> Result<Resync> {
        self.announce(cx).await?;
        let (replid, next) = position.map_or(("?", -1), |it| (it.replid.as_str(), i128::from(it.offset) + 1));
        self.connection.send(&encoded(&["PSYNC", replid, &next.to_string()])).await?;
        let line = self.connection.line().await?;
        let mut words = line.split(' ');
        let (verb, replid) = (words.next(), words.next().filter(|it| is_replid(it)).map(str::to_owned));
        let resync = match (verb, replid, words.next().map(str::parse), position) {
            (Some("+FULLRESYNC"), Some(replid), Some(Ok(offset)), _) => {
                Resync::Full(Position { replid, offset, db: 0 })
            }
            (Some("+CONTINUE"), replid, None, Some(position)) => {
                let position = position.clone();
                Resync::Partial(Position { replid: replid.unwrap_or(position.replid), ..position })
            }
            _ => return Err(self.connection.rejection("PSYNC", line.trim_start_matches('-'))),
        };
        if self.offer.cluster.is_some() {
            self.connection.begin_decompressing()?;
        }
        Ok(resync)
    }

    /// Says what this standby is, and where Sentinel and operators find it.
    async fn announce(&mut self, cx: &Context) -> Result<()> {
        let mut addresses = cx.shared.site_addresses(cx.shared.limits().replicates_over_tls).into_iter();
        let (_, (host, port)) =
            addresses.find(|it| it.0 == cx.shared.me()).context("this node is no member")?;
        let (port, own) = (port.to_string(), cx.shared.map().cluster_id.to_string());
        let mut words = vec!["REPLCONF", "capa", "eof", "listening-port", &port];
        // Behind a loopback address, the source knows better where the connection has come from.
        if !host.parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback() || ip.is_unspecified()) {
            words.extend(["ip-address", &host]);
        }
        words.extend(if self.offer.cluster.is_some() { ["standby", &own] } else { ["capa", "psync2"] });
        self.connection.ask(&words).await?;
        if self.offer.cluster.is_some() {
            return Ok(());
        }
        match self.connection.ask(&["REPLCONF", "version", VALKEY_VERSION]).await {
            // Redis does not know this option.
            Err(error) if !error.is::<Rejected>() => Err(error),
            _ => Ok(()),
        }
    }
}

fn is_replid(text: &str) -> bool {
    text.len() == 40 && text.bytes().all(|it| it.is_ascii_alphanumeric())
}

impl Offer {
    /// Reads `INFO`. Fails for a server that a standby cannot follow.
    fn parse(name: &str, info: &str) -> Result<Offer> {
        let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        let number = |name| field(name)?.parse::<u64>().ok();
        let cluster = field("hypercache_cluster_id").and_then(|it| u64::from_str_radix(it, 16).ok());
        let version = field("redis_version").and_then(|it| it.split('.').next()?.parse().ok());
        ensure!(
            version >= Some(REDIS_VERSION_MIN),
            "{name} is older than Redis {REDIS_VERSION_MIN}: use `hypercache import`"
        );
        ensure!(
            cluster.is_some() || field("cluster_enabled") != Some("1"),
            "{name} is one shard of a Redis Cluster: use `hypercache import --cluster`"
        );
        ensure!(field("loading") != Some("1"), "{name} is loading its data");
        ensure!(cluster != Some(0), "{name} has not joined its cluster yet");
        let keys_of = |line: &str| {
            line.strip_prefix("db")?.split_once(":keys=")?.1.split(',').next()?.parse::<u64>().ok()
        };
        Ok(Offer {
            name: name.to_owned(),
            cluster,
            greeting: None,
            is_replica: field("role") != Some("master"),
            replid: cluster.map_or_else(|| field("master_replid").unwrap_or_default().to_owned(), replid_of),
            offset: number("master_repl_offset").unwrap_or(0),
            former: field("master_replid2").map(str::to_owned).zip(number("second_repl_offset")),
            keys: match cluster {
                // A node counts only its own keys there, so the snapshot has to decide.
                Some(_) => u64::MAX,
                None => info.lines().filter_map(keys_of).fold(0, u64::saturating_add),
            },
            deletes_empty_json: rewrite::deletes_empty_json(info),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn info_gives_the_ids_and_the_keys_of_a_redis() {
        let info = "redis_version:8.0.1\r\nrole:master\r\nmaster_replid:new\r\nmaster_replid2:old\r\n\
                    master_repl_offset:90\r\nsecond_repl_offset:71\r\ndb0:keys=5,expires=1\r\ndb3:keys=7,expires=0\r\n";
        let offer = Offer::parse("h:1", info).expect("it can be followed");
        assert_eq!((offer.replid.as_str(), offer.offset, offer.keys), ("new", 90, 12));
        assert_eq!(
            (offer.former, offer.cluster, offer.is_replica),
            (Some(("old".to_owned(), 71)), None, false)
        );
    }

    #[test]
    fn a_server_that_cannot_be_followed_is_named_with_the_reason() {
        for (info, reason) in [
            ("redis_version:6.2.0", "older than Redis 7"),
            ("redis_version:7.0.0\r\ncluster_enabled:1", "--cluster"),
            ("redis_version:7.0.0\r\nloading:1", "loading"),
        ] {
            let error = Offer::parse("h:1", info).expect_err(info).to_string();
            assert!(error.starts_with("h:1 ") && error.contains(reason), "{error}");
        }
    }
}
