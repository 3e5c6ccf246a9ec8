//! A command on its way through a worker, and what becomes of it.

use crate::base::{KeyLocation, ReplyTo, denied};
use crate::users::script_caller::CallerDescription;
use crate::wire::frame::Argv;
use crate::wire::{Request, Route, Scope};
use crate::worker::env::Env;
use commands::acl::Refused;
use commands::{Args, Command, Flags, Run};
use protocol::{Reply, Version};
use scripting::Script;
use smallvec::SmallVec;
use std::sync::Arc;
use stdx::{Mono, PartitionId, planted};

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
    /// The scripts that its digests name. It runs those whatever becomes of the script caches.
    pub(crate) scripts: &'a [Script],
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

pub(crate) type Routes = SmallVec<Route, 1>;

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
            scripts: self.scripts.into(),
        }
    }
}

/// The `Meta` of a keyed command that starts now.
pub(crate) fn new_meta(env: &Env, db: u8, version: Version) -> Meta<'static> {
    Meta {
        scope: Scope::Keys,
        db,
        version,
        touch: true,
        partitions: &[],
        locations: &[],
        caller: None,
        scripts: &[],
        deadline: env.deadline(),
    }
}

/// The partitions a command touches, ascending, each once; `None` before there is a cluster.
pub(crate) fn partitions_of(
    env: &Env,
    command: &Command,
    args: Args<'_>,
    meta: &Meta<'_>,
) -> Option<SmallVec<PartitionId, 2>> {
    if env.routing.partitions() == 0 {
        return None;
    }
    if !meta.partitions.is_empty() {
        return Some(SmallVec::from(meta.partitions));
    }
    if let (Scope::Keys, [location]) = (meta.scope, meta.locations)
        && (command.is_single_key_fast() || matches!(command.run, Run::Script(_)))
    {
        return Some(SmallVec::from(&[location.partition]));
    }
    let layout = env.routing.layout();
    if let Some(home) = layout.home(meta.db) {
        return Some(SmallVec::from_iter([home]));
    }
    let mut partitions: SmallVec<PartitionId, 2> = match meta.scope {
        Scope::Watch => SmallVec::from_iter([layout.partition_of(meta.db, args.at(1))]),
        _ => command
            .key_positions(args)
            .filter_map(|index| args.get(index))
            .map(|key| layout.partition_of(meta.db, key))
            .collect(),
    };
    if partitions.len() > 1 {
        partitions.sort_unstable();
        partitions.dedup();
    }
    if partitions.is_empty() {
        partitions.push(any_partition(env));
    }
    Some(partitions)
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
        scripts: &request.scripts,
        deadline,
    }
}

/// Where a command without keys runs: on the client's node, if that has a partition. On another node, a
/// script's key accesses could overtake its client's earlier commands.
pub(crate) fn any_partition(env: &Env) -> PartitionId {
    let mut all = (0..env.routing.partitions()).map(PartitionId);
    all.find(|id| env.routing.own_primary_epoch(*id).is_some()).unwrap_or(PartitionId(0))
}

/// Whether it does nothing but read the keys that it names.
pub(crate) fn only_reads(command: &Command) -> bool {
    matches!(command.run, Run::Read(_) | Run::Fanout { local: Run::Read(_), .. }) && !command.derives_keys()
}

/// Whether ordered commands wait until their client's earlier ones are confirmed.
#[inline(always)]
pub(crate) fn orders_by_commit(env: &Env) -> bool {
    env.shared.read_leases.has_readers(env.now) && !planted("notify-before-the-replicas")
}

/// Whether a command takes effect only after the earlier ones of its connection.
pub(crate) fn is_ordered(env: &Env, command: &Command, args: Args<'_>) -> bool {
    env.limits.has_strict_pipelines
        || command.notifies()
        || (env.wanted_events().tells_commands() && may_raise_event(env, command, args))
        || matches!(command.run, Run::Script(_) | Run::Search(_))
        || command.run.is_everywhere()
        || command.derives_keys()
        || command.key_positions(args).nth(1).is_some()
}

/// Whether a command may raise an event of a write that is published. A store's default TTL can add `expire` to any.
#[cold]
pub(crate) fn may_raise_event(env: &Env, command: &Command, args: Args<'_>) -> bool {
    let has_default_ttls = || env.routing.map.stores().iter().any(|store| store.rules.ttl_seconds > 0);
    command.flags.has(Flags::WRITE) && (env.wanted_events().may_tell(command, args) || has_default_ttls())
}

/// Whether this node uses and grants read leases. Only primaries raise `keymiss` events.
#[inline]
pub(crate) fn allows_replica_reads(env: &Env) -> bool {
    let events = env.node.events.enabled();
    env.limits.replica_reads && env.node.config.wait_for_in_sync && !(events.is_on() && events.tells_misses())
}

pub(crate) fn log_denial(env: &Env, refused: Refused) {
    env.stat(denied(refused.reason), 1);
    env.shared.users.log.lock().add(refused, env.wall, env.limits.acl_log_len_max);
}
