//! Messages about completion records, which travel like those of transactions.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::Version;
use stdx::PartitionId;

use super::recovery::routes_by_primary;
use crate::base::{Owner, ReplyTo, RequestSet, TransactionId};
use crate::transaction::message::{Header, Kind};
use crate::transaction::worker::TransactionRunner;
use crate::worker::completions::sweep_completions;
use crate::worker::fan_out::then::Then;
use crate::worker::request::{Routes, new_meta};

/// A worker names its open requests once in this time for each so many members: every node hears of them.
const ANNOUNCEMENT_PERIOD: Duration = Duration::from_millis(40);
const MEMBERS_PER_PERIOD: usize = 8;

impl TransactionRunner<'_> {
    /// Fences `requests` at the primaries of these partitions, which must all have one, and fetches their records.
    pub(crate) fn ask_for_completions(
        &mut self,
        requests: &RequestSet,
        partitions: BTreeSet<PartitionId>,
        asked: Vec<u64>,
    ) {
        let mut argv = Header::of(Kind::FindCompletions, TransactionId::default()).message();
        argv.push(&requests.to_bytes());
        let shares = routes_by_primary(self.env, partitions.into_iter());
        let op = self.fan_outs.begin(
            self.env.discarded_reply(),
            Version::Resp2,
            Then::Doubts(asked),
            shares.len(),
        );
        for (part, (node, routes)) in (0..).zip(shares) {
            let reply_to = self.env.reply_to(Owner::FanOut(op), part);
            self.send_message(node.expect("the caller has checked that"), routes, argv.clone(), reply_to);
        }
    }

    /// Tells all nodes which completion records are still needed. If it `is_urgent`, they drop the others at once.
    #[cold]
    pub(crate) fn announce_open_requests(&mut self, is_urgent: bool) {
        if !is_urgent && self.env.now < self.peers.ids.announce_at {
            return;
        }
        let open = self.peers.open_requests();
        let (ids, routing) = (&mut self.peers.ids, &self.env.routing);
        ids.reply_bytes = 0;
        if open.sequences == ids.announced {
            return;
        }
        let header = Header::of(Kind::OpenRequests, TransactionId::default());
        let mut argv = Header { is_awaited: is_urgent, ..header }.message();
        argv.push(&open.to_bytes());
        let nodes: Vec<_> =
            routing.map.partners_of(routing.me).map(|it| it.node).chain([routing.me]).collect();
        ids.announced = open.sequences;
        ids.announce_at =
            self.env.now + ANNOUNCEMENT_PERIOD * nodes.len().div_ceil(MEMBERS_PER_PERIOD) as u32;
        for node in nodes {
            self.send_message(node, Routes::new(), argv.clone(), self.env.discarded_reply());
        }
    }

    /// The response to one of those two messages, and the commits that it waits for; `None` to refuse it.
    pub(super) fn take_request_set(
        &mut self,
        header: &Header,
        encoded: &[u8],
        routes: &Routes,
        reply_to: ReplyTo,
    ) -> Option<(Vec<u8>, u32)> {
        let requests = RequestSet::decode(encoded)?;
        if header.kind == Kind::FindCompletions {
            let meta = new_meta(self.env, 0, Version::Resp2);
            return self
                .local()
                .executor(&meta, reply_to, |executor| executor.find_completions(&requests, routes));
        }
        self.env.shared.senders.note_open(self.env.worker(), &requests, self.env.now);
        if header.is_awaited {
            let open = self.env.shared.senders.open();
            (0..self.env.node.config.workers)
                .for_each(|worker| sweep_completions(self.env, worker, &open, 0));
        }
        Some((Vec::new(), 0))
    }
}
