//! `+switch-master`, for Sentinel clients that keep their master until they are told another, as Jedis does.
//!
//! A node cannot know which master a subscriber has, so it reports every node that is lost. It names itself
//! as the successor, as `SENTINEL MASTER` does: a client that listens only to its own node then stays there.

use crate::shared::{Mail, Shared};
use cluster::{ClusterMap, Member};
use commands::session::ChannelKind;
use std::collections::HashSet;

const CHANNEL: &[u8] = b"+switch-master";

/// Tells this node's subscribers of the nodes that served clients by `before`, and by `map` do not.
pub(super) fn announce_lost_nodes(shared: &Shared, before: &ClusterMap, map: &ClusterMap) {
    let serves = |member: &&Member| member.is_alive() && !member.is_witness();
    let Some(me) = map.member(shared.node.me()).filter(serves) else { return };
    let is_lost = |was: &&Member| map.member(was.node).filter(serves).is_none_or(|now| now.resp != was.resp);
    for lost in before.members.values().filter(serves).filter(is_lost) {
        let receivers = shared.registry.receivers(ChannelKind::Channel, CHANNEL, b"");
        if receivers.is_empty() || shared.is_fenced() {
            return;
        }
        let named =
            shared.node.platform.config().into_iter().find(|(name, _)| name == "sentinel-master-name");
        let Some((_, name)) = named.filter(|(_, name)| !name.is_empty()) else { return };
        let mut over_tls = HashSet::new();
        if let Some(port) = tls_port(map, me) {
            let suffix = format!(":{port}");
            let records = shared.clients.records.lock();
            let found = records.values().filter(|record| record.info.laddr.ends_with(&suffix));
            over_tls.extend(found.map(|record| (record.worker, record.connection)));
        }
        for mut outgoing in receivers {
            let is_tls = over_tls.contains(&(outgoing.to.worker, outgoing.to.connection));
            let text = format!("{name} {} {}", address(before, lost, is_tls), address(map, me, is_tls));
            outgoing.message = text.into_bytes().into();
            shared.node.post(usize::from(outgoing.to.worker), Mail::Publish(vec![outgoing]));
        }
    }
}

fn tls_port(map: &ClusterMap, member: &Member) -> Option<u16> {
    map.config_of(member.node)?.tls_port
}

/// Host and port, as `SENTINEL` gives them to such a client.
fn address(map: &ClusterMap, member: &Member, is_tls: bool) -> String {
    let host = map.hostname_of(member.node).map_or_else(|| member.resp.ip().to_string(), str::to_owned);
    format!("{host} {}", tls_port(map, member).filter(|_| is_tls).unwrap_or(member.resp.port()))
}
