//! A worker's part in a change of the cluster's role: it reports when its writes have ended for a planned switch, lets
//! no earlier write slip through afterwards, and holds the replies to `REPLICAOF` and `FAILOVER` until their outcome.

use crate::admit::standby::{is_current_link, must_not_read, must_not_run};
use crate::base::{Delivery, Owner, ReplyTo};
use crate::shared::Routing;
use crate::transaction::decode_transaction;
use crate::transaction::locks::Mode;
use crate::wire::{Message, Request, Scope};
use crate::worker::Worker;
use crate::worker::route::metadata::await_followers;
use commands::agree::Subject;
use commands::site::Awaited;
use commands::{Args, Command};
use protocol::{Reply, Version};
use stdx::planted;

const CUT_OFF: &str =
    "this node has lost its cluster, so it cannot tell the outcome. See INFO replication at another";

/// A command whose change of the site was agreed in `version`.
pub(crate) struct Waiter {
    pub(super) awaited: Awaited,
    pub(super) version: u64,
    pub(super) reply_to: ReplyTo,
}

/// Applies what the new map has changed about the site.
pub(crate) fn follow_site(worker: &Worker, before: &Routing) {
    let (was, site) = (&before.site, &worker.env.routing.site);
    // A blocked client could write at any later time.
    if site.source.is_some() && was.source.is_none()
        || site.is_syncing && !was.is_syncing
        || site.switch.is_some() && site.switches != was.switches
    {
        worker.clients.unblock_all(&worker.env);
    }
}

/// Runs periodically.
pub(crate) fn advance_site(worker: &mut Worker) {
    let site = &worker.env.routing.site;
    if site.switch.is_some() && (!has_writes(worker) || planted("switch-with-writes-in-flight")) {
        worker.env.shared.sites.note_stopped(worker.env.index, site.switches);
    }
    for waiter in std::mem::take(&mut worker.site_waiters) {
        let routing = std::sync::Arc::clone(&worker.env.routing);
        let version = routing.map.site.version;
        let outcome = routing.site.outcome_of(waiter.awaited).filter(|_| version >= waiter.version);
        match outcome.or(worker.env.node.serving.is_cut_off().then_some(Err(CUT_OFF))) {
            None => worker.site_waiters.push(waiter),
            Some(Ok(())) => {
                await_followers(
                    worker,
                    Subject::Site,
                    version,
                    waiter.reply_to,
                    protocol::reply::OK.to_vec(),
                );
            }
            Some(Err(reason)) => {
                let mut reply = Vec::new();
                Reply::new(&mut reply, Version::Resp2).error(&format!("ERR {reason}"));
                worker.queues.deliveries.push_back((waiter.reply_to, Delivery::Bytes(reply)));
            }
        }
    }
}

/// Whether a write that this worker has admitted may still take effect.
fn has_writes(worker: &Worker) -> bool {
    let may_write = |message: &Message| match message {
        Message::Command(request) => writes(request),
        // It may be fetching the script of a command.
        Message::Query(_) => true,
        _ => false,
    };
    worker.deferred.iter().map(|it| &it.message).chain(worker.peers.forwarded()).any(may_write)
        || worker.transactions.has_writes()
        || worker.blocking.has_writes()
}

pub(super) fn writes(request: &Request) -> bool {
    has_command(request, |it| Mode::of(it).writes())
}

fn has_command(request: &Request, is_it: impl Fn(&Command) -> bool) -> bool {
    let argv: Vec<&[u8]> = request.argv.iter().collect();
    let args = Args::new(&argv);
    match request.scope {
        Scope::Multi => decode_transaction(args)
            .is_some_and(|plan| plan.commands.iter().any(|it| it.command.as_ref().is_ok_and(|it| is_it(it)))),
        scope => scope.command(args).is_some_and(is_it),
    }
}

/// The error for a deferred request that an earlier map has admitted, and that the cluster's present role forbids.
#[cold]
pub(super) fn late_refusal(worker: &Worker, request: &Request, reply_to: ReplyTo) -> Option<&'static str> {
    let site = &worker.env.routing.site;
    let is_link = match worker.fan_outs.root(reply_to).owner {
        Owner::Connection(key) => worker
            .clients
            .get(key)
            .is_some_and(|it| is_current_link(&worker.env.shared.sites, site, &it.session)),
        _ => false,
    };
    if is_link {
        None
    } else if has_command(request, |it| must_not_run(site, it)) {
        Some(commands::server::standby::READ_ONLY)
    } else {
        has_command(request, |it| must_not_read(site, it)).then_some(crate::admit::LOADING)
    }
}
