//! Answers queries ([`crate::wire::query`]).

use crate::base::{Delivery, Owner, ReplyTo};
use crate::shared::Mail;
use crate::shared::remote_subscriptions::Link;
use crate::wire::query::{Topic, decode_change};
use crate::worker::Worker;
use commands::acl::User;
use commands::session::{Session, SessionCtx};
use commands::{Args, Run};
use protocol::{Reply, Version};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use stdx::NodeId;

const YES: &[u8] = b":1\r\n";
const NO: &[u8] = b":0\r\n";

impl Worker {
    /// Answers a query, now or later.
    pub(crate) fn serve_query<'a>(&mut self, mut argv: impl Iterator<Item = &'a [u8]>, reply_to: ReplyTo) {
        let topic = argv.next().and_then(Topic::decode);
        let (arguments, mut bytes) = (argv.collect::<Vec<_>>(), Vec::new());
        let mut reply = Reply::new(&mut bytes, Version::Resp2);
        let understood = match topic {
            Some(Topic::Replicated) => return self.await_replicas(reply_to),
            Some(Topic::Durable) => return self.await_disk(reply_to),
            Some(Topic::Client) => self.run_client_subcommand(&arguments, &mut reply),
            Some(Topic::Invalidate) => self.invalidate(&arguments, &mut reply),
            Some(Topic::Watches) => arguments.first().map(|renewals| {
                self.env.renew_watches(renewals);
                reply.ok();
            }),
            Some(Topic::KeyCounts) => {
                self.env.shared.count_keys().encode(&mut reply);
                Some(())
            }
            Some(Topic::Confirmed) => {
                self.env.shared.confirmed_so_far().encode(&mut reply);
                Some(())
            }
            Some(Topic::Pause) => {
                self.env.shared.clients.pauses.lock().report(self.env.now).encode(&mut reply);
                Some(())
            }
            Some(Topic::StoreUsage) => arguments
                .first()
                .and_then(|it| self.env.shared.exchange_usage(it))
                .map(|own| reply.bulk(&own)),
            Some(Topic::StoreFigures) => arguments
                .first()
                .and_then(|it| it.first())
                .map(|db| reply.bulk(&self.env.shared.count_store(*db))),
            Some(Topic::Scripts) => {
                let scripts = self.env.shared.scripts.lock();
                let found: BTreeSet<_> =
                    arguments.iter().filter_map(|it| Some(scripts.get(it)?.body())).collect();
                reply.array(found.len());
                found.into_iter().for_each(|body| reply.bulk(body));
                Some(())
            }
            Some(
                topic @ (Topic::Subscriber
                | Topic::Subscriptions
                | Topic::RelayedSubscriptions
                | Topic::Monitored
                | Topic::AtRisk),
            ) => self.note_on_link(topic, &arguments, reply_to).map(|()| reply.ok()),
            None => None,
        };
        if understood.is_none() {
            reply.error("ERR a node sent a query that this version does not know");
        }
        self.queues.deliveries.push_back((reply_to, Delivery::Bytes(bytes)));
    }

    /// The asking node has checked the permissions of its client.
    fn run_client_subcommand(&mut self, arguments: &[&[u8]], reply: &mut Reply<'_>) -> Option<()> {
        let argv = [&[&b"client"[..]], arguments].concat();
        let args = Args::new(&argv);
        let Run::Session(run) = commands::find(args).ok()?.run else { return None };
        let user = Arc::new(User::unrestricted());
        let mut session = Session::new(0, String::new(), String::new(), self.env.now, user);
        run(
            &mut SessionCtx { session: &mut session, host: &mut self.queues.host(&self.env, None) },
            args,
            reply,
        );
        Some(())
    }

    fn invalidate(&self, arguments: &[&[u8]], reply: &mut Reply<'_>) -> Option<()> {
        let (id, keys) = arguments.split_first()?;
        let id = u64::from_le_bytes(*id.first_chunk()?);
        let place = self.env.shared.clients.records.lock().get(&id).map(|it| (it.worker, it.connection));
        if let Some((worker, connection)) = place {
            let keys = (!keys.is_empty()).then(|| keys.iter().map(|key| key.to_vec()).collect());
            self.env.shared.post(usize::from(worker), Mail::Invalidation(connection, keys));
        }
        reply.integer(i64::from(place.is_some()));
        Some(())
    }

    /// Takes what the worker at the other end of the query's link says about itself.
    fn note_on_link(&mut self, topic: Topic, arguments: &[&[u8]], reply_to: ReplyTo) -> Option<()> {
        let Owner::Link(link_id) = reply_to.owner else { return None };
        let (link, place) = (self.peers.link_mut(link_id)?, Link::Direct(reply_to.worker, link_id));
        let mut subscriptions = self.env.shared.remote_subscriptions.write();
        match (topic, arguments) {
            (Topic::Monitored, [[is_monitored]]) => link.is_monitored = *is_monitored == 1,
            (Topic::Subscriber, [worker]) => {
                subscriptions.begin(place, (link.peer.node, u16::from_le_bytes(*worker.first_chunk()?)));
            }
            (Topic::Subscriptions, changes) => {
                for [code, name] in changes.as_chunks().0 {
                    subscriptions.change(place, decode_change(code)?, name);
                }
            }
            (Topic::RelayedSubscriptions, [node, worker, [is_whole], changes @ ..]) => {
                let node = NodeId(u64::from_le_bytes(*node.first_chunk()?));
                let sender = (node, u16::from_le_bytes(*worker.first_chunk()?));
                subscriptions.begin_relayed(sender, *is_whole == 1, self.env.now);
                for [code, name] in changes.as_chunks().0 {
                    subscriptions.change(Link::Relayed(sender), decode_change(code)?, name);
                }
            }
            (Topic::AtRisk, [worker, [is_whole], channels @ ..]) => {
                let sender =
                    ((link.peer.node, u16::from_le_bytes(*worker.first_chunk()?)), link.peer.incarnation);
                if *is_whole == 1 {
                    subscriptions.at_risk.remove(&sender);
                }
                if !channels.is_empty() {
                    subscriptions.at_risk.entry(sender).or_default().add_encoded(channels);
                }
            }
            _ => return None,
        }
        Some(())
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
                self.polls.awaiting_disk.push((journal.position(), reply_to, self.env.deadline()));
            }
            None => self.queues.deliveries.push_back((reply_to, Delivery::Bytes(NO.to_vec()))),
        }
        self.answer_durable();
    }

    /// Answers the queries whose part of the log is on disk. An overdue one counts as lost, and is repeated.
    pub(super) fn answer_durable(&mut self) {
        let durable = self.env.shared.durability.durable_up_to.load(Ordering::Acquire);
        let due = self
            .polls
            .awaiting_disk
            .extract_if(.., |(at, _, until)| *at <= durable || *until <= self.env.now);
        for (position, reply_to, _) in due {
            let answer = if position <= durable { YES.to_vec() } else { Vec::new() };
            self.queues.deliveries.push_back((reply_to, Delivery::Bytes(answer)));
        }
    }
}
