//! The primary's side of [`crate::worker::route::blocking`]: clients of any node blocked on this node's keys.

use crate::base::{ReplyTo, SlabId, wakes};
use crate::partition::Refusal;
use crate::partition::blocked_clients::Client;
use crate::wire::poll::Polled;
use crate::wire::{Request, Route};
use crate::worker::admit::stores::agrees_with_routes;
use crate::worker::execute::LocalRunner;
use crate::worker::request::{Outcome, meta_of};
use commands::table::Blocking;
use commands::{Args, Command, Run};
use std::sync::atomic::Ordering;

impl LocalRunner<'_> {
    /// Registers a blocked client of any node; replies as soon as there may be data.
    pub(crate) fn run_await(
        &mut self,
        request: &Request,
        blocked_at: u64,
        client_tag: u32,
        routes: &[Route],
        reply_to: ReplyTo,
    ) -> Result<Outcome, Refusal> {
        let argv = request.argv.slices();
        let args = Args::new(&argv);
        let (command, blocking) = row_of(args);
        let meta = meta_of(request, self.env.now);
        if routes.is_empty() || !agrees_with_routes(self.env, &command.awaited(), args, &meta, routes) {
            return Err(Refusal::Stale);
        }
        let client = Client::new(blocking, args, blocked_at, reply_to, client_tag);
        let is_ready = self.executor(&meta, reply_to, |executor| {
            executor.await_data(command, blocking, args, routes, &client)
        })?;
        Ok(if is_ready { Outcome::Ready } else { Outcome::Elsewhere })
    }

    /// Finds out what its keys hold for a client of any node.
    pub(crate) fn run_poll(
        &mut self,
        request: &Request,
        blocked_at: u64,
        client_tag: u32,
        routes: &[Route],
        reply_to: ReplyTo,
    ) -> Result<Polled, Refusal> {
        let argv = request.argv.slices();
        let args = Args::new(&argv);
        let (command, blocking) = row_of(args);
        let meta = meta_of(request, self.env.now);
        let client = Client::new(blocking, args, blocked_at, reply_to, client_tag);
        self.executor(&meta, reply_to, |executor| executor.poll(command, args, routes, &client))
    }

    /// Cancels the await whose reply would go to `reply_to`.
    pub(crate) fn cancel_await(
        &mut self,
        request: &Request,
        routes: &[Route],
        blocked_at: u64,
        reply_to: ReplyTo,
    ) -> Result<(), Refusal> {
        if routes.is_empty() {
            return Ok(());
        }
        let argv = request.argv.slices();
        let args = Args::new(&argv);
        let (command, _) = row_of(args);
        let meta = meta_of(request, self.env.now);
        self.executor(&meta, reply_to, |executor| {
            executor.cancel_await(command, args, routes, blocked_at, reply_to)
        })
    }

    /// Removes the clients that blocked over a link that is gone.
    pub(crate) fn forget_blocked_on(&mut self, link: SlabId) {
        let mut woken = Vec::new();
        for handle in self.env.partition_locks.iter() {
            handle.state.lock().forget_blocked_on_link(self.env.worker(), link, self.env.wall, &mut woken);
        }
        self.queues.deliveries.extend(woken.into_iter().map(wakes));
    }

    /// Wakes clients for data that the client woken earlier never fetched; its node may have failed.
    /// Returns whether the next sweep has work too.
    pub(crate) fn sweep_blocked(&mut self, is_thorough: bool) -> bool {
        if !self.env.shared.clients.has_blocked.load(Ordering::Relaxed) {
            return false;
        }
        let me = self.env.index;
        let workers = self.env.node.config.workers;
        let mut woken = Vec::new();
        let (mut any, mut has_work) = (false, false);
        for handle in self.env.partition_locks.iter().skip(me).step_by(workers) {
            let Some(mut state) = handle.state.try_lock() else {
                (any, has_work) = (true, true);
                continue;
            };
            if !state.blocked.is_empty() {
                has_work |= state.sweep_blocked(self.env.wall, is_thorough, &mut woken);
                any |= !state.blocked.is_empty();
            }
        }
        if !any && workers == 1 {
            self.env.shared.clients.has_blocked.store(false, Ordering::Relaxed);
        }
        self.queues.deliveries.extend(woken.into_iter().map(wakes));
        has_work
    }
}

/// The row of an awaited command.
fn row_of(args: Args<'_>) -> (&'static Command, &'static Blocking) {
    match commands::find(args) {
        Ok(command @ Command { run: Run::Blocking(blocking), .. }) => (command, blocking),
        _ => unreachable!("an await of another command is refused at decoding"),
    }
}
