//! The primary's side of [`crate::worker::blocking`]: clients of any node blocked on this node's keys.

use crate::base::{ReplyTo, SlabId, wakes};
use crate::partition::Refusal;
use crate::partition::blocked_clients::Client;
use crate::wire::Route;
use crate::worker::{Invocation, LocalRunner, Outcome};
use commands::Args;
use commands::table::Blocking;
use std::sync::atomic::Ordering;

impl LocalRunner<'_> {
    /// Registers a blocked client whose await came over a link; replies as soon as there may be data.
    pub(crate) fn run_await(
        &mut self,
        call: &Invocation<'_>,
        blocking: &'static Blocking,
        client_tag: u32,
        routes: &[Route],
    ) -> Result<Outcome, Refusal> {
        let Invocation { command, args, meta, reply_to } = *call;
        let Some((since, own)) = split_last(args) else { return Ok(Outcome::Ready) };
        let client = Client::new(blocking, Args::new(own), since, reply_to, client_tag);
        let is_ready = self.executor(meta, reply_to, |executor| {
            executor.await_data(command, blocking, Args::new(own), routes, &client)
        })?;
        Ok(if is_ready { Outcome::Ready } else { Outcome::Elsewhere })
    }

    /// Cancels an await, given its request id.
    pub(crate) fn run_cancel(&mut self, call: &Invocation<'_>, routes: &[Route]) -> Result<Outcome, Refusal> {
        let Invocation { command, args, meta, reply_to } = *call;
        let Some((id, argv)) = split_last(args) else { return Ok(Outcome::Ready) };
        // The command's own arguments are followed by the time the client blocked.
        let own = &argv[..argv.len().saturating_sub(1).max(1)];
        let awaits = ReplyTo { slot: id, ..reply_to };
        self.executor(meta, reply_to, |executor| {
            executor.cancel_await(command, Args::new(own), routes, awaits)
        })?;
        Ok(Outcome::Ready)
    }

    /// Removes the clients that blocked over a link that is gone.
    pub(crate) fn forget_blocked_on(&mut self, link: SlabId) {
        let mut woken = Vec::new();
        for cell in self.env.cells.iter() {
            cell.state.lock().forget_blocked_on_link(self.env.worker(), link, self.env.wall, &mut woken);
        }
        self.queues.deliveries.extend(woken.into_iter().map(wakes));
    }

    /// Wakes clients for data that the client woken earlier never fetched; its node may have failed.
    pub(crate) fn sweep_blocked(&mut self) {
        if !self.env.shared.clients.has_blocked.load(Ordering::Relaxed) {
            return;
        }
        let (me, workers) = (self.env.index, self.env.shared.config.workers);
        let (mut woken, mut any) = (Vec::new(), false);
        for cell in self.env.cells.iter().skip(me).step_by(workers) {
            let Some(mut state) = cell.state.try_lock() else {
                any = true;
                continue;
            };
            if !state.blocked.is_empty() {
                state.sweep_blocked(self.env.wall, &mut woken);
                any |= !state.blocked.is_empty();
            }
        }
        if !any && workers == 1 {
            self.env.shared.clients.has_blocked.store(false, Ordering::Relaxed);
        }
        self.queues.deliveries.extend(woken.into_iter().map(wakes));
    }
}

/// The number in the last argument, and the arguments before it.
pub(crate) fn split_last<'a>(args: Args<'a>) -> Option<(u64, &'a [&'a [u8]])> {
    let (last, own) = args.as_slice().split_last()?;
    let number = u64::from_le_bytes(<[u8; 8]>::try_from(*last).ok()?);
    (!own.is_empty()).then_some((number, own))
}
