//! Where a command runs: here, on another node, on several, or later.
//!
//! One attempt executes the command, forwards it, makes it a transaction, or finds that it cannot run now. In
//! the last case nothing has happened yet, so it is deferred and retried when the map, the lease or a link
//! has changed, until its deadline. So clients notice a failover or migration only if it takes too long.

mod local;

use crate::base::script_caller::CallerDescription;
use crate::base::{CLUSTER_DOWN, Counter, KeyLocation, NO_QUORUM, Owner, ReplyTo};
use crate::partition::Refusal;
use crate::shared::Destination;
use crate::wire::frame::Argv;
use crate::wire::{Message, Request, Route, Scope};
use crate::worker::fan_out::{AfterQuery, FanOut};
use crate::worker::{Deferred, DeferredCommands, Env, Hints, Queues, Worker, only_reads};
use commands::generic::sort;
use commands::other_nodes::Question;
use commands::table::{Scripted, lookup};
use commands::{Args, Command, Gather, Merge, Properties, Run};
use protocol::{Reply, Version};
use smallvec::SmallVec;
use std::borrow::Cow;
use std::ops::ControlFlow;
use std::sync::Arc;
use stdx::{Mono, PartitionId, Random, planted};

/// Most deferred commands per worker; further ones are refused at once.
const DEFERRED_MAX: usize = 100_000;

/// How a command is to be run, apart from its arguments.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Meta<'a> {
    pub(crate) scope: Scope,
    pub(crate) db: u8,
    pub(crate) version: Version,
    pub(crate) touch: bool,
    pub(crate) partitions: &'a [PartitionId],
    /// Where its keys are, in their order, as far as that is known.
    pub(crate) locations: &'a [KeyLocation],
    /// The user of a script, if that user is restricted.
    pub(crate) caller: Option<&'a Arc<CallerDescription>>,
    /// When it times out, wherever it waits; unchanged when it is deferred or resent.
    pub(crate) deadline: Mono,
}

/// A command on its way through a worker.
#[derive(Clone, Copy)]
pub(crate) struct Invocation<'a> {
    pub(crate) command: &'static Command,
    pub(crate) args: Args<'a>,
    pub(crate) meta: &'a Meta<'a>,
    pub(crate) reply_to: ReplyTo,
}

/// What became of a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Outcome {
    /// The reply has been written.
    Ready,
    /// The reply has been written, but must wait for this many commits.
    Gated(u32),
    /// The reply will be delivered to `reply_to`.
    Elsewhere,
    /// Like `Elsewhere`, but the command, or a part of it, has not been executed or sent yet: no later
    /// command may overtake it.
    Deferred,
}

pub(crate) type Routes = SmallVec<[Route; 1]>;

impl Meta<'_> {
    pub(crate) fn request(&self, args: Args<'_>) -> Request {
        Request {
            scope: self.scope,
            db: self.db,
            version: self.version,
            touch: self.touch,
            partitions: self.partitions.to_vec(),
            argv: Argv::copy_of(args.as_slice()),
            caller: self.caller.cloned(),
        }
    }
}

impl Worker {
    /// Runs, forwards or defers a command.
    pub(crate) fn submit(&mut self, call: &Invocation<'_>, out: &mut Vec<u8>) -> Outcome {
        let Invocation { args, meta, reply_to, .. } = *call;
        let mark = out.len();
        if let Some(outcome) = self.attempt(call, out) {
            return outcome;
        }
        out.truncate(mark);
        if self.deferred.commands.len() >= DEFERRED_MAX {
            out.extend_from_slice(CLUSTER_DOWN);
            return Outcome::Ready;
        }
        if self.env.shared.serving.is_cut_off() {
            out.extend_from_slice(NO_QUORUM);
            return Outcome::Ready;
        }
        self.deferred.defer(&self.env, &mut self.queues, meta.request(args), reply_to, meta.deadline);
        Outcome::Deferred
    }

    pub(crate) fn attempt(&mut self, call: &Invocation<'_>, out: &mut Vec<u8>) -> Option<Outcome> {
        let Invocation { command, args, meta, reply_to } = *call;
        if let ControlFlow::Break(outcome) = self.env.pass_stores(call, out) {
            return outcome;
        }
        if self.env.shared.serving.is_cut_off()
            && let Some(outcome) = self.attempt_copies(call, out)
        {
            return Some(outcome);
        }
        match (meta.scope, command.run) {
            (Scope::Keys, Run::Partitions { merge, validate, .. }) => match validate(args) {
                Ok(()) if command.has(Properties::INVALIDATES) => self.begin_invalidation(call, out),
                Ok(()) => {
                    let partitions = self.env.partitions_for(command, self.is_shard_for(reply_to));
                    if partitions.is_empty() && self.env.routing.partitions() > 0 {
                        let nothing = Gather::new(Random::seeded(self.env.random.next_u64()));
                        nothing.finish(merge, &mut Reply::new(out, meta.version));
                        return Some(Outcome::Ready);
                    }
                    if self.env.needs_transaction(&partitions, merge) {
                        let mut runner = self.transaction_runner();
                        return Some(runner.begin_transaction(call, Hints::default(), out));
                    }
                    let meta = Meta { scope: Scope::Partitions, partitions: &partitions, ..*meta };
                    self.scatter_partitions(&Invocation { meta: &meta, ..*call }, merge, out)
                }
                Err(text) => Some(refuse(&text, meta, out)),
            },
            // A share that returned unexecuted: its partitions may have different primaries by now.
            (scope, Run::Partitions { merge, .. }) if scope.is_share() => {
                self.scatter_partitions(call, merge, out)
            }
            (Scope::Keys | Scope::Partitions, Run::Scan) => self.attempt_scan(call, out),
            (Scope::Keys, Run::Blocking(blocking)) => self.attempt_blocking(call, blocking, out),
            (Scope::Keys, Run::Script(scripted)) => self.attempt_script(call, scripted, out),
            // A cluster-aware client asks every node itself.
            (Scope::Keys, Run::Nodes { .. })
                if command.has(Properties::PER_SHARD) && self.is_shard_for(reply_to) =>
            {
                self.run_here(&Invocation { meta: &Meta { scope: Scope::Node, ..*meta }, ..*call }, &[], out)
                    .ok()
            }
            (Scope::Keys, Run::Nodes { merge, .. }) => Some(self.scatter_nodes(call, merge, out)),
            (Scope::Keys, Run::Agree(plan)) => self.attempt_agreed(call, plan, out),
            (Scope::Node, _) => {
                match self.fan_outs.node_of_part(reply_to).filter(|_| !planted("publish-again-at-home")) {
                    // Another node returned its part unexecuted; this node has already run its own.
                    Some(node) => {
                        self.send_to_node(
                            node,
                            Cow::Owned(meta.request(args).into()),
                            reply_to,
                            meta.deadline,
                        );
                        Some(Outcome::Elsewhere)
                    }
                    None => self.run_here(call, &[], out).ok(),
                }
            }
            (Scope::Copy, _) => {
                self.attempt(&Invocation { meta: &Meta { scope: Scope::Keys, ..*meta }, ..*call }, out)
            }
            _ => self.attempt_routed(call, out),
        }
    }

    pub(crate) fn attempt_routed(&mut self, call: &Invocation<'_>, out: &mut Vec<u8>) -> Option<Outcome> {
        let Invocation { command, args, meta, reply_to } = *call;
        let mut partitions = self.env.partitions_of(command, args, meta)?;
        let derives_keys = meta.scope == Scope::Keys
            && command.derives_keys()
            && sort::derives_keys(args)
            && self.env.routing.layout().home(meta.db).is_none();
        if derives_keys {
            partitions = SmallVec::from_vec(self.env.routing.all());
        }
        let destination = match (reply_to.owner, self.env.routing.destination(&partitions)) {
            (Owner::Connection(key), _) if self.transactions.has_open_group(key) => Destination::Split,
            _ if self.notify.tracker_of_script(&self.fan_outs, reply_to).is_some() => Destination::Split,
            (_, Destination::There(_) | Destination::Nowhere) if derives_keys => Destination::Split,
            (_, destination) => destination,
        };
        let routes = |env: &Env| match partitions[..] {
            [id] => Routes::from_buf([env.routing.route(id)]),
            _ => partitions.iter().map(|id| env.routing.route(*id)).collect(),
        };
        match destination {
            Destination::Here => self.run_here(call, &routes(&self.env), out).ok(),
            Destination::There(node) => {
                let hop = self.sender().next_hop(node, reply_to)?;
                let routes = routes(&self.env);
                self.sender().forward(hop, routes, meta.request(args).into(), reply_to, meta.deadline);
                Some(Outcome::Elsewhere)
            }
            Destination::Nowhere => None,
            Destination::Split => {
                Some(self.transaction_runner().begin_transaction(call, Hints::default(), out))
            }
        }
    }

    /// Runs a request on local partitions, as one step or else as a transaction. `Err` if it did not run.
    #[inline]
    pub(crate) fn run_here(
        &mut self,
        call: &Invocation<'_>,
        routes: &[Route],
        out: &mut Vec<u8>,
    ) -> Result<Outcome, Refusal> {
        self.run_here_for(call, 0, routes, out)
    }

    /// Like [`Worker::run_here`], for the client that has this number on the link of the request.
    pub(crate) fn run_here_for(
        &mut self,
        call: &Invocation<'_>,
        client_tag: u32,
        routes: &[Route],
        out: &mut Vec<u8>,
    ) -> Result<Outcome, Refusal> {
        let Invocation { command, args, meta, .. } = *call;
        let mark = out.len();
        let evicts_after =
            self.eviction.make_room_for_value(&self.env, &mut self.queues, command, args, meta.db);
        let has_several_keys = || {
            matches!(meta.scope, Scope::Keys | Scope::Attempt | Scope::Reattempt | Scope::LastAttempt)
                && (routes.len() > 1 || command.key_positions(args).nth(1).is_some())
        };
        self.queues.calls.is_monitored = self.peers.is_monitored(&self.env, call.reply_to);
        let ran = self.local().run_one_step(call, client_tag, routes, out);
        match ran {
            Ok(_) => self.peers.report_calls(&self.env, &mut self.queues, call.reply_to),
            // They were undone.
            Err(_) => self.queues.calls.clear(),
        }
        if let Some(patience) = evicts_after {
            self.eviction.make_room(&self.env, &mut self.queues, patience);
        }
        match ran {
            // One key is unlocked sooner or later; several might never be unlocked at the same time.
            Err(Refusal::Locked(blocker)) if !has_several_keys() => {
                self.queues.blocker = Some(blocker);
                Err(Refusal::Locked(blocker))
            }
            Err(refusal @ (Refusal::Locked(_) | Refusal::NeedsTransaction)) => {
                out.truncate(mark);
                let hints = Hints { refusal: Some(refusal), ..Hints::default() };
                Ok(self.transaction_runner().begin_transaction(call, hints, out))
            }
            ran => ran,
        }
    }

    /// Serves a stale read; `None` if stale reads are off or do not apply, or if no replica is reachable.
    pub(crate) fn attempt_copies(&mut self, call: &Invocation<'_>, out: &mut Vec<u8>) -> Option<Outcome> {
        let Invocation { command, args, meta, reply_to } = *call;
        let is_wanted = self.env.limits.stale_reads && meta.scope == Scope::Keys;
        if !is_wanted || !only_reads(command) {
            return None;
        }
        let partitions = self.env.partitions_of(command, args, meta)?;
        if self.local().read_copies(call, &partitions, out) {
            self.env.stat(Counter::StaleReads, 1);
            return Some(Outcome::Ready);
        }
        let link = self.peers.link_to_copies(&self.env, &partitions)?;
        let request = Request { scope: Scope::Copy, ..meta.request(args) };
        self.sender().forward(link, Routes::new(), request.into(), reply_to, meta.deadline);
        Some(Outcome::Elsewhere)
    }

    /// Runs or forwards a script. A digest is replaced by the script's body, which the primary may lack.
    fn attempt_script(
        &mut self,
        call: &Invocation<'_>,
        scripted: Scripted,
        out: &mut Vec<u8>,
    ) -> Option<Outcome> {
        let Invocation { mut command, args, meta, .. } = *call;
        let script = match self.env.script_of(scripted, args)? {
            Ok(script) => script,
            Err(text) if text == scripting::Refusal::NoScript.text() && self.env.routing.has_partners() => {
                let then = AfterQuery::Script {
                    request: meta.request(args),
                    reply_to: call.reply_to,
                    deadline: meta.deadline,
                };
                self.queues.fan_outs.push(FanOut::of_question(
                    &self.env,
                    Question::Scripts(&[args.at(1)]).into(),
                    then,
                ));
                return Some(Outcome::Deferred);
            }
            Err(text) => return Some(refuse(&text, meta, out)),
        };
        let mut argv;
        let args = match &script {
            Some(script) => {
                argv = SmallVec::<[&[u8]; 8]>::from_slice(args.as_slice());
                (argv[0], argv[1]) = (super::scripts::whole(scripted), script.body());
                command = lookup(argv[0]).expect("EVAL is in the table");
                Args::new(&argv)
            }
            None => args,
        };
        self.attempt_routed(&Invocation { command, args, ..*call }, out)
    }
}

impl Env {
    /// The `Meta` of a keyed command that starts now.
    pub(crate) fn new_meta(&self, db: u8, version: Version) -> Meta<'static> {
        Meta {
            scope: Scope::Keys,
            db,
            version,
            touch: true,
            partitions: &[],
            locations: &[],
            caller: None,
            deadline: self.deadline(),
        }
    }

    /// When a command that arrives now times out.
    pub(crate) fn deadline(&self) -> Mono {
        self.now + self.shared.config.forward_timeout
    }

    /// Whether a command over these partitions needs a transaction. Not if it only counts and one node has
    /// them all, nor if a cluster-aware client asks each node for its own.
    fn needs_transaction(&self, partitions: &[PartitionId], merge: Merge) -> bool {
        let (destination, is_count) =
            (self.routing.destination(partitions), matches!(merge, Merge::Sum | Merge::AnyOne));
        match destination {
            _ if partitions.is_empty() || partitions.len() < usize::from(self.routing.partitions()) => false,
            Destination::Here => !is_count || self.shared.read_leases.has_readers(self.now),
            _ => true,
        }
    }

    /// The partitions a command touches, ascending, each once; `None` before there is a cluster.
    pub(crate) fn partitions_of(
        &self,
        command: &Command,
        args: Args<'_>,
        meta: &Meta<'_>,
    ) -> Option<SmallVec<[PartitionId; 2]>> {
        let count = self.routing.partitions();
        if count == 0 {
            return None;
        }
        if !meta.partitions.is_empty() {
            return Some(SmallVec::from_slice(meta.partitions));
        }
        if let (Scope::Keys, [location]) = (meta.scope, meta.locations)
            && (command.is_single_key_fast() || matches!(command.run, Run::Script(_)))
        {
            return Some(SmallVec::from_slice(&[location.partition]));
        }
        if let Some(home) = self.routing.layout().home(meta.db) {
            return Some(SmallVec::from_iter([home]));
        }
        let mut partitions: SmallVec<[PartitionId; 2]> = match meta.scope {
            Scope::Watch => SmallVec::from_iter([PartitionId::of_key(args.at(1), count)]),
            _ => command
                .key_positions(args)
                .filter_map(|index| args.get(index))
                .map(|key| PartitionId::of_key(key, count))
                .collect(),
        };
        if partitions.len() > 1 {
            partitions.sort_unstable();
            partitions.dedup();
        }
        if partitions.is_empty() {
            partitions.push(self.any_partition());
        }
        Some(partitions)
    }
}

impl DeferredCommands {
    pub(crate) fn defer(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        message: impl Into<Message>,
        reply_to: ReplyTo,
        deadline: Mono,
    ) {
        env.stat(Counter::HeldBack, 1);
        let blocker = queues.blocker.take();
        env.stat(Counter::TransactionWaits, u64::from(blocker.is_some()));
        self.commands.push_back(Deferred { message: message.into(), reply_to, deadline, blocker });
    }
}

/// Answers with an error without executing anything.
pub(crate) fn refuse(text: &str, meta: &Meta<'_>, out: &mut Vec<u8>) -> Outcome {
    Reply::new(out, meta.version).error(text);
    Outcome::Ready
}

/// How a request is to be run.
pub(crate) fn meta_of(request: &Request, deadline: Mono) -> Meta<'_> {
    Meta {
        scope: request.scope,
        db: request.db,
        version: request.version,
        touch: request.touch,
        partitions: &request.partitions,
        locations: &[],
        caller: request.caller.as_ref(),
        deadline,
    }
}
