//! The address to advertise for a node that listens on all interfaces.

use std::net::{IpAddr, Ipv4Addr, UdpSocket};

/// The addresses by which other machines may reach a node bound to `bind`, which is unspecified: that of the
/// default route, or without one those of all interfaces.
pub(super) fn candidates(bind: IpAddr) -> Vec<IpAddr> {
    if let Some(address) = of_default_route() {
        return vec![address];
    }
    // A sandbox may forbid the listing. The node then has loopback, and a warning if it joins others.
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    reachable(bind, interfaces.iter().map(if_addrs::Interface::ip))
}

/// Whether this machine has `address`: only then can a socket be bound to it.
pub fn is_local_address(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok()
}

/// Connecting a UDP socket sends nothing; the target is a documentation address (RFC 5737).
fn of_default_route() -> Option<IpAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect((Ipv4Addr::new(192, 0, 2, 1), 9)).ok()?;
    socket.local_addr().ok().map(|address| address.ip()).filter(|address| !address.is_unspecified())
}

/// Those of `addresses` that `bind` covers and that other machines can use.
fn reachable(bind: IpAddr, addresses: impl Iterator<Item = IpAddr>) -> Vec<IpAddr> {
    let is_covered = |address: &IpAddr| match address {
        IpAddr::V4(address) => !address.is_link_local(),
        IpAddr::V6(address) => bind.is_ipv6() && !address.is_unicast_link_local(),
    };
    let mut reachable: Vec<IpAddr> = addresses.filter(|it| !it.is_loopback() && is_covered(it)).collect();
    reachable.sort_unstable();
    reachable.dedup();
    reachable
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_link_local_and_uncovered_addresses_are_left_out() {
        let ip = |text: &str| text.parse::<IpAddr>().expect("an address");
        let all = ["127.0.0.1", "::1", "169.254.0.7", "fe80::1", "fd00::5", "10.0.0.5"].map(ip);
        assert_eq!(reachable(ip("0.0.0.0"), all.into_iter()), [ip("10.0.0.5")]);
        assert_eq!(reachable(ip("::"), all.into_iter()), [ip("10.0.0.5"), ip("fd00::5")]);
    }
}
