//! Which of a connection's parsed commands can share a run, and how many waits that would save.

use commands::table::Group;
use commands::{Args, Command, ConnectionOp, Flags, Properties, Run};

use crate::transaction::multi::is_publish;
use crate::worker::env::Env;
use crate::worker::parse::{Argv, ParsedBatch, Step};
use crate::worker::request::may_raise_event;
use crate::worker::route::invalidate::merged;
use crate::worker::route::order::is_plain;

/// A transaction sends its effects twice. For a longer command that costs about as much as a round trip.
const COMMAND_BYTES_MAX: usize = 64 * 1024;

/// The parsed commands of a connection that have yet to run.
pub(crate) struct Upcoming<'a> {
    pub(crate) batch: &'a ParsedBatch,
    pub(crate) input: &'a [u8],
    pub(crate) steps: &'a [Step],
    /// The index of the first of them in the batch.
    pub(crate) first: usize,
}

/// Which run a command can be part of.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Keys,
    /// Scripts share a transaction only among themselves.
    Script,
    /// It locks all keys, which only pays if several such commands follow.
    AllKeys,
    /// A TAG.INVALIDATE needs no transaction to share its round trips: see [`merged`].
    Tags,
}

/// How many commands would wait for the one before.
#[derive(Default)]
pub(super) struct Waits {
    /// That is at another node, or in another partition there.
    pub(super) for_nodes: usize,
    /// It is in the same place, whose replicas answer reads.
    pub(super) for_replicas: usize,
}

impl Kind {
    /// That of a command in a transaction.
    pub(super) fn of(command: &Command) -> Kind {
        match command.run {
            Run::Script(_) => Kind::Script,
            run if run.is_everywhere() => Kind::AllKeys,
            _ => Kind::Keys,
        }
    }

    /// Whether a transaction that begins with this kind takes the other.
    pub(super) fn takes(self, other: Kind) -> bool {
        other != Kind::Tags && (self == other || (self, other) == (Kind::AllKeys, Kind::Keys))
    }
}

impl Upcoming<'_> {
    /// `None` if no run may hold this command, as far as the command itself tells.
    pub(super) fn kind(&self, env: &Env, at: usize) -> Option<Kind> {
        let step = self.steps.get(at).filter(|step| step.span.len() <= COMMAND_BYTES_MAX)?;
        let Some(command) = step.command.filter(|it| !is_never_located(step) && !it.derives_keys()) else {
            return self.kind_by_arguments(env, at);
        };
        let fits = match command.run {
            _ if is_independent(command) => true,
            // Only their events can be kept in order.
            _ if env.wanted_events().tells_commands() => is_plain(command) && step.locations.len() == 1,
            Run::Connection(ConnectionOp::Multi | ConnectionOp::Exec) => true,
            Run::Script(_) => !step.locations.is_empty(),
            _ => is_publish(command) || is_plain(command) && !step.locations.is_empty(),
        };
        fits.then(|| Kind::of(command))
    }

    fn kind_by_arguments(&self, env: &Env, at: usize) -> Option<Kind> {
        let mut argv = Argv::new();
        self.batch.argv(self.first + at, self.input, &mut argv);
        let argv = env.shared.dialect.translate(&argv).filter(|_| !env.wanted_events().tells_commands())?;
        let args = Args::new(&argv);
        let command = commands::find(args).ok()?;
        let fits = match command.run {
            _ if command.has(Properties::INVALIDATES)
                && !commands::tags::invalidated_tags(command, args).is_empty() =>
            {
                return merged::can_merge(command, args).then_some(Kind::Tags);
            }
            Run::Blocking(blocking) => blocking.group.is_some() && !command.may_block(args),
            run => {
                run.is_everywhere()
                    || is_plain(command)
                        && !command.derives_keys_from(args)
                        && command.key_positions(args).next().is_some()
            }
        };
        fits.then(|| Kind::of(command))
    }

    fn may_raise_event(&self, env: &Env, at: usize, command: &Command) -> bool {
        let mut argv = Argv::new();
        self.batch.argv(self.first + at, self.input, &mut argv);
        may_raise_event(env, command, Args::new(&argv))
    }

    /// The waits of the commands that a run would take which begins with this kind.
    pub(super) fn expected_waits(&self, env: &Env, first: Kind) -> Waits {
        let kinds =
            (0..self.steps.len()).map_while(|at| self.kind(env, at).filter(|kind| first.takes(*kind)));
        if first == Kind::AllKeys {
            return Waits { for_nodes: kinds.filter(|kind| *kind == first).count(), for_replicas: 0 };
        }
        let mut waits = Waits::default();
        let mut last_place = None;
        let mut has_moved = false;
        let mut is_queued = false;
        for (at, step) in self.steps[..kinds.count()].iter().enumerate() {
            let Some(command) = step.command.filter(|_| !is_never_located(step)) else {
                waits.for_nodes += usize::from(!is_queued);
                continue;
            };
            let locations = self.batch.locations(step);
            // Only this node keeps the order between its partitions.
            for place in locations.iter().map(|location| (!location.here).then_some(location.partition)) {
                has_moved |= last_place.replace(place).is_some_and(|last| last != place);
            }
            // A message goes to all nodes.
            has_moved |= is_publish(command) && last_place.take().is_some();
            let is_exec = command.is(ConnectionOp::Exec);
            is_queued = command.is(ConnectionOp::Multi) || is_queued && !is_exec;
            let is_ordered = is_exec
                || first == Kind::Script
                || env.limits.has_strict_pipelines
                || command.notifies()
                || command.derives_keys()
                || env.wanted_events().tells_commands() && self.may_raise_event(env, at, command)
                || locations.len() > 1;
            if is_ordered && !is_queued {
                if std::mem::take(&mut has_moved) {
                    waits.for_nodes += 1;
                } else {
                    waits.for_replicas += usize::from(env.shared.read_leases.are_in_use(env.now));
                }
            }
        }
        waits
    }
}

/// Whether it may be on keys, although parsing does not say where: it blocks, names a database or is on all keys.
#[inline]
pub(super) fn is_never_located(step: &Step) -> bool {
    step.locations.is_empty()
        && step.command.is_none_or(|it| it.run.is_everywhere() || matches!(it.run, Run::Blocking(_)))
}

pub(super) fn is_multi_key_script(step: &Step) -> bool {
    step.locations.len() > 1 && step.command.is_some_and(|command| matches!(command.run, Run::Script(_)))
}

/// PING and the like, which are answered at once within a run.
fn is_independent(command: &Command) -> bool {
    command.group == Group::Connection
        && command.flags.has(Flags::FAST)
        && !command.flags.has(Flags::NOSCRIPT)
}
