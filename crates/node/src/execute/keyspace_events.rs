//! The keyspace events of commands (`notify-keyspace-events`), and the misses that they include.

use crate::base::LookupCounts;
use crate::execute::Executor;
use crate::wire::Scope;
use commands::context::Lookups;
use commands::events::{Before, events_of};
use commands::table::WriteFn;
use commands::{Args, Command, WriteCtx};
use protocol::Reply;

impl Executor<'_> {
    /// Has a command collect the events of its misses, if they are published.
    pub(super) fn ask_for_misses(&self, lookups: &mut Lookups) {
        if self.notes_events && self.shared.node.events.enabled().tells_misses() {
            lookups.events = Some(Vec::new());
        }
    }

    /// Takes the hits and misses of a command that has run.
    pub(super) fn note_lookups(&mut self, lookups: &mut Lookups) {
        // Redis does not look at the keys again when a blocked client times out.
        if self.counts_lookups && self.scope != Scope::LastAttempt {
            let counts = LookupCounts { hits: lookups.hits, misses: lookups.misses };
            match &mut self.held_lookups {
                Some(held) => held.add(self.db, counts),
                None => self.stats.looked_up(self.db, counts),
            }
            if let Some(events) = &mut lookups.events {
                self.events.append(events);
            }
        }
    }

    /// Ends [`Executor::held_lookups`], and counts them if their commands `stand`.
    pub(crate) fn release_lookups(&mut self, stand: bool) {
        if let Some(mut held) = self.held_lookups.take().filter(|_| stand) {
            held.count_in(self.stats);
        }
    }

    /// Runs a `Write`, and notes what happens to keys.
    pub(super) fn write_noting(
        &mut self,
        command: &Command,
        write: WriteFn,
        context: &mut WriteCtx<'_>,
        args: Args<'_>,
        reply: &mut Reply<'_>,
    ) {
        // An expired key raises its event even if the command would merely overwrite it.
        context.noting_effects(
            |context| keys_of(command, args).for_each(|key| context.bury_unless_stale(key)),
            |effects| events_of(command, args, effects, self.events),
        );
        self.ask_for_misses(context.lookups());
        let origin = self.origin.unwrap_or(command);
        let before = Before::of(command, args, context, self.shared.node.events.enabled());
        let mut events = Vec::new();
        let start = reply.len();
        context.noting_effects(
            |context| write(context, args, reply),
            |effects| before.events_of(origin, args, effects, &mut events),
        );
        if reply.buffer().get(start) != Some(&b'-') {
            before.complete(context, &mut events);
        }
        self.note_lookups(context.lookups());
        self.events.append(&mut events);
    }
}

/// The keys that a command names.
fn keys_of<'a>(command: &Command, args: Args<'a>) -> impl Iterator<Item = &'a [u8]> {
    command.key_positions(args).filter_map(move |at| args.get(at))
}
