//! Client-side caching (`CLIENT TRACKING`): this worker's clients get invalidations for the keys they cache.
//!
//! Only the client's own worker knows which keys it has read. Once a worker has a tracking client, it
//! receives every change on every node ([`crate::wire::changes`]), over the same link that carries its reads
//! to that node. So a change can be lost only with that link, and then clients are told to drop their entries
//! from that node. The same happens when a partition gets another primary, and when this node is isolated.
//!
//! A key is tracked before its read runs or is forwarded, and an invalidation is sent only after the replies
//! that were in flight when it arrived. So, whichever arrives first, the client drops a stale value.

use crate::base::{Invalidation, Owner, Queued, ReplyTo, SlabId};
use crate::shared::listeners::Listener;
use crate::wire::changes;
use crate::worker::blocked::BlockedCommands;
use crate::worker::connection::Connection;
use crate::worker::env::Env;
use crate::worker::fan_out::FanOuts;
use crate::worker::notify::tracking_table::Table;
use crate::worker::notify::{Notifications, Notifier};
use crate::worker::peer::PeerLinks;
use crate::worker::queues::Queues;
use commands::acl::{User, Users};
use commands::client::tracking::Mode;
use commands::{Args, Command, ConnectionOp, Flags, Properties, Run};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use stdx::Mono;

/// Most commands of NOLOOP clients remembered. A forgotten one causes a harmless extra invalidation.
const OWN_MAX: usize = 10_000;

/// The tracking clients of a worker.
#[derive(Default)]
pub(crate) struct Trackers {
    pub(crate) clients: HashMap<SlabId, Tracker>,
    pub(crate) table: Table,
    /// Clients with BCAST by prefix.
    pub(crate) prefixes: BTreeMap<Vec<u8>, Vec<SlabId>>,
    /// How many clients have NOLOOP.
    no_loops: usize,
    /// The NOLOOP client that each forwarded request or multi-node operation belongs to.
    pub(crate) own: HashMap<Part, SlabId>,
    /// Invalidations for clients whose connections are being processed.
    pub(crate) untold: Vec<(SlabId, Invalidation)>,
    pub(crate) had_lease: bool,
}

/// A client with CLIENT TRACKING on.
pub(crate) struct Tracker {
    pub(crate) mode: Mode,
    pub(crate) no_loop: bool,
    /// The name of its user, whose rules may change while the client sends nothing.
    pub(crate) user: Box<[u8]>,
    /// When it was told to drop everything, if it has sent no command since.
    pub(crate) emptied_at: Option<Mono>,
    /// The reads of its current script are tracked call by call, so the script runs on this node.
    follows_script: bool,
}

/// A unit of work done for a command.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Part {
    /// The request of this id.
    Request(u64),
    /// Any part of this multi-node operation.
    FanOut(SlabId),
}

impl Trackers {
    /// Removes a client's tracking settings, but not the keys that it has read.
    fn leave(&mut self, key: SlabId) -> bool {
        let Some(tracker) = self.clients.remove(&key) else { return false };
        self.no_loops -= usize::from(tracker.no_loop);
        self.prefixes.retain(|_, clients| {
            clients.retain(|client| *client != key);
            !clients.is_empty()
        });
        true
    }
}

impl Notifier<'_> {
    /// Tracks the keys that a tracking client's command is about to read; returns whether there are any.
    #[inline]
    pub(crate) fn remember_reads(
        &mut self,
        conn_id: SlabId,
        connection: &Connection,
        command: &Command,
        args: Args<'_>,
    ) -> bool {
        connection.session.tracking.is_some() && self.remember(conn_id, connection, command, args)
    }

    fn remember(
        &mut self,
        conn_id: SlabId,
        connection: &Connection,
        command: &Command,
        args: Args<'_>,
    ) -> bool {
        let Some(tracking) = connection.session.tracking.as_deref() else { return false };
        if let Some(tracker) = self.notify.trackers.clients.get_mut(&conn_id) {
            (tracker.emptied_at, tracker.follows_script) = (None, false);
        }
        let is_broadcast = tracking.prefixes().is_some();
        if !is_broadcast && !tracking.remembers() {
            return false;
        }
        let mut reads = false;
        let mut has_script = false;
        let table = &mut self.notify.trackers.table;
        let mut note = |command: &Command, args: Args<'_>| {
            // A script may read any of its keys.
            let is_script = matches!(command.run, Run::Script(_));
            has_script |= is_script;
            if !command.flags.has(Flags::READONLY) && !is_script {
                return;
            }
            for arg in command.key_positions(args).filter_map(|at| args.get(at)) {
                reads = true;
                if !is_broadcast {
                    table.remember(self.env.routing.layout().spread_partition_of(arg), arg, conn_id);
                }
            }
        };
        match &connection.transaction {
            Some(transaction) if command.is(ConnectionOp::Exec) => {
                // The reads after a CLIENT TRACKING or CACHING are noted once that has run.
                let is_before = |queued: &&Queued| !queued.command.has(Properties::CHANGES_TRACKING);
                for queued in transaction.queue.iter().take_while(is_before) {
                    let argv: Vec<&[u8]> = queued.argv.iter().collect();
                    note(queued.command, Args::new(&argv));
                }
            }
            _ => note(command, args),
        }
        if let Some(tracker) = self.notify.trackers.clients.get_mut(&conn_id) {
            tracker.follows_script = has_script && !is_broadcast;
        }
        self.notify.note_trackers(self.env);
        self.limit_tracked_keys();
        reads || has_script
    }

    /// Tracks the keys that a script is about to read, declared or not.
    pub(crate) fn remember_call(&mut self, reply_to: ReplyTo, command: &Command, args: Args<'_>) {
        let Some(key) = self
            .notify
            .tracker_of_script(self.fan_outs, reply_to)
            .filter(|_| command.flags.has(Flags::READONLY))
        else {
            return;
        };
        for arg in command.key_positions(args).filter_map(|at| args.get(at)) {
            self.notify.trackers.table.remember(self.env.routing.layout().spread_partition_of(arg), arg, key);
        }
        self.notify.note_trackers(self.env);
        self.limit_tracked_keys();
    }

    /// Drops tracked keys above the limit, and sends invalidations to their readers.
    pub(crate) fn limit_tracked_keys(&mut self) {
        let max = self.env.limits.tracked_keys_max;
        while max > 0
            && self.env.shared.listeners.info().keys > max
            && let Some((key, readers)) = self.notify.trackers.table.forget_any()
        {
            let invalidated: Invalidation = Some(Arc::new([key.into_vec()]));
            readers.iter().for_each(|reader| self.tell_client(*reader, invalidated.clone()));
            self.notify.note_trackers(self.env);
        }
    }
}

impl Notifications {
    /// Applies a command's changes to the tracking settings of a connection.
    pub(crate) fn follow_tracking(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        peers: &mut PeerLinks,
        conn_id: SlabId,
        connection: &Connection,
    ) {
        let Some(tracking) = connection.session.tracking.as_deref() else {
            return self.stop_tracking(env, queues, peers, conn_id);
        };
        let user = connection.session.user.name();
        let is_same = |known: &Tracker| {
            known.mode == tracking.mode && known.no_loop == tracking.no_loop && *known.user == *user
        };
        if self.trackers.clients.get(&conn_id).is_some_and(is_same) {
            return;
        }
        if self.trackers.clients.is_empty() {
            hear_of_changes(peers, env, queues, true);
        }
        self.trackers.leave(conn_id);
        for prefix in tracking.prefixes().into_iter().flatten() {
            self.trackers.prefixes.entry(prefix.clone()).or_default().push(conn_id);
        }
        let mode = tracking.mode.clone();
        let no_loop = tracking.no_loop;
        self.trackers.no_loops += usize::from(no_loop);
        self.trackers.clients.insert(
            conn_id,
            Tracker { mode, no_loop, user: user.into(), emptied_at: None, follows_script: false },
        );
        self.note_trackers(env);
    }

    /// Stops tracking for a connection that has closed or turned it off.
    pub(crate) fn stop_tracking(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        peers: &mut PeerLinks,
        key: SlabId,
    ) {
        if !self.trackers.leave(key) {
            return;
        }
        if self.trackers.clients.is_empty() {
            self.trackers = Trackers::default();
            hear_of_changes(peers, env, queues, false);
        }
        self.note_trackers(env);
    }

    /// Subscribes to changes on a new link, before any read is sent over it.
    pub(crate) fn begin_to_hear(&mut self, queues: &mut Queues, peers: &mut PeerLinks, link: SlabId) {
        if !self.trackers.clients.is_empty() {
            ask_for_changes(peers, queues, link, true);
        }
    }

    /// Updates the tracking metrics of INFO.
    pub(crate) fn note_trackers(&self, env: &Env) {
        let Trackers { clients, table, prefixes, .. } = &self.trackers;
        let (keys, items) = table.len();
        env.shared.listeners.figures[env.index].set(clients.len(), keys, items, prefixes.len());
    }

    /// The connection of `reply_to`, if the reads of its script are to be tracked.
    pub(crate) fn tracker_of_script(&self, fan_outs: &FanOuts, reply_to: ReplyTo) -> Option<SlabId> {
        if self.trackers.clients.is_empty() {
            return None;
        }
        let Owner::Connection(key) = fan_outs.root(reply_to).owner else { return None };
        self.trackers.clients.get(&key).is_some_and(|tracker| tracker.follows_script).then_some(key)
    }

    /// Records that `part` belongs to the client of `reply_to`, if it has NOLOOP, to skip its own changes.
    pub(crate) fn note_part(&mut self, fan_outs: &FanOuts, part: Part, reply_to: ReplyTo) {
        if self.trackers.no_loops == 0 {
            return;
        }
        if let Owner::Connection(client) = fan_outs.root(reply_to).owner
            && self.trackers.clients.get(&client).is_some_and(|tracker| tracker.no_loop)
        {
            if self.trackers.own.len() >= OWN_MAX {
                self.trackers.own.clear();
            }
            self.trackers.own.insert(part, client);
        }
    }
}

impl Tracker {
    /// Its user, if that may not use every database. A deleted user's clients are being closed.
    pub(crate) fn limited_user<'u>(&self, users: &'u Users) -> Option<&'u User> {
        users.get(&self.user).map(Arc::as_ref).filter(|user| user.is_limited_to_databases())
    }
}

/// This worker, or the peer of one of its links, as a listener for changes.
pub(crate) fn listener(env: &Env, link: Option<SlabId>) -> Listener {
    Listener { worker: env.worker(), link }
}

/// Subscribes to the key changes of all nodes, this one included, or unsubscribes.
fn hear_of_changes(peers: &mut PeerLinks, env: &Env, queues: &mut Queues, on: bool) {
    env.shared.listeners.listen(&env.node, listener(env, None), on);
    for link in peers.outbound().values().copied().collect::<Vec<_>>() {
        ask_for_changes(peers, queues, link, on);
    }
}

fn ask_for_changes(peers: &mut PeerLinks, queues: &mut Queues, link_id: SlabId, on: bool) {
    if let Some(link) = peers.link_mut(link_id) {
        changes::encode_listen(&mut link.output, on);
        peers.queue_link_flush(queues, link_id);
    }
}

/// Called once a tracking client's command has run or is in flight; `reads` says whether it reads keys.
pub(crate) fn await_reads(
    blocking: &BlockedCommands,
    conn_id: SlabId,
    connection: &mut Connection,
    command: &Command,
    args: Args<'_>,
    reads: bool,
) {
    if connection.session.tracking.is_none() {
        return;
    }
    if reads && blocking.has(conn_id) {
        // It may block for long, and other invalidations cannot wait: invalidate its keys afterwards.
        let argv = command.key_positions(args).filter_map(|at| args.get(at));
        connection.invalidated.push((connection.next_slot(), Some(argv.map(<[u8]>::to_vec).collect())));
    } else if reads {
        connection.reads_until = connection.next_slot();
    }
    if !command.has(Properties::CLIENT_SUBCOMMAND) {
        connection.session.end_caching();
    }
}
