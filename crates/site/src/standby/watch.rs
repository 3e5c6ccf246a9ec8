//! Greets the peers that no link connects to this cluster: standbys that are away, and sources that were replaced.
//!
//! Whichever side gets through first, the replaced site learns of it and stops its writes: see [`commands::site::Site::meet`].

use super::connection::Connection;
use super::context::{Context, first, until};
use super::source::greet;
use anyhow::Result;
use commands::site::{Address, Peer};
use std::rc::Rc;
use std::time::Duration;

/// The pause between two rounds, each of which tries one address of every peer.
const PERIOD: Duration = Duration::from_millis(250);
/// An address that is silent for so long makes way for the next.
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// Writes at a node that has just started wait at most so long for the answers of its standbys.
const START_WAIT_MAX: Duration = Duration::from_secs(2);
/// A standby is away if no change has been pulled for it for so long.
const FED_WITHIN: Duration = Duration::from_secs(1);
/// A peer that has not been heard of for 30 days is forgotten. Its addresses may belong to others by then.
const ABSENT_SECONDS_MAX: u64 = 30 * 24 * 60 * 60;

pub(super) async fn run(cx: Rc<Context>) {
    for turn in 0.. {
        for peer in &cx.site().peers {
            if let Err(error) = look_for(&cx, peer, turn).await {
                tracing::debug!(cluster = peer.cluster, "the other site was not greeted: {error:#}");
            }
        }
        cx.sleep(PERIOD).await;
    }
}

/// After a start, while writes wait: finds out whether a standby has taken over meanwhile.
pub(super) async fn ask_standbys(cx: Rc<Context>) {
    let site = cx.site();
    let asking = async {
        until(|| cx.shared.greeting()).await;
        for peer in site.standbys() {
            for address in &peer.nodes {
                match greet_at(&cx, address).await {
                    Ok(()) => break,
                    Err(error) => {
                        tracing::debug!(cluster = peer.cluster, "a standby does not answer: {error:#}");
                    }
                }
            }
        }
    };
    let all_follow =
        until(|| site.standbys().all(|it| cx.shared.has_fed(it.cluster, FED_WITHIN)).then_some(()));
    cx.within(START_WAIT_MAX, first(all_follow, asking)).await;
    cx.shared.note_standbys_asked();
}

async fn look_for(cx: &Context, peer: &Peer, turn: usize) -> Result<()> {
    let now = cx.unix_seconds();
    if peer.is_standby && cx.shared.has_fed(peer.cluster, FED_WITHIN) {
        return cx
            .change_site(|site| {
                if site.peers.contains(peer) {
                    site.note_peer(Peer { seen_at: now, ..peer.clone() });
                }
            })
            .await;
    }
    match peer.nodes.get(turn % peer.nodes.len().max(1)) {
        Some(address) if now.saturating_sub(peer.seen_at) <= ABSENT_SECONDS_MAX => {
            greet_at(cx, address).await
        }
        _ => cx.change_site(|site| site.peers.retain(|it| it != peer)).await,
    }
}

async fn greet_at(cx: &Context, address: &Address) -> Result<()> {
    greet(cx, &mut Connection::open(cx, address, SILENCE_MAX).await?).await.map(drop)
}
