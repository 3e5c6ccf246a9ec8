//! Greets the peers that no link connects to this cluster: standbys that are away, and sources that were replaced.
//!
//! Whichever side gets through first, the replaced site learns of it and stops its writes: see [`commands::site::Site::meet`].

use super::connection::Connection;
use super::context::{Context, until};
use super::source::greet;
use anyhow::Result;
use commands::site::{Address, Greeting, Peer};
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

/// The pause between two rounds, each of which tries one address of every peer.
const PERIOD: Duration = Duration::from_millis(250);
/// An address that is silent for so long makes way for the next.
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// Writes at a node that has just started wait at most so long for its lease, and then for the answers of its standbys.
const START_WAIT_MAX: Duration = Duration::from_secs(2);
/// A standby is away if no change has been pulled for it for so long.
const FED_WITHIN: Duration = Duration::from_secs(1);
/// A peer that has not been heard of for 30 days is forgotten. Its addresses may belong to others by then.
const ABSENT_SECONDS_MAX: u64 = 30 * 24 * 60 * 60;

pub(super) async fn run(cx: Rc<Context>) {
    for turn in 0..usize::MAX {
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
    // Its first map shows that there is a quorum, so the lease that a greeting needs is about to come.
    cx.within(START_WAIT_MAX, until(|| cx.shared.greeting())).await;
    let (cx, site) = (&*cx, cx.site());
    let mut unanswered: BTreeSet<u64> = site.standbys().map(|it| it.cluster).collect();
    let mut greetings = Vec::new();
    for peer in site.standbys() {
        greetings
            .extend(peer.nodes.iter().map(|it| (peer.cluster, Box::pin(greet_at(cx, it, START_WAIT_MAX)))));
    }
    let asking = poll_fn(|task| {
        greetings.retain_mut(|(cluster, greeting)| {
            let Poll::Ready(answer) = greeting.as_mut().poll(task) else { return true };
            match answer {
                Ok(Some(_)) => _ = unanswered.remove(cluster),
                Ok(None) => {}
                Err(error) => tracing::debug!(cluster, "a node of a standby does not answer: {error:#}"),
            }
            false
        });
        unanswered.retain(|it| !cx.shared.has_fed(*it, FED_WITHIN));
        if greetings.iter().any(|it| unanswered.contains(&it.0)) { Poll::Pending } else { Poll::Ready(()) }
    });
    cx.within(START_WAIT_MAX, asking).await;
    if !unanswered.is_empty() && cx.site().source.is_none() {
        tracing::warn!(
            "a standby does not answer: this node takes writes without knowing whether that has taken over"
        );
    }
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
            greet_at(cx, address, SILENCE_MAX).await.map(drop)
        }
        _ => cx.change_site(|site| site.peers.retain(|it| it != peer)).await,
    }
}

async fn greet_at(cx: &Context, address: &Address, patience: Duration) -> Result<Option<Greeting>> {
    greet(cx, &mut Connection::open(cx, address, patience).await?).await
}
