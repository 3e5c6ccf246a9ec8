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
pub(crate) struct QueuedRequest {
    from: usize,
    incarnation: u64,
    to: NodeId,
    frame: Vec<u8>,
    answer: AnswerTo,
}

/// What control planes have handed over since the last collection.
pub(crate) type Outbox = Arc<Mutex<Vec<QueuedRequest>>>;

/// One process's transport to all others.
pub(crate) struct QueueWire {
    from: usize,
    incarnation: u64,
    outbox: Outbox,
}

impl QueueWire {
    pub(crate) fn new(from: usize, incarnation: u64, outbox: Outbox) -> QueueWire {
        QueueWire { from, incarnation, outbox }
    }
}

impl Wire for QueueWire {
    fn carry(&self, to: NodeId, request: Vec<u8>, answer: AnswerTo) {
        let QueueWire { from, incarnation, .. } = *self;
        self.outbox.lock().push(QueuedRequest { from, incarnation, to, frame: request, answer });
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

struct Message {
    sent: Mono,
    due: Mono,
    from: usize,
    to: usize,
    content: Content,
}

/// All messages in flight.
#[derive(Default)]
pub(crate) struct MessageQueue {
    pub(crate) outbox: Outbox,
    answered: Arc<Mutex<Vec<Answered>>>,
    in_flight: Vec<Message>,
    /// When the last of each direction arrives.
    last: BTreeMap<(usize, usize), Mono>,
    /// Bytes that each node has sent, while they are counted.
    pub(crate) sent: Vec<u64>,
}

impl World {
    /// Takes over what the control planes have sent.
    pub(crate) fn collect_messages(&mut self) {
        let requests = std::mem::take(&mut *self.messages.outbox.lock());
        for QueuedRequest { from, incarnation, to, frame, answer } in requests {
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
        let answered = std::mem::take(&mut *self.messages.answered.lock());
        for Answered { from, to, answer, result } in answered {
            self.send(from, to, Content::Answer { answer, result });
        }
    }

    fn send(&mut self, from: usize, to: usize, content: Content) {
        if let Some(sent) = self.messages.sent.get_mut(from) {
            *sent += content.bytes() as u64;
        }
        let arrives = self.now + self.delay() + self.conditions.lateness(to);
        let last = self.messages.last.entry((from, to)).or_default();
        let due = arrives.max(*last);
        *last = due;
        if self.stops_next == Some(to) && matches!(content, Content::Answer { .. }) {
            self.stops_next = None;
            self.stop(to);
            self.note_struck(super::faults::Fault::StopShort);
        }
        self.messages.in_flight.push(Message { sent: self.now, due, from, to, content });
    }

    /// Hands over what has arrived.
    pub(crate) fn deliver_messages(&mut self) {
        let now = self.now;
        let all = std::mem::take(&mut self.messages.in_flight);
        let (arriving, waiting): (Vec<_>, Vec<_>) = all.into_iter().partition(|message| {
            message.due <= now
                && !self.conditions.is_cut(message.from, message.to)
                && self.machines[message.to].runs_control()
        });
        self.messages.in_flight = waiting;
        self.messages.in_flight.retain(|message| now.since(message.sent) < KEPT_MAX);
        for message in arriving {
            self.trace.note(&[1, message.from as u64, message.to as u64]);
            match message.content {
                Content::Answer { answer, result } => {
                    // The sender may have given up, or its process has ended.
                    let _ = answer.send(result);
                }
                Content::Request { incarnation, frame, answer } => {
                    let asker = (self.machines[message.from].id, incarnation);
                    let Some(process) = &self.machines[message.to].process else {
                        let refused = Err(io::Error::from(io::ErrorKind::ConnectionRefused));
                        self.send(message.to, message.from, Content::Answer { answer, result: refused });
                        continue;
                    };
                    let (control, answered) = (process.control.clone(), Arc::clone(&self.messages.answered));
                    let (from, to) = (message.to, message.from);
                    process.runtime.spawn(async move {
                        let result = control.answer(asker, &frame).await;
                        answered.lock().push(Answered { from, to, answer, result });
                    });
                }
            }
        }
    }
}
