//! The configured seeds: host names that are resolved again while no node answers there, or this node has no lease.

use cluster::gossip::Gossip;
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use stdx::Mono;
use tokio::net::lookup_host;
use tokio::sync::mpsc;

use super::seconds;
use config::HostPort;

/// Initial pause between look-ups of an unanswered name; doubled each time.
const RESOLVE_MIN: Duration = Duration::from_secs(1);
/// Longest such pause.
const RESOLVE_MAX: Duration = Duration::from_secs(4);
/// Silence of a seed before the first warning, and between the first and the second; doubled each time.
const WARN_MIN: Duration = Duration::from_secs(2);
/// Longest pause between warnings.
const WARN_MAX: Duration = Duration::from_secs(60);
/// Addresses of one name that are used.
const ADDRESSES_MAX: usize = 16;

/// The result of a look-up: which seed, and what was found.
pub(super) type Resolved = (usize, io::Result<Vec<SocketAddr>>);

struct Seed {
    at: HostPort,
    addresses: Vec<SocketAddr>,
    error: Option<String>,
    resolving: bool,
    resolve_at: Mono,
    resolve_pause: Duration,
    /// Since when the seed has not answered; `None` while it does.
    silent_since: Option<Mono>,
    warn_at: Mono,
    warn_pause: Duration,
}

/// All seeds.
pub(super) struct SeedResolver {
    seeds: Vec<Seed>,
    own: SocketAddr,
    found: mpsc::Sender<Resolved>,
    finds: mpsc::Receiver<Resolved>,
}

impl SeedResolver {
    pub(super) fn new(seeds: Vec<HostPort>, own: SocketAddr, now: Mono) -> SeedResolver {
        let (found, finds) = mpsc::channel(seeds.len().max(1));
        let seed = |at| Seed {
            at,
            addresses: Vec::new(),
            error: None,
            resolving: false,
            resolve_at: now,
            resolve_pause: RESOLVE_MIN,
            silent_since: Some(now),
            warn_at: now + WARN_MIN,
            warn_pause: WARN_MIN,
        };
        SeedResolver { seeds: seeds.into_iter().map(seed).collect(), own, found, finds }
    }

    /// The most nodes that any one name stands for.
    pub(super) fn nodes_named(&self) -> usize {
        let is_own_family = |address: &&SocketAddr| address.is_ipv4() == self.own.is_ipv4();
        let count = |seed: &Seed| seed.addresses.iter().filter(is_own_family).collect::<BTreeSet<_>>().len();
        self.seeds.iter().map(count).max().unwrap_or(0)
    }

    /// The next finished look-up.
    pub(super) async fn resolved(&mut self) -> Resolved {
        self.finds.recv().await.expect("this resolver holds a sender")
    }

    /// Joins the addresses that a look-up found.
    pub(super) fn take(&mut self, resolved: Resolved, gossip: &mut Gossip, now: Mono) {
        let (index, found) = resolved;
        let seed = &mut self.seeds[index];
        seed.resolving = false;
        seed.resolve_at = now + seed.resolve_pause;
        seed.resolve_pause = (seed.resolve_pause * 2).min(RESOLVE_MAX);
        match found {
            Ok(found) => {
                seed.error = found.is_empty().then(|| "the name has no address".to_owned());
                for gone in seed.addresses.iter().filter(|address| !found.contains(address)) {
                    gossip.remove_seed(*gone);
                }
                for address in &found {
                    if !seed.addresses.contains(address) && !gossip.join(*address, now) {
                        tracing::warn!(seed = %seed.at, %address, "too many seeds; this one is not used");
                    }
                }
                seed.addresses = found;
            }
            Err(error) => seed.error = Some(error.to_string()),
        }
    }

    /// Resolves the seeds that are due, and returns warnings about those that stay silent.
    pub(super) fn look(&mut self, gossip: &Gossip, has_lease: bool, now: Mono) -> Vec<String> {
        let pending: Vec<SocketAddr> = gossip.seeds_pending().map(|(address, _)| address).collect();
        let mut warnings = Vec::new();
        for (index, seed) in self.seeds.iter_mut().enumerate() {
            let answers = |address: &SocketAddr| *address != self.own && !pending.contains(address);
            // A name may resolve only to this node until the others start: retry until a peer is known.
            let only_own =
                !seed.addresses.is_empty() && seed.addresses.iter().all(|address| *address == self.own);
            let is_answered = seed.addresses.iter().any(answers) || (only_own && gossip.live_count() > 0);
            if is_answered {
                seed.silent_since = None;
            } else if seed.silent_since.is_none() {
                (seed.silent_since, seed.warn_at, seed.warn_pause) = (Some(now), now + WARN_MIN, WARN_MIN);
            }
            if is_answered && has_lease {
                (seed.resolve_at, seed.resolve_pause) = (now, RESOLVE_MIN);
                continue;
            }
            if !seed.resolving && now >= seed.resolve_at {
                seed.resolving = true;
                let found = self.found.clone();
                let at = seed.at.clone();
                tokio::spawn(async move {
                    let addresses = lookup_host((at.host.as_str(), at.port)).await;
                    let addresses = addresses.map(|found| found.take(ADDRESSES_MAX).collect());
                    // Fails only once the resolver is gone.
                    let _ = found.send((index, addresses)).await;
                });
            }
            if let Some(since) = seed.silent_since.filter(|_| now >= seed.warn_at) {
                let default_reason = if only_own {
                    "that is this node itself"
                } else {
                    "no response: no node runs there, or it has a different cluster-secret, or its clock is half a minute off"
                };
                let reason = seed.error.clone().unwrap_or_else(|| default_reason.to_owned());
                let silent = seconds(now, since);
                warnings.push(format!("seed {} cannot be reached for {silent} s: {reason}", seed.at));
                seed.warn_at = now + seed.warn_pause;
                seed.warn_pause = (seed.warn_pause * 2).min(WARN_MAX);
            }
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster::gossip::{Config, Identity, SEEDS_MAX};
    use stdx::NodeId;

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    fn start() -> (SeedResolver, Gossip) {
        let me = Identity::new(NodeId(1), 1, "me", address(1), address(1), address(1));
        let gossip = Gossip::new(Config::new(me, None, 1), Mono(0)).expect("valid");
        let seed = HostPort { host: "127.0.0.1".to_owned(), port: 2 };
        (SeedResolver::new(vec![seed], address(1), Mono(0)), gossip)
    }

    #[tokio::test]
    async fn a_name_that_has_answered_is_resolved_again_without_a_lease() {
        let (mut resolver, gossip) = start();
        resolver.seeds[0].addresses = vec![address(3)];
        resolver.look(&gossip, true, Mono(0));
        assert!(!resolver.seeds[0].resolving);
        assert_eq!(resolver.look(&gossip, false, Mono(0) + WARN_MAX), [""; 0]);
        assert!(resolver.seeds[0].resolving);
        assert_eq!(resolver.resolved().await.1.expect("an address"), [address(2)]);
    }

    #[test]
    fn addresses_that_a_name_has_lost_make_room_for_new_ones() {
        let (mut resolver, mut gossip) = start();
        for port in (2..).take(2 * SEEDS_MAX) {
            resolver.take((0, Ok(vec![address(port)])), &mut gossip, Mono(0));
            assert_eq!(gossip.seeds_pending().map(|(seed, _)| seed).collect::<Vec<_>>(), [address(port)]);
        }
    }
}
