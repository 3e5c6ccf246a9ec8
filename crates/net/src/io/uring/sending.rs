//! The loop's sends: what the worker has put out, and what follows when a send ends.

use super::{Loop, Outgoing, SendMode, Sending, Token};
use crate::io::sockets::Place;
use node::Flush;
use std::io;

/// Longer outputs start as `Patient` sends: a socket takes a few hundred kilobytes at best without waiting.
const PROMPT_BYTES_MAX: usize = 64 * 1024;

impl Loop {
    pub(super) fn flush(&mut self) -> io::Result<()> {
        loop {
            let mut flush = std::mem::take(&mut self.flushing);
            self.core.worker.take_flush(&mut flush);
            if flush.is_empty() {
                self.flushing = flush;
                return Ok(());
            }
            for flush in flush.drain(..) {
                let place = match flush {
                    Flush::Connection(key) => Place::Client(key),
                    Flush::Link(key) => Place::Link(key),
                };
                if let Some(index) = self.places.get(place) {
                    self.write(index)?;
                }
            }
            self.flushing = flush;
        }
    }

    /// Sends what there is to send, and closes what is done.
    pub(super) fn write(&mut self, index: usize) -> io::Result<()> {
        let Some(socket) = self.sockets.get_mut(index) else { return Ok(()) };
        if socket.closed {
            return Ok(());
        }
        let (place, ended) = (socket.place, socket.ended);
        if matches!(place, Place::Link(_)) && (ended || self.core.is_closing(place)) {
            // A link's remaining output is useless once the peer is gone.
            return self.close(index);
        }
        if matches!(socket.sending, Sending::No) && socket.session.is_none() {
            self.core.send_shared(place, &socket.stream);
        }
        let Some(output) = self.core.output(place) else { return self.close(index) };
        match socket.sending {
            Sending::No if output.is_empty() => return self.finish(index, 0),
            Sending::No => {}
            Sending::Prompt => {
                self.hurry = true;
                return Ok(());
            }
            // The worker has thrown the rest away: the client reads too slowly, or was killed.
            Sending::Patient { last: false, .. } if output.is_empty() && self.core.is_closing(place) => {
                return self.close(index);
            }
            Sending::Patient { .. } => return self.steer(index),
        }
        let output = std::mem::take(output);
        let outgoing = Outgoing::new(match &mut socket.session {
            Some(session) => session.seal(output),
            None => output,
        });
        let last = ended || self.core.is_closing(place);
        let prompt = !last && outgoing.unsent().len() <= PROMPT_BYTES_MAX;
        let send_mode = if prompt { SendMode::Prompt } else { SendMode::Patient };
        // A successful prompt send causes no wake-up.
        self.hurry |= prompt && self.core.awaits_send(place);
        if !prompt {
            self.core.still_sends(place, outgoing.unsent().len());
        }
        let id = self.ring.send(&socket.stream, socket.token(index), outgoing, send_mode)?;
        socket.sending = if prompt { Sending::Prompt } else { Sending::Patient { id, last } };
        self.steer(index)
    }

    pub(super) fn sent(
        &mut self,
        token: Token,
        outgoing: Outgoing,
        error: Option<io::Error>,
    ) -> io::Result<()> {
        let index = token.index as usize;
        let socket = self.sockets.get_mut(index).filter(|socket| socket.generation == token.generation);
        let Some(socket) = socket else { return Ok(()) };
        let place = socket.place;
        if socket.closed {
            socket.sending = Sending::No;
            self.reap(index);
            return Ok(());
        }
        if let Some(error) = error {
            tracing::debug!(%error, "sending");
            socket.sending = Sending::No;
            return self.close(index);
        }
        if !outgoing.unsent().is_empty() {
            let last = match socket.sending {
                Sending::Patient { last, .. } => last,
                _ => false,
            };
            self.core.still_sends(place, outgoing.unsent().len());
            if let Place::Client(key) = place {
                self.core.worker.has_sent(key);
            }
            let id = self.ring.send(&socket.stream, token, outgoing, SendMode::Patient)?;
            socket.sending = Sending::Patient { id, last };
            return Ok(());
        }
        if matches!(std::mem::replace(&mut socket.sending, Sending::No), Sending::Patient { .. }) {
            self.core.still_sends(place, 0);
        }
        let sent = outgoing.len_sent();
        if socket.session.is_none() {
            self.core.send_shared(place, &socket.stream);
        }
        let Some(output) = self.core.output(place) else { return self.close(index) };
        let buffer = outgoing.into_buffer();
        if output.is_empty() {
            if output.capacity() < buffer.capacity() {
                *output = buffer;
            }
            return self.finish(index, sent);
        }
        self.core.sent(place, sent, false, false);
        self.write(index)?;
        // A busy link has two buffers, which take turns.
        if matches!(place, Place::Link(_))
            && let Some(output) = self.core.output(place).filter(|it| it.capacity() == 0)
        {
            *output = buffer;
        }
        Ok(())
    }

    /// Everything is sent: closes the socket if that was the last, otherwise goes on receiving.
    fn finish(&mut self, index: usize, sent: usize) -> io::Result<()> {
        let Some(socket) = self.sockets.get(index) else { return Ok(()) };
        let (place, ended) = (socket.place, socket.ended);
        if self.core.sent(place, sent, true, ended) { self.close(index) } else { self.steer(index) }
    }
}
