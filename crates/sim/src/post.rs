//! The message queue between control planes. Each direction between two nodes keeps its order, as TCP does.
//!
//! A cut direction keeps messages for a while, as TCP retransmission does, and delivers them late or never. A
//! request may be executed although its sender only sees the link break.

use crate::world::World;
use control::simulated::Wire;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId};
use tokio::sync::oneshot;

/// How long a cut link keeps what was sent.
const KEPT_MAX: Duration = Duration::from_secs(3);

type AnswerTo = oneshot::Sender<io::Result<Vec<u8>>>;

/// A request as a control plane hands it over.
pub(crate) struct Letter {
    from: usize,
    incarnation: u64,
    to: NodeId,
    frame: Vec<u8>,
    answer: AnswerTo,
}

/// What control planes have handed over since the last collection.
pub(crate) type Outbox = Arc<Mutex<Vec<Letter>>>;

/// One process's transport to all others.
pub(crate) struct Line {
    from: usize,
    incarnation: u64,
    outbox: Outbox,
}

impl Line {
    pub(crate) fn new(from: usize, incarnation: u64, outbox: Outbox) -> Line {
        Line { from, incarnation, outbox }
    }
}

impl Wire for Line {
    fn carry(&self, to: NodeId, request: Vec<u8>, answer: AnswerTo) {
        let Line { from, incarnation, .. } = *self;
        self.outbox.lock().push(Letter { from, incarnation, to, frame: request, answer });
    }
}

/// An answer that a control plane has given.
struct Answered {
    from: usize,
    to: usize,
    answer: AnswerTo,
    result: io::Result<Vec<u8>>,
}

enum Content {
    Request { incarnation: u64, frame: Vec<u8>, answer: AnswerTo },
    Answer { answer: AnswerTo, result: io::Result<Vec<u8>> },
}

impl Content {
    fn bytes(&self) -> usize {
        match self {
            Content::Request { frame, .. } => frame.len(),
            Content::Answer { result, .. } => result.as_ref().map_or(0, Vec::len),
        }
    }
}

struct Parcel {
    sent: Mono,
    due: Mono,
    from: usize,
    to: usize,
    content: Content,
}

/// All messages in flight.
#[derive(Default)]
pub(crate) struct Post {
    pub(crate) outbox: Outbox,
    answered: Arc<Mutex<Vec<Answered>>>,
    under_way: Vec<Parcel>,
    /// When the last of each direction arrives.
    last: BTreeMap<(usize, usize), Mono>,
    /// Bytes that each node has sent, while they are counted.
    pub(crate) sent: Vec<u64>,
}

impl World {
    /// Takes over what the control planes have sent.
    pub(crate) fn collect_post(&mut self) {
        let letters = std::mem::take(&mut *self.post.outbox.lock());
        for Letter { from, incarnation, to, frame, answer } in letters {
            let (id, to) = (to, crate::machine::index_of(to));
            if self.machines[to].id != id {
                // The node at that address now has another id, and refuses.
                let refused = Err(io::Error::from(io::ErrorKind::ConnectionRefused));
                self.send(to, from, Content::Answer { answer, result: refused });
                continue;
            }
            if self.random.chance(self.conditions.loss) {
                // The link breaks: before the request has arrived, or after.
                let reset = || io::Error::from(io::ErrorKind::ConnectionReset);
                if self.random.chance(0.5) {
                    let (unheard, _) = oneshot::channel();
                    self.send(from, to, Content::Request { incarnation, frame, answer: unheard });
                }
                self.send(to, from, Content::Answer { answer, result: Err(reset()) });
                continue;
            }
            self.send(from, to, Content::Request { incarnation, frame, answer });
        }
        let answered = std::mem::take(&mut *self.post.answered.lock());
        for Answered { from, to, answer, result } in answered {
            self.send(from, to, Content::Answer { answer, result });
        }
    }

    fn send(&mut self, from: usize, to: usize, content: Content) {
        if let Some(sent) = self.post.sent.get_mut(from) {
            *sent += content.bytes() as u64;
        }
        let arrives = self.now + self.delay() + self.conditions.lateness(to);
        let last = self.post.last.entry((from, to)).or_default();
        let due = arrives.max(*last);
        *last = due;
        if self.stops_next == Some(to) && matches!(content, Content::Answer { .. }) {
            self.stops_next = None;
            self.stop(to);
        }
        self.post.under_way.push(Parcel { sent: self.now, due, from, to, content });
    }

    /// Hands over what has arrived.
    pub(crate) fn deliver_post(&mut self) {
        let now = self.now;
        let all = std::mem::take(&mut self.post.under_way);
        let (arriving, waiting): (Vec<_>, Vec<_>) = all.into_iter().partition(|parcel| {
            parcel.due <= now
                && !self.conditions.is_cut(parcel.from, parcel.to)
                && self.machines[parcel.to].runs_control()
        });
        self.post.under_way = waiting;
        self.post.under_way.retain(|parcel| now.since(parcel.sent) < KEPT_MAX);
        for parcel in arriving {
            self.trace.note(&[1, parcel.from as u64, parcel.to as u64]);
            match parcel.content {
                Content::Answer { answer, result } => {
                    // The sender may have given up, or its process has ended.
                    let _ = answer.send(result);
                }
                Content::Request { incarnation, frame, answer } => {
                    let asker = (self.machines[parcel.from].id, incarnation);
                    let Some(process) = &self.machines[parcel.to].process else {
                        let refused = Err(io::Error::from(io::ErrorKind::ConnectionRefused));
                        self.send(parcel.to, parcel.from, Content::Answer { answer, result: refused });
                        continue;
                    };
                    let (control, answered) = (process.control.clone(), Arc::clone(&self.post.answered));
                    let (from, to) = (parcel.to, parcel.from);
                    process.runtime.spawn(async move {
                        let result = control.answer(asker, &frame).await;
                        answered.lock().push(Answered { from, to, answer, result });
                    });
                }
            }
        }
    }
}
