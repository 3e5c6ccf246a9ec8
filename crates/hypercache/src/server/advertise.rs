//! The addresses that this node gives to other nodes and to cluster clients.
//!
//! A host name is resolved here, once, so that no failover depends on DNS.

use super::AnyError;
use crate::platform::Ports;
use config::{Config, is_local_address};
use control::Addresses;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::time::Duration;
use stdx::Clock;

/// How long a name may have no address: that of a new container appears a moment after its start.
const UNKNOWN_MAX: Duration = Duration::from_secs(30);
/// How long a name may lead to another machine before that counts as a mapped address, not a stale answer.
const FOREIGN_MAX: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// How often a running node checks that its name still has the address that it has advertised.
const CHECK_PERIOD: Duration = Duration::from_secs(10);

pub(super) fn addresses(config: &Config, ports: Ports, clock: &Clock) -> Result<Addresses, AnyError> {
    let directives = &config.directives;
    let address = match directives.advertised_name().filter(|_| config.advertise_address.is_none()) {
        Some(name) => await_address(&name, config.bind, clock)?,
        None => config.advertised_address(),
    };
    // A witness has no port for clients, whatever its configuration file says.
    let mapped =
        |port: u64, own: u16| u16::try_from(port).ok().filter(|port| *port != 0 && own != 0).unwrap_or(own);
    let for_clients = directives.cluster_announce_ip().unwrap_or(address);
    Ok(Addresses {
        resp: SocketAddr::new(for_clients, mapped(directives.cluster_announce_port(), ports.resp)),
        http: SocketAddr::new(address, mapped(directives.advertise_http_port(), ports.http)),
        gossip: SocketAddr::new(address, mapped(directives.advertise_gossip_port(), ports.gossip)),
    })
}

/// Reports for as long as `name` no longer has the `advertised` address.
pub(super) async fn watch(name: String, advertised: IpAddr) {
    loop {
        tokio::time::sleep(CHECK_PERIOD).await;
        // A resolver that is down changes nothing.
        let Ok(mut found) = tokio::net::lookup_host((name.as_str(), 0)).await else { continue };
        if !found.any(|address| address.ip() == advertised) {
            tracing::error!(
                "advertise-address {name} is no longer {advertised}, which other nodes use: restart this node"
            );
        }
    }
}

fn await_address(name: &str, bind: IpAddr, clock: &Clock) -> Result<IpAddr, AnyError> {
    let began = clock.mono();
    let mut is_logged = false;
    loop {
        let waited = clock.mono().since(began);
        match resolve(name, bind) {
            Ok(address) if is_local_address(address) || waited >= FOREIGN_MAX => {
                if address.is_loopback() && !bind.is_loopback() {
                    tracing::warn!(
                        "advertise-address {name} is {address}, which other machines cannot reach"
                    );
                }
                return Ok(address);
            }
            Err(error) if waited >= UNKNOWN_MAX => {
                return Err(format!("advertise-address {name}: {error}").into());
            }
            _ if std::mem::replace(&mut is_logged, true) => {}
            Ok(address) => {
                tracing::info!("advertise-address {name} is {address}, not this machine's: asking again");
            }
            Err(error) => tracing::warn!("waiting for advertise-address {name}: {error}"),
        }
        std::thread::sleep(RETRY_PAUSE);
    }
}

fn resolve(name: &str, bind: IpAddr) -> io::Result<IpAddr> {
    let found = (name, 0).to_socket_addrs()?.map(|address| address.ip());
    let usable = found.filter(|address| bind.is_ipv6() || address.is_ipv4());
    let best =
        usable.min_by_key(|address| (*address != bind, address.is_loopback(), !is_local_address(*address)));
    best.ok_or_else(|| io::Error::other(format!("it has no address that bind {bind} can use")))
}
