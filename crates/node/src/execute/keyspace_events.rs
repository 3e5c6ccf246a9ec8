//! The keyspace events of commands (`notify-keyspace-events`), and the misses that they include.

use crate::execute::Executor;
use commands::events::{Before, Event, events_of};
use commands::flags::KeyFlags;
use commands::table::WriteFn;
use commands::{Args, Command, ReadCtx, WriteCtx};
use protocol::Reply;

impl Executor<'_> {
    /// Notes the keys that a read has not found.
    pub(super) fn note_misses(&mut self, command: &Command, context: &ReadCtx<'_>, args: Args<'_>) {
        if self.shared.events().tells_misses() {
            let missed = keys_of(command, args).filter(|key| context.peek(key).is_none());
            self.events.extend(missed.map(|key| Event::missed(self.db, key)));
        }
    }

    /// Counts the keys that a `Write` only reads, such as the sources of SUNIONSTORE, as hits or misses.
    pub(super) fn look_up_sources(&mut self, command: &Command, context: &WriteCtx<'_>, args: Args<'_>) {
        if !command.keys.specs().iter().any(|spec| spec.flags.has(KeyFlags::RO)) {
            return;
        }
        let sources = command.keys_with_flags(args).filter(|(_, flags)| flags.has(KeyFlags::RO));
        for key in sources.filter_map(|(at, _)| args.get(at)) {
            let is_missing = context.peek(key).is_none();
            *(if is_missing { &mut self.lookups.1 } else { &mut self.lookups.0 }) += 1;
            if is_missing && self.notes_events && self.shared.events().tells_misses() {
                self.events.push(Event::missed(self.db, key));
            }
        }
    }

    /// Runs a `Write`, and notes what happens to keys.
    pub(super) fn write_noting(
        &mut self,
        (command, write): (&Command, WriteFn),
        context: &mut WriteCtx<'_>,
        args: Args<'_>,
        reply: &mut Reply<'_>,
    ) {
        // An expired key raises its event even if the command would merely overwrite it.
        context.noting_effects(
            |context| keys_of(command, args).for_each(|key| context.bury_expired(key)),
            |effects| events_of(command, args, effects, self.events),
        );
        let origin = self.origin.unwrap_or(command);
        let before = Before::of(command, args, context, self.shared.events());
        let (mut events, start) = (Vec::new(), reply.len());
        context.noting_effects(
            |context| write(context, args, reply),
            |effects| before.events_of(origin, args, effects, &mut events),
        );
        if reply.buffer().get(start) != Some(&b'-') {
            before.complete(context, &mut events);
        }
        self.events.append(&mut events);
    }
}

/// The keys that a command names.
fn keys_of<'a>(command: &Command, args: Args<'a>) -> impl Iterator<Item = &'a [u8]> {
    command.key_positions(args).filter_map(move |at| args.get(at))
}
