//! The worker's end of [pipes](crate::Pipe): it does for them what a driver does for sockets.

use crate::base::{Counter, SlabId};
use crate::shared::pipe::{Channel, PipeClosed};
use crate::worker::Worker;
use crate::worker::connection::{Connection, PipeEnd};
use crate::worker::queues::Flush;
use commands::session::Session;
use std::sync::Arc;
use std::task::Waker;

/// Input is appended in pieces, like that of a socket, so that a long pipeline is not moved as one buffer.
const PIECE_BYTES: usize = 64 * 1024;

/// Takes up what the caller has done since the last time.
pub(crate) fn serve_pipe(worker: &mut Worker, channel: &Arc<Channel>) {
    let mut state = channel.state.lock();
    let input = std::mem::take(&mut state.input);
    let reservation = state.reservation.take();
    let known = state.connection;
    let is_dropped = state.is_dropped;
    if state.closed.is_some() {
        return;
    }
    drop(state);
    let conn_id = match known.map_or_else(|| accept_pipe(worker, channel), Ok) {
        Ok(conn_id) => conn_id,
        Err(reason) => return channel.close(reason),
    };
    if let Some(connection) = worker.clients.get_mut(conn_id).filter(|_| reservation.is_some()) {
        (connection.flow.reservation, connection.flow.is_spent) = (reservation, false);
    }
    for commands in input {
        for piece in commands.chunks(PIECE_BYTES) {
            worker.input(conn_id).into_iter().for_each(|input| input.extend_from_slice(piece));
        }
        worker.count_io(conn_id, commands.len() as u64, 0);
        drop(commands);
        worker.process(conn_id);
    }
    if is_dropped {
        return close_pipe(worker, conn_id, channel);
    }
    worker.has_sent(conn_id);
    worker.clients.flush_now(&mut worker.queues, conn_id);
}

fn accept_pipe(worker: &mut Worker, channel: &Arc<Channel>) -> Result<SlabId, PipeClosed> {
    let shared = &worker.env.shared;
    let generation = shared.users.generation();
    let user = shared.users.users().get(&channel.user).filter(|user| user.is_enabled()).cloned();
    let user = user.ok_or(PipeClosed::NoUser)?;
    let mut records = shared.clients.records.lock();
    if records.len() >= worker.env.limits.clients_max {
        worker.env.stat(Counter::RejectedConnections, 1);
        return Err(PipeClosed::TooManyClients);
    }
    let addr = channel.peer.to_string();
    let laddr = "?:0".to_owned();
    let mut session = Session::new(shared.clients.next_id(), addr, laddr, worker.env.now, user);
    (session.authenticated, session.users_seen, session.name) = (true, generation, b"http".to_vec());
    let mut connection = Connection::new(session);
    connection.pipe = Some(PipeEnd(Arc::clone(channel)));
    let conn_id = worker.clients.register(&worker.env, &mut records, connection);
    drop(records);
    // An HTTP client cannot follow MOVED.
    worker.env.set_shard_view(conn_id, Some(false));
    worker.clients.pipes += 1;
    channel.state.lock().connection = Some(conn_id);
    Ok(conn_id)
}

/// Passes on the output of the pipes among `places`. A driver finds no socket for those, and skips them.
#[inline]
pub(crate) fn flush_pipes(worker: &mut Worker, places: &[Flush]) {
    if worker.clients.pipes == 0 {
        return;
    }
    for place in places {
        if let Flush::Connection(conn_id) = *place
            && let Some(connection) = worker.clients.get(conn_id).filter(|it| !it.is_gone)
            && let Some(PipeEnd(channel)) = &connection.pipe
        {
            flush_pipe(worker, conn_id, &Arc::clone(channel));
        }
    }
}

fn flush_pipe(worker: &mut Worker, conn_id: SlabId, channel: &Channel) {
    if !channel.state.lock().is_unread {
        let output = worker.output(conn_id).map(std::mem::take).unwrap_or_default();
        worker.still_sends(conn_id, 0);
        worker.still_sends(conn_id, output.len());
        worker.count_io(conn_id, 0, output.len() as u64);
        worker.trim(conn_id);
        if !output.is_empty() {
            let mut state = channel.state.lock();
            (state.output, state.is_unread) = (output, true);
            state.db = worker.clients.get(conn_id).map_or(0, |connection| connection.session.db);
            state.reader.take().into_iter().for_each(Waker::wake);
        }
    }
    if worker.is_closing(conn_id) && worker.output(conn_id).is_none_or(|output| output.is_empty()) {
        close_pipe(worker, conn_id, channel);
    }
}

fn close_pipe(worker: &mut Worker, conn_id: SlabId, channel: &Channel) {
    channel.close(PipeClosed::Disconnected);
    worker.clients.pipes -= 1;
    worker.closed(conn_id);
}
