//! A transaction's messages belong to its commit: they are shown once it is decided, and before its locks are released.
//!
//! ```text
//!  coordinator                         participants                    every node
//!     |-- Prepare, one with the messages --> a record keeps them
//!     |<------------ once replicas confirm --|
//!     |-- Publish ---------------------------------------------------> queues them for its subscribers
//!     |<--------------------------------------------------------------|
//!     |-- Commit --------------------------> unlock
//! ```
//! So two transactions that share a key publish in their order, on every node. A participant that commits without
//! the coordinator gets the messages with the votes, and publishes them first. Each node shows them once ([`Shown`](super::shared::publication_numbers::Shown)).
//!
//! A request that runs as one step queues its messages under its mutexes. It may do so if no failure can undo it
//! while its subscribers live on, or if nobody listens ([`needs_transaction`]).

use crate::base::Published;
use crate::shared::{Routing, Shared};
use commands::session::ChannelKind;
use commands::{Args, Command, Properties};
use protocol::Reply;
use std::sync::atomic::Ordering;

/// Runs a PUBLISH or SPUBLISH of a script or MULTI: keeps the message, and answers with the number of its receivers.
pub(crate) fn add_message(
    shared: &Shared,
    command: &Command,
    args: Args<'_>,
    published: &mut Published,
    reply: &mut Reply<'_>,
) {
    let kind =
        if command.has(Properties::PUBLISHES_TO_SHARD) { ChannelKind::Shard } else { ChannelKind::Channel };
    published.add(kind, args.at(1), args.at(2));
    reply.integer(count_receivers(shared, kind, args.at(1)) as i64);
}

fn count_receivers(shared: &Shared, kind: ChannelKind, channel: &[u8]) -> u64 {
    shared.registry.count_receivers(kind, channel)
        + shared.remote_subscriptions.read().receivers(kind, channel)
}

/// Whether a request with these messages cannot run as one step. Its keys must be locked, so that a client which
/// subscribes later cannot find their old values.
#[inline(never)]
pub(crate) fn needs_transaction(shared: &Shared, routing: &Routing, published: &Published) -> bool {
    let is_heard = || published.iter().any(|it| count_receivers(shared, it.kind, it.channel) > 0);
    if shared.node.serving.is_sole_member.load(Ordering::Acquire) {
        return shared.durability.waits_for_disk() && is_heard();
    }
    // Release 0.2.0 confirms a subscription that not all nodes know of.
    let are_known = || {
        routing.records_messages()
            && !routing.has_absent
            && shared.remote_subscriptions.read().are_known(
                &routing.map,
                routing.me,
                shared.node.clock.mono(),
            )
    };
    is_heard() || !are_known()
}
