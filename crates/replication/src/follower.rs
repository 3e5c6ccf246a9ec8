//! A follower: applies the primary's stream to its store and acknowledges its progress.

use crate::difference::salt;
use crate::records::only_record;
use crate::{Log, Message, Records, Span, SpanDigest};
use stdx::{Epoch, Seq, planted};

/// The store behind a follower.
pub trait Applier {
    /// Identifies the key order: stores with equal numbers have each key at the same position. 0 if empty.
    fn order(&self) -> u64;
    /// Whether a record gives keys other positions, so that an unfinished sync would miss some.
    fn moves_keys(&self, _effects: &[u8]) -> bool {
        false
    }
    /// Starts a sync: chunks follow, interleaved with the records after `at`. Drops all data unless `keep`
    /// retains it for comparison; data from [`crate::ChunkSource::append_unordered`] is always dropped.
    fn begin(&mut self, at: Seq, keep: bool);
    /// Compares the store with consecutive spans starting at `from`. Returns the position reached (always
    /// past `from`) and the spans that differ. Those will be replaced; equal spans count as synced.
    fn compare(&mut self, from: u64, spans: &[SpanDigest], salt: u64) -> (u64, Vec<Span>);
    /// Applies the effects of a record; false if they are corrupt.
    fn record(&mut self, seq: Seq, effects: &[u8]) -> bool;
    /// Clears the span `replaces` and applies a chunk; the last one completes the sync. False if corrupt.
    fn chunk(&mut self, replaces: Option<Span>, effects: &[u8], is_last: bool) -> bool;
}

/// Whether the follower's data is complete.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stage {
    /// Complete up to its last record.
    Usable,
    /// A sync is in progress; the data must not be used.
    Syncing,
}

/// One partition's follower (an in-sync replica or a learner: it cannot tell, and need not).
#[derive(Debug)]
pub struct Follower {
    primary_epoch: Epoch,
    /// The current stream: the one attached last.
    stream: u64,
    /// It has reported the stream as broken and ignores the rest of it.
    broken: bool,
    stage: Stage,
    log: Log,
    committed: u64,
    /// What its present primary has reported as committed; `committed` may stem from an earlier one.
    confirmed: u64,
    /// The parts of a long record received so far.
    parts: Vec<u8>,
}

impl Follower {
    /// Follows the primary of `primary_epoch`, starting from data that ends with `log`.
    pub fn new(primary_epoch: Epoch, log: Log, stage: Stage) -> Follower {
        let committed = log.base_counter();
        Follower {
            primary_epoch,
            stream: 0,
            broken: false,
            stage,
            log,
            committed,
            confirmed: 0,
            parts: Vec::new(),
        }
    }

    /// The primary epoch that this follower accepts.
    pub fn primary_epoch(&self) -> Epoch {
        self.primary_epoch
    }

    /// Whether its data is complete.
    pub fn stage(&self) -> Stage {
        self.stage
    }

    /// Last record applied.
    pub fn last(&self) -> Seq {
        self.log.last()
    }

    /// Counter up to which its primary has reported the records as committed.
    #[inline]
    pub fn confirmed(&self) -> u64 {
        self.confirmed
    }

    /// Its primary reports that the records up to `counter` are committed.
    pub fn confirm(&mut self, counter: u64) {
        self.confirmed = self.confirmed.max(counter);
    }

    /// The records after [`Follower::confirmed`]; `None` if it does not keep them all.
    pub fn unconfirmed(&self) -> Option<Records<'_>> {
        self.log.after(self.confirmed)
    }

    /// Gives up the role; the log and stage are what the next role starts from.
    pub fn into_parts(self) -> (Log, Stage) {
        (self.log, self.stage)
    }

    /// Handles one message from the primary and returns the answer, if one is due.
    pub fn step(&mut self, message: Message<'_>, copy: &mut dyn Applier) -> Option<Message<'static>> {
        // Ignore answers meant for a primary: this node no longer has that role.
        let (theirs, stream) = message.sent_by_primary()?;
        if theirs < self.primary_epoch && !planted("skip-the-fence") {
            return Some(Message::Fenced { primary_epoch: self.primary_epoch });
        }
        if theirs > self.primary_epoch {
            return Some(Message::Behind { primary_epoch: self.primary_epoch, stream });
        }
        if matches!(message, Message::Attach { .. }) && stream >= self.stream {
            (self.stream, self.broken, self.parts) = (stream, false, Vec::new());
            return Some(self.position(copy));
        }
        if stream > self.stream {
            // Attached before this node lost and regained the role within one primary epoch.
            self.stream = stream;
            return self.complain(copy);
        }
        if stream < self.stream || self.broken {
            return None;
        }
        match message {
            Message::Records { committed, records, .. } => self.records(committed, &records, copy),
            Message::RecordPart { left, bytes, .. } => self.record_part(left, &bytes, copy),
            Message::SyncBegin { at, keep, .. } => {
                copy.begin(at, keep);
                self.log = Log::starting_after(at);
                self.stage = Stage::Syncing;
                None
            }
            Message::Compare { from, spans, .. } => self.compare(from, &spans, copy),
            Message::Chunk { replaces, effects, done, .. } => self.chunk(replaces, &effects, done, copy),
            _ => None,
        }
    }

    fn position(&self, copy: &dyn Applier) -> Message<'static> {
        let last = self.log.last();
        let usable = self.stage == Stage::Usable;
        let order = copy.order();
        Message::Position {
            primary_epoch: self.primary_epoch,
            stream: self.stream,
            last,
            usable,
            order,
            stopping: false,
        }
    }

    /// Reports once that the stream does not fit the data, then waits for a new Attach.
    fn complain(&mut self, copy: &dyn Applier) -> Option<Message<'static>> {
        (self.broken, self.parts) = (true, Vec::new());
        Some(self.position(copy))
    }

    fn records(
        &mut self,
        committed: u64,
        records: &Records<'_>,
        copy: &mut dyn Applier,
    ) -> Option<Message<'static>> {
        for (seq, effects) in records.iter() {
            let expected = self.log.last().counter + 1;
            if seq.counter < expected {
                // Applied already, and effects are not idempotent.
                continue;
            }
            if seq.counter > expected {
                // A gap. Keep the data usable: it is intact, and may be all that is left if the primary dies.
                return self.complain(copy);
            }
            if !self.apply(copy, seq, effects) {
                // A part of the record may be applied, so only a sync makes the data usable again.
                self.stage = Stage::Syncing;
                return self.complain(copy);
            }
            self.log.push(seq, effects);
        }
        self.committed = self.committed.max(committed);
        self.confirm(committed);
        self.log.trim(self.committed);
        self.log.limit(u64::MAX);
        Some(self.ack(0))
    }

    /// False if the data needs a sync.
    fn apply(&self, copy: &mut dyn Applier, seq: Seq, effects: &[u8]) -> bool {
        let is_torn =
            self.stage != Stage::Usable && copy.moves_keys(effects) && !stdx::planted("swap-within-a-sync");
        !is_torn && copy.record(seq, effects)
    }

    fn record_part(&mut self, left: u64, bytes: &[u8], copy: &mut dyn Applier) -> Option<Message<'static>> {
        let Ok(left) = u32::try_from(left) else { return self.complain(copy) };
        self.parts.reserve_exact(bytes.len() + left as usize);
        self.parts.extend_from_slice(bytes);
        if left > 0 {
            return Some(self.ack(0));
        }
        let encoded = std::mem::take(&mut self.parts);
        let Some((seq, effects)) =
            only_record(&encoded).filter(|(seq, _)| seq.counter == self.log.last().counter + 1)
        else {
            return self.complain(copy);
        };
        if !self.apply(copy, seq, effects) {
            self.stage = Stage::Syncing;
            return self.complain(copy);
        }
        self.log.push_encoded(seq, encoded);
        self.log.limit(u64::MAX);
        Some(self.ack(0))
    }

    /// Bytes of records kept because they may be uncommitted or are only partly received.
    pub fn kept_bytes(&self) -> usize {
        self.log.bytes() + self.parts.capacity()
    }

    /// Abandons an unfinished sync; the primary has to start over.
    pub fn give_up_copy(&mut self, copy: &mut dyn Applier) -> Option<Message<'static>> {
        copy.begin(self.log.last(), false);
        self.stage = Stage::Syncing;
        self.complain(copy)
    }

    fn compare(
        &mut self,
        from: u64,
        spans: &[SpanDigest],
        copy: &mut dyn Applier,
    ) -> Option<Message<'static>> {
        if self.stage != Stage::Syncing {
            return self.complain(copy);
        }
        let (reached, spans) = copy.compare(from, spans, salt(self.primary_epoch, self.stream));
        Some(Message::Differing { primary_epoch: self.primary_epoch, stream: self.stream, reached, spans })
    }

    fn chunk(
        &mut self,
        replaces: Option<Span>,
        effects: &[u8],
        done: bool,
        copy: &mut dyn Applier,
    ) -> Option<Message<'static>> {
        if self.stage != Stage::Syncing || !copy.chunk(replaces, effects, done) {
            return self.complain(copy);
        }
        if done {
            self.stage = Stage::Usable;
        }
        Some(self.ack(1))
    }

    fn ack(&self, chunks: u32) -> Message<'static> {
        debug_assert!(!self.broken, "nothing of a broken stream is acknowledged");
        Message::Ack {
            primary_epoch: self.primary_epoch,
            stream: self.stream,
            counter: self.log.last().counter,
            chunks,
        }
    }
}
