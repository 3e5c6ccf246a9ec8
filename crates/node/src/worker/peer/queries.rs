//! Answers queries ([`crate::wire::query`]).

use crate::base::{Argv, Delivery, Invalidation, Owner, ReplyTo};
use crate::shared::Mail;
use crate::shared::remote_subscriptions::Link;
use crate::wire::query::{Query, SubscriptionChange};
use crate::worker::Worker;
use commands::acl::User;
use commands::session::{Session, SessionCtx};
use commands::{Args, Run};
use protocol::{Reply, Version};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

const UNKNOWN: &str = "ERR a node sent a query that this version does not know";
const YES: &[u8] = b":1\r\n";
const NO: &[u8] = b":0\r\n";

impl Worker {
    /// Answers a query, now or later.
    pub(crate) fn serve_query(&mut self, query: &Query, reply_to: ReplyTo) {
        let shared = &self.env.shared;
        let mut bytes = Vec::new();
        let mut reply = Reply::new(&mut bytes, Version::Resp2);
        match query {
            Query::Replicated => return self.await_replicas(reply_to),
            Query::Durable => return self.await_disk(reply_to),
            Query::Client { arguments } => self.run_client_subcommand(arguments, &mut reply),
            Query::Invalidate { client, keys } => self.invalidate(*client, keys, &mut reply),
            Query::Watches(renewals) => {
                self.env.renew_watches(renewals);
                reply.ok();
            }
            Query::KeyCounts => shared.count_keys().encode(&mut reply),
            Query::Confirmed => shared.confirmed_so_far().encode(&mut reply),
            Query::Pause => shared.clients.pauses.lock().report(self.env.now).encode(&mut reply),
            Query::StoreUsage { report } => match shared.exchange_usage(report) {
                Some(own) => reply.bulk(&own),
                None => reply.error(UNKNOWN),
            },
            Query::StoreFigures { db } => reply.bulk(&shared.count_store(*db)),
            Query::Scripts { digests } => {
                let scripts = shared.scripts.lock();
                let found: BTreeSet<_> =
                    digests.iter().filter_map(|it| Some(scripts.get(it)?.body())).collect();
                reply.array(found.len());
                found.into_iter().for_each(|body| reply.bulk(body));
            }
            Query::Subscriber { .. }
            | Query::Subscriptions(_)
            | Query::RelayedSubscriptions { .. }
            | Query::Monitored(_)
            | Query::AtRisk { .. } => {
                self.note_on_link(query, reply_to);
                reply.ok();
            }
        }
        self.queues.deliveries.push_back((reply_to, Delivery::Bytes(bytes)));
    }

    /// The asking node has checked the permissions of its client.
    fn run_client_subcommand(&mut self, arguments: &Argv, reply: &mut Reply<'_>) {
        let argv: Vec<&[u8]> = std::iter::once(&b"client"[..]).chain(arguments.iter()).collect();
        let args = Args::new(&argv);
        let Ok(Run::Session(run)) = commands::find(args).map(|command| command.run) else {
            return reply.error(UNKNOWN);
        };
        let user = Arc::new(User::unrestricted());
        let mut session = Session::new(0, String::new(), String::new(), self.env.now, user);
        run(
            &mut SessionCtx { session: &mut session, host: &mut self.queues.host(&self.env, None) },
            args,
            reply,
        );
    }

    fn invalidate(&self, id: u64, keys: &Invalidation, reply: &mut Reply<'_>) {
        let place = self.env.shared.clients.records.lock().get(&id).map(|it| (it.worker, it.connection));
        if let Some((worker, connection)) = place {
            self.env.shared.post(usize::from(worker), Mail::Invalidation(connection, keys.clone()));
        }
        reply.integer(i64::from(place.is_some()));
    }

    /// Takes what the worker at the other end of the query's link says about itself.
    fn note_on_link(&mut self, query: &Query, reply_to: ReplyTo) {
        let Owner::Link(link_id) = reply_to.owner else { return };
        let Some(link) = self.peers.link_mut(link_id) else { return };
        let place = Link::Direct(reply_to.worker, link_id);
        let mut subscriptions = self.env.shared.remote_subscriptions.write();
        match query {
            Query::Monitored(is_monitored) => link.is_monitored = *is_monitored,
            Query::Subscriber { worker } => subscriptions.begin(place, (link.peer.node, *worker)),
            Query::Subscriptions(changes) => {
                for SubscriptionChange { kind, has_begun, name } in changes {
                    subscriptions.change(place, *kind, *has_begun, name);
                }
            }
            Query::RelayedSubscriptions { node, worker, is_whole, changes } => {
                let sender = (*node, *worker);
                subscriptions.begin_relayed(sender, *is_whole, self.env.now);
                for SubscriptionChange { kind, has_begun, name } in changes {
                    subscriptions.change(Link::Relayed(sender), *kind, *has_begun, name);
                }
            }
            Query::AtRisk { worker, is_whole, channels } => {
                let sender = ((link.peer.node, *worker), link.peer.incarnation);
                if *is_whole {
                    subscriptions.at_risk.remove(&sender);
                }
                for (node, channel) in channels.iter() {
                    subscriptions.at_risk.entry(sender).or_default().add(node, channel);
                }
            }
            _ => unreachable!("other queries are not about their sender"),
        }
    }

    fn await_replicas(&mut self, reply_to: ReplyTo) {
        let gates = self.env.shared.fold_primaries(0, |gates, state| {
            gates + u32::from(state.wait_for(state.last().counter, reply_to, false))
        });
        match gates {
            0 => self.queues.deliveries.push_back((reply_to, Delivery::Bytes(YES.to_vec()))),
            _ => self.deliver_gated(reply_to, YES.to_vec(), gates),
        }
    }

    fn await_disk(&mut self, reply_to: ReplyTo) {
        match self.env.shared.durability.journal.read().as_ref() {
            Some(journal) => {
                self.peers.awaiting_disk.push((journal.position(), reply_to, self.env.deadline()));
            }
            None => self.queues.deliveries.push_back((reply_to, Delivery::Bytes(NO.to_vec()))),
        }
        self.answer_durable();
    }

    /// Answers the queries whose part of the log is on disk. An overdue one counts as lost, and is repeated.
    pub(crate) fn answer_durable(&mut self) {
        let durable = self.env.shared.durability.durable_up_to.load(Ordering::Acquire);
        let due = self
            .peers
            .awaiting_disk
            .extract_if(.., |(at, _, until)| *at <= durable || *until <= self.env.now);
        for (position, reply_to, _) in due {
            let answer = if position <= durable { YES.to_vec() } else { Vec::new() };
            self.queues.deliveries.push_back((reply_to, Delivery::Bytes(answer)));
        }
    }
}
