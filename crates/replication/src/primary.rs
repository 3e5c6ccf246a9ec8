//! A primary: appends records, feeds its peers, and knows what is committed.

mod send;

use crate::difference::Difference;
use crate::log::RETAINED_BYTES_MAX;
use crate::{Log, Message, Records, Span, SpanDigest};
use stdx::{Cursor, Epoch, Mono, NodeId, Seq, planted};

/// The store behind a primary, read in chunks.
pub trait ChunkSource {
    /// Encodes a chunk from `cursor` on and returns it with the next cursor, or `None` if it reached `to`.
    /// The chunk may include keys beyond `to`.
    fn chunk(&mut self, cursor: Cursor, to: u64) -> (Vec<u8>, Option<Cursor>);
    /// Like [`ChunkSource::chunk`], for data that precedes all keys and is never compared.
    fn leading_chunk(&mut self, _cursor: Cursor) -> (Vec<u8>, Option<Cursor>) {
        (Vec::new(), None)
    }
    /// Appends data that has no position in the key order. It is never compared: the last chunk of every sync
    /// carries all of it.
    fn append_unordered(&mut self, _effects: &mut Vec<u8>) {}
    /// A chunk of a full sync from `cursor` on, and the next cursor; `None` after the last chunk.
    fn piece(&mut self, cursor: Cursor) -> (Vec<u8>, Option<Cursor>) {
        let (mut effects, next) = self.chunk(cursor, crate::difference::END);
        if next.is_none() {
            self.append_unordered(&mut effects);
        }
        (effects, next)
    }
    /// As [`crate::Applier::order`].
    fn order(&self) -> u64;
    /// Digests and sizes in bytes of one or more consecutive spans starting at `from`. The store's last span
    /// ends at `u64::MAX`.
    fn digests(&mut self, from: u64, salt: u64) -> Vec<(SpanDigest, u64)>;
}

/// Sync statistics since the last [`Primary::take_syncs`].
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Syncs {
    /// Peers that lagged behind and got only the records they lacked.
    pub by_backlog: u64,
    /// Peers synced by digest comparison.
    pub by_difference: u64,
    /// Peers that got a full sync.
    pub whole: u64,
    /// Bytes sent as digests and chunks, excluding live records.
    pub bytes_sent: u64,
    /// Bytes of keys and values that were found to be equal and not sent.
    pub bytes_spared: u64,
}

impl std::ops::AddAssign for Syncs {
    fn add_assign(&mut self, other: Syncs) {
        self.by_backlog += other.by_backlog;
        self.by_difference += other.by_difference;
        self.whole += other.whole;
        self.bytes_sent += other.bytes_sent;
        self.bytes_spared += other.bytes_spared;
    }
}

/// A peer's replication state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stage {
    /// Nothing known: an Attach has to be sent.
    Detached,
    /// Attach sent, position awaited.
    Attaching,
    /// Receives chunks, next from `cursor`, and live records.
    Syncing {
        /// Whether SyncBegin has been sent.
        begun: bool,
        /// Where the next chunk starts.
        cursor: Cursor,
        /// Chunks not yet acknowledged.
        in_flight: u32,
        /// Whether the last chunk has been sent.
        sent_all: bool,
    },
    /// Receives live records.
    Streaming,
    /// Required, but cannot resume from the log: it may resync only once it is no longer required.
    Diverged,
}

/// A follower as its primary sees it.
#[derive(Clone, Debug)]
pub struct Peer {
    /// Which node.
    pub node: NodeId,
    /// Whether a record is committed only with this peer's acknowledgement.
    pub required: bool,
    /// Whether the map counts it as in sync.
    pub in_sync: bool,
    /// Its replication state.
    pub stage: Stage,
    /// Counter of the last record sent.
    pub sent: u64,
    /// Counter of the last record acknowledged.
    pub acked: u64,
    /// When it last made progress, or last had nothing to do.
    pub progress_at: Mono,
    /// Whether its node was about to stop when it was attached.
    pub stopping: bool,
    /// The stream attached last.
    stream: u64,
    /// The next Attach waits for the retry timer.
    awaits_retry: bool,
    /// The key order that the peer reported when it was attached.
    order: u64,
    /// While it syncs by comparing.
    difference: Option<Box<Difference>>,
    /// While it syncs: where the next leading chunk begins, if any does.
    leading: Option<Cursor>,
    /// While it syncs: chunk bytes due in proportion to the live records sent meanwhile.
    owed_bytes: usize,
    /// Upper bound on the record bytes it keeps because it does not know that they are committed.
    kept_bytes: usize,
    /// Bytes already sent of the next record, if that is sent in parts.
    part_sent: usize,
    /// The committed counter last sent to it between parts.
    told_committed: u64,
}

/// One partition's primary.
#[derive(Debug)]
pub struct Primary {
    primary_epoch: Epoch,
    /// Epoch of the map that the peers come from.
    epoch: Epoch,
    log: Log,
    committed: u64,
    /// Counter up to which records are on the local disk, if commits wait for the disk.
    durable: Option<u64>,
    /// Bytes of records kept for followers that reconnect soon.
    backlog_bytes: usize,
    /// No record is dropped before it is committed, because replies wait for that.
    keeps_unconfirmed: bool,
    /// Longer records are sent in parts of this size.
    part_bytes: Option<usize>,
    peers: Vec<Peer>,
    /// Streams attached so far, over all peers.
    streams: u64,
    fenced: bool,
    syncs: Syncs,
}

impl Primary {
    /// Takes over in `primary_epoch` with complete data that ends with `log`. Records still in the log are
    /// not known to be committed: call [`Primary::set_peers`] next to say which peers must have them.
    pub fn new(primary_epoch: Epoch, log: Log) -> Primary {
        let committed = log.base_counter();
        Primary {
            primary_epoch,
            epoch: primary_epoch,
            log,
            committed,
            durable: None,
            backlog_bytes: 0,
            keeps_unconfirmed: false,
            part_bytes: None,
            peers: Vec::new(),
            streams: 0,
            fenced: false,
            syncs: Syncs::default(),
        }
    }

    /// Keeps `bytes` of records for followers that reconnect later, even if there are no peers now.
    pub fn keep_backlog(&mut self, bytes: usize) {
        self.backlog_bytes = bytes;
    }

    /// Keeps all records until they are committed; the caller bounds them by making writers wait.
    pub fn keep_unconfirmed(&mut self) {
        self.keeps_unconfirmed = true;
    }

    /// Sends records in parts of `bytes`, if they are longer than a few of those.
    pub fn send_in_parts(&mut self, bytes: usize) {
        self.part_bytes = Some(bytes);
    }

    /// Whether it keeps records for followers that come back.
    pub fn has_backlog(&self) -> bool {
        self.backlog_bytes > 0
    }

    /// Bytes of records that it keeps beyond its backlog.
    pub fn kept_bytes(&self) -> usize {
        self.log.bytes().saturating_sub(self.backlog_bytes)
    }

    /// Stops keeping records for learners that have made no progress since `since`; they will resync.
    pub fn drop_stalled_learners(&mut self, since: Mono) {
        let last = self.log.last().counter;
        let is_stalled = |peer: &&mut Peer| !peer.required && peer.sent < last && peer.progress_at < since;
        self.peers.iter_mut().filter(is_stalled).for_each(Peer::retry_later);
        self.advance();
    }

    /// From now on, a record commits only after [`Primary::durable`] reports it on the local disk.
    pub fn require_disk(&mut self) {
        self.durable.get_or_insert(self.committed);
    }

    /// Everything up to `counter` is on this node's own disk.
    pub fn durable(&mut self, counter: u64) {
        if let Some(durable) = &mut self.durable {
            *durable = counter.max(*durable);
            self.advance();
        }
    }

    /// Records written or taken over that are not known to be committed, oldest first.
    pub fn unconfirmed(&self) -> Records<'_> {
        self.log.after(self.committed.max(self.log.base_counter())).unwrap_or_default()
    }

    /// The epoch in which this primary took over.
    pub fn primary_epoch(&self) -> Epoch {
        self.primary_epoch
    }

    /// Last record written.
    pub fn last(&self) -> Seq {
        self.log.last()
    }

    /// Counter up to which every required peer has acknowledged.
    pub fn committed(&self) -> u64 {
        self.committed
    }

    /// The peers.
    pub fn peers(&self) -> &[Peer] {
        &self.peers
    }

    /// Returns and resets the sync statistics.
    pub fn take_syncs(&mut self) -> Syncs {
        std::mem::take(&mut self.syncs)
    }

    /// Whether a peer has reported a newer primary epoch.
    pub fn is_fenced(&self) -> bool {
        self.fenced
    }

    /// Whether there is any peer to send records to.
    pub fn has_peers(&self) -> bool {
        !self.peers.is_empty()
    }

    /// Whether every peer streams and has acknowledged all that it was sent. The next records may then take
    /// another connection, since there is nothing for them to overtake.
    pub fn has_nothing_in_flight(&self) -> bool {
        self.peers.iter().all(|it| it.stage == Stage::Streaming && it.acked == it.sent && it.part_sent == 0)
    }

    /// Gives up the role. Returns the log, without its committed records, for the next role to start from.
    pub fn into_log(mut self) -> Log {
        if planted("truncate-by-watermark") {
            return Log::starting_after(Seq { epoch: self.primary_epoch, counter: self.committed });
        }
        self.log.trim(self.committed);
        self.log
    }

    /// Sets the peers to what the map of `epoch` says: `in_sync` and `learners`, both without this node.
    ///
    /// Maps may be skipped. A learner may then have been removed and added again, and have dropped its data,
    /// so its earlier acknowledgements are void. An in-sync peer cannot, since only this primary promotes.
    pub fn set_peers(&mut self, epoch: Epoch, in_sync: &[NodeId], learners: &[NodeId], now: Mono) {
        debug_assert!(epoch >= self.epoch, "maps are applied in order");
        debug_assert!(!learners.iter().any(|node| in_sync.contains(node)), "a peer has one role");
        let skipped = epoch.0 > self.epoch.0 + 1;
        self.epoch = epoch;
        self.peers.retain(|peer| in_sync.contains(&peer.node) || learners.contains(&peer.node));
        for (&node, is_in_sync) in
            in_sync.iter().map(|node| (node, true)).chain(learners.iter().map(|node| (node, false)))
        {
            match self.peers.iter_mut().find(|peer| peer.node == node) {
                Some(peer) => {
                    // A replica that was dropped, or perhaps was, has to report its position anew.
                    if !is_in_sync && (skipped || peer.in_sync || peer.stage == Stage::Diverged) {
                        (peer.stage, peer.awaits_retry, peer.acked) = (Stage::Detached, false, 0);
                    }
                    peer.in_sync = is_in_sync;
                    peer.required = is_in_sync;
                    peer.progress_at = now;
                }
                None => self.peers.push(Peer {
                    node,
                    required: is_in_sync,
                    in_sync: is_in_sync,
                    stage: Stage::Detached,
                    sent: 0,
                    acked: 0,
                    progress_at: now,
                    stopping: false,
                    stream: 0,
                    awaits_retry: false,
                    order: 0,
                    difference: None,
                    leading: None,
                    owed_bytes: 0,
                    kept_bytes: 0,
                    part_sent: 0,
                    told_committed: 0,
                }),
            }
        }
        self.advance();
    }

    /// Requires a learner's acknowledgements from now on, ahead of proposing its promotion. Returns the
    /// counter for which [`Primary::has_confirmed`] must hold first: the learner then has every write
    /// acknowledged to a client, and may become primary. `None` if it is not a learner that has caught up.
    pub fn require(&mut self, node: NodeId) -> Option<u64> {
        let peer = self.peers.iter().position(|peer| peer.node == node)?;
        let caught_up = self.has_caught_up(&self.peers[peer]);
        caught_up.then(|| {
            self.peers[peer].required = true;
            self.log.last().counter
        })
    }

    /// Whether a peer is streaming and only slightly behind.
    fn has_caught_up(&self, peer: &Peer) -> bool {
        let lag = || self.log.after(peer.acked).map_or(usize::MAX, |records| records.len_bytes());
        // One record may be of any size.
        let is_close = || peer.acked + 1 >= self.log.last().counter || lag() <= PROMOTION_LAG_BYTES_MAX;
        peer.stage == Stage::Streaming && is_close()
    }

    /// Whether everything up to `counter` is committed, and `node` has it.
    pub fn has_confirmed(&self, node: NodeId, counter: u64) -> bool {
        self.committed >= counter && self.peers.iter().any(|peer| peer.node == node && peer.acked >= counter)
    }

    /// Whether `node` has everything up to `counter`, committed or not.
    pub fn has_received(&self, node: NodeId, counter: u64) -> bool {
        self.peers
            .iter()
            .any(|peer| peer.node == node && peer.stage == Stage::Streaming && peer.acked >= counter)
    }

    /// Learners that have caught up and are not required yet.
    pub fn promotable(&self) -> impl Iterator<Item = NodeId> {
        self.peers.iter().filter(|peer| !peer.required && self.has_caught_up(peer)).map(|peer| peer.node)
    }

    /// Undoes [`Primary::require`] once the promotion can no longer be committed.
    pub fn unrequire(&mut self, node: NodeId) {
        if let Some(peer) = self.peers.iter_mut().find(|peer| peer.node == node) {
            peer.required = peer.in_sync;
            if peer.stage == Stage::Diverged && !peer.required {
                (peer.stage, peer.awaits_retry) = (Stage::Detached, false);
            }
        }
        self.advance();
    }

    /// Appends a record and returns its counter. `effects` is ignored without peers and backlog.
    pub fn append(&mut self, effects: &[u8], now: Mono) -> u64 {
        self.append_with(now, |log, seq| log.push(seq, effects))
    }

    /// Like [`Primary::append`], without a copy.
    #[cold]
    pub fn append_owned(&mut self, effects: Vec<u8>, now: Mono) -> u64 {
        self.append_with(now, |log, seq| log.push_owned(seq, effects))
    }

    /// Lets `write` add `more` bytes of effects to the record that has just been appended.
    #[inline]
    pub fn extend_last(&mut self, more: usize, write: impl FnOnce(&mut Vec<u8>)) {
        debug_assert!(self.peers.iter().all(|it| it.sent < self.log.last().counter), "it has not been sent");
        self.log.extend_last(more, write);
    }

    /// The sequence of the next record.
    #[inline]
    pub fn next_seq(&self) -> Seq {
        Seq { epoch: self.primary_epoch, counter: self.log.last().counter + 1 }
    }

    #[inline]
    fn append_with(&mut self, now: Mono, push: impl FnOnce(&mut Log, Seq)) -> u64 {
        let last = self.log.last();
        debug_assert!(last.epoch <= self.primary_epoch, "epochs never fall along a log");
        let seq = Seq { epoch: self.primary_epoch, counter: last.counter + 1 };
        if self.peers.is_empty() && self.backlog_bytes == 0 {
            // No follower will ask for this record, so only its sequence is kept.
            self.log.skip_to(seq);
            if self.durable.is_none() {
                self.committed = seq.counter;
            }
            return seq.counter;
        }
        let mut awaited = self.durable.is_some();
        for peer in &mut self.peers {
            // Only an idle, streaming peer's timer restarts; a lost peer's runs from when it was lost.
            if peer.acked >= last.counter && peer.stage == Stage::Streaming {
                peer.progress_at = now;
            }
            awaited |= peer.required;
        }
        push(&mut self.log, seq);
        self.log.limit(if self.keeps_unconfirmed { self.committed } else { u64::MAX });
        // If a peer or the disk has to confirm it, a new record commits nothing.
        if !awaited {
            self.advance();
        }
        seq.counter
    }

    /// The link to `node` was lost or re-established: whatever was in flight is gone.
    pub fn detach(&mut self, node: NodeId, now: Mono) {
        if let Some(peer) = self.peers.iter_mut().find(|peer| peer.node == node) {
            if peer.stage == Stage::Streaming {
                peer.progress_at = now;
            }
            peer.retry_later();
        }
    }

    /// Handles one answer from a peer.
    pub fn step(&mut self, from: NodeId, message: Message<'_>, now: Mono) {
        let primary_epoch = self.primary_epoch;
        let Some(index) = self.peers.iter().position(|peer| peer.node == from) else { return };
        let current = self.peers[index].stream;
        match message {
            Message::Position { primary_epoch: theirs, stream, last, usable, order, stopping }
                if theirs == primary_epoch && stream == current =>
            {
                self.peers[index].order = order;
                self.peers[index].stopping = stopping;
                self.position(index, last, usable, now);
            }
            Message::Differing { primary_epoch: theirs, stream, reached, spans }
                if theirs == primary_epoch && stream == current =>
            {
                self.differing(index, reached, &spans, now);
            }
            Message::Ack { primary_epoch: theirs, stream, counter, chunks }
                if theirs == primary_epoch && stream == current =>
            {
                self.ack(index, counter, chunks, now);
            }
            Message::Fenced { primary_epoch: theirs } if theirs > primary_epoch => self.fenced = true,
            // The peer's map lags behind: ask again at the next retry.
            Message::Behind { primary_epoch: theirs, stream }
                if theirs <= primary_epoch && stream == current =>
            {
                self.peers[index].retry_later();
            }
            _ => {}
        }
    }

    fn position(&mut self, index: usize, last: Seq, usable: bool, now: Mono) {
        let mine = self.log.last();
        let continuable = usable && self.log.continues(last);
        let peer = &mut self.peers[index];
        if peer.stage != Stage::Attaching {
            // Unsolicited: the follower found the stream broken. Attach again to learn its position.
            peer.retry_later();
            return;
        }
        (peer.progress_at, peer.part_sent) = (now, 0);
        if continuable {
            self.syncs.by_backlog += u64::from(last.counter < mine.counter);
            peer.stage = Stage::Streaming;
            peer.sent = last.counter;
            peer.acked = last.counter;
            self.advance();
        } else if peer.required {
            // A sync would first make its data unusable, while the map may still fail over to it.
            peer.stage = Stage::Diverged;
        } else {
            // The chunks will hold all that is written so far, so it needs only later records.
            peer.stage =
                Stage::Syncing { begun: false, cursor: Cursor::default(), in_flight: 0, sent_all: false };
            peer.sent = mine.counter;
            peer.acked = 0;
        }
    }

    /// Handles the answer to a Compare.
    fn differing(&mut self, index: usize, reached: u64, spans: &[Span], now: Mono) {
        let peer = &mut self.peers[index];
        if !matches!(peer.stage, Stage::Syncing { begun: true, .. }) {
            return;
        }
        let spared = peer.difference.as_mut().and_then(|difference| difference.answered(reached, spans));
        match spared {
            Some(bytes) => {
                peer.progress_at = now;
                self.syncs.bytes_spared += bytes;
            }
            // It does not match the Compare in flight: start over.
            None => peer.retry_later(),
        }
    }

    fn ack(&mut self, index: usize, counter: u64, chunks: u32, now: Mono) {
        let last = self.log.last().counter;
        let peer = &mut self.peers[index];
        if counter > last {
            // It has a record that this primary never wrote. Its position will show that it has diverged.
            return peer.retry_later();
        }
        match &mut peer.stage {
            Stage::Streaming => {}
            Stage::Syncing { in_flight, sent_all, .. } => {
                *in_flight = in_flight.saturating_sub(chunks);
                if *sent_all && *in_flight == 0 {
                    peer.stage = Stage::Streaming;
                }
            }
            Stage::Detached | Stage::Attaching | Stage::Diverged => return,
        }
        peer.acked = peer.acked.max(counter);
        peer.progress_at = now;
        self.advance();
    }

    fn advance(&mut self) {
        let last = self.log.last().counter;
        let required = self.peers.iter().filter(|peer| {
            let is_lost = peer.stage == Stage::Detached && planted("drop-the-replica-late");
            peer.required && !is_lost && !planted("acknowledge-before-replicas")
        });
        let floor = required.map(|peer| peer.acked).chain(self.durable).min().unwrap_or(last);
        self.committed = self.committed.max(floor.min(last));
        // Keep what an attached learner lacks too, or it would have to sync again. During a sync nothing is
        // resent, so what has been sent can go.
        let wanted = self
            .peers
            .iter()
            .filter(|p| p.in_sync || matches!(p.stage, Stage::Streaming | Stage::Syncing { .. }))
            .map(|p| if matches!(p.stage, Stage::Syncing { .. }) { p.sent } else { p.acked })
            .min();
        let unwanted = wanted.map_or(self.committed, |counter| counter.min(self.committed));
        self.log.trim_above(unwanted, self.backlog_bytes);
        self.check_invariants();
    }

    /// Checks, in builds with debug assertions, what holds whatever the peers send.
    fn check_invariants(&self) {
        debug_assert!(self.committed <= self.log.last().counter, "only written records are committed");
        debug_assert!(
            self.peers.iter().all(|peer| peer.required || !peer.in_sync),
            "a commit waits for every in-sync replica"
        );
        debug_assert!(
            self.peers.iter().all(|peer| peer.stream <= self.streams),
            "a stream number is never used again"
        );
    }
}

impl Peer {
    /// Whether it keeps enough records to merit a separate commit notice; else the next records carry it.
    pub fn awaits_commit(&self, committed: u64) -> bool {
        self.kept_bytes > RETAINED_BYTES_MAX && committed >= self.sent
    }

    /// Whether it keeps so many records that the commit notice is sent at once.
    pub fn keeps_much(&self, committed: u64) -> bool {
        self.kept_bytes > KEPT_BYTES_MAX && committed >= self.sent
    }

    /// Abandons whatever is in flight; the peer is attached again at the next retry.
    fn retry_later(&mut self) {
        if self.stage != Stage::Diverged {
            (self.stage, self.awaits_retry) = (Stage::Detached, true);
        }
    }
}

/// Most record bytes that a learner may lack when its promotion is proposed, which makes its acknowledgements
/// required. Under continuous writes some are always in flight.
const PROMOTION_LAG_BYTES_MAX: usize = 1024 * 1024;
/// Bytes of committed records that a peer may keep until the next timer.
const KEPT_BYTES_MAX: usize = 64 * 1024;
