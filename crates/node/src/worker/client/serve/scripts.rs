//! The fast path of scripts: calls of one script in a row share their admission and its look-up, and go
//! straight to the partition of their keys. Each still locks, commits and is timed by itself.

use crate::base::{Counter, KeyLocation, Owner, SlabId};
use crate::worker::client::connection::Connection;
use crate::worker::fast_path::parsed_batch::KEYS_OF_ONE_MAX;
use crate::worker::route::scripts::whole;
use crate::worker::{Invocation, Meta, Outcome, Worker};
use commands::session::{ReplyMode, Session};
use commands::table::lookup;
use commands::{Args, Command, Run};
use scripting::Script;
use smallvec::SmallVec;

/// A script that a client may run, until it sends anything else.
pub(super) struct Admitted<'a> {
    command: &'static Command,
    /// The script or its name, the number of keys, and the number of all arguments.
    head: (&'a [u8], &'a [u8], usize),
    /// For a digest: the script, and the name and row of the command that takes its text.
    resolved: Option<(Script, &'static [u8], &'static Command)>,
}

impl Worker {
    /// Runs a script whose keys are in one local partition. False, with nothing run, for any other command
    /// and in any unusual state. `admitted` carries over from the connection's previous command.
    #[inline]
    pub(super) fn run_local_script<'a>(
        &mut self,
        (conn_id, connection): (SlabId, &mut Connection),
        (command, argv, locations): (Option<&'static Command>, &[&'a [u8]], &[KeyLocation]),
        admitted: &mut Option<Admitted<'a>>,
    ) -> bool {
        if let Some(command @ Command { run: Run::Script(_), .. }) = command
            && let ([first, others @ ..], [_, script, keys, ..]) = (locations, argv)
            && locations.len() <= KEYS_OF_ONE_MAX
            && others.iter().all(|other| other.partition == first.partition)
            && self.env.routing.own_primary_epoch(first.partition).is_some()
            && connection.in_flight + connection.deferred == 0
            && (connection.gated == 0 || !self.env.orders_by_commit())
        {
            let (head, args) = ((*script, *keys, argv.len()), Args::new(argv));
            if !admitted.as_ref().is_some_and(|it| std::ptr::eq(it.command, command) && it.head == head) {
                *admitted = self.admit_script(conn_id, connection, command, argv);
            }
            if admitted.as_ref().is_some_and(|it| self.run_admitted(conn_id, connection, it, args, locations))
            {
                return true;
            }
        }
        *admitted = None;
        false
    }

    /// `None` unless the general path would pass the script on unchecked and unobserved.
    #[inline(never)]
    fn admit_script<'a>(
        &mut self,
        conn_id: SlabId,
        connection: &Connection,
        command: &'static Command,
        argv: &[&'a [u8]],
    ) -> Option<Admitted<'a>> {
        let (Run::Script(scripted), args) = (command.run, Args::new(argv)) else { return None };
        let is_usual = connection.session.user.is_unrestricted()
            && self.fast_path().is_fast_path_open(connection)
            && self.env.routing.layout().closed().is_none()
            && !self.env.shared.is_cut_off()
            && !self.env.shared.is_too_new(command, args)
            && !self.transactions.has_open_group(conn_id);
        if !is_usual {
            return None;
        }
        let resolved = match self.env.script_of(scripted, args)?.ok()? {
            Some(script) => Some((script, whole(scripted), lookup(whole(scripted))?)),
            None => None,
        };
        Some(Admitted { command, head: (argv[1], argv[2], argv.len()), resolved })
    }

    #[inline(never)]
    fn run_admitted(
        &mut self,
        conn_id: SlabId,
        connection: &mut Connection,
        admitted: &Admitted<'_>,
        args: Args<'_>,
        locations: &[KeyLocation],
    ) -> bool {
        let (mut command, mut argv) = (admitted.command, SmallVec::<[&[u8]; 8]>::from_slice(args.as_slice()));
        if let Some((script, name, row)) = &admitted.resolved {
            (command, argv[0], argv[1]) = (*row, *name, script.body());
        }
        let Session { db, version, no_touch, .. } = connection.session;
        let meta = Meta { touch: !no_touch, locations, ..self.env.new_meta(db, version) };
        let reply_to = self.env.reply_to(Owner::Connection(conn_id), connection.next_slot());
        let call = Invocation { command, args: Args::new(&argv), meta: &meta, reply_to };
        let (started, route) = (self.env.now, self.env.routing.route(locations[0].partition));
        let (mut out, mark, direct) = Self::room_for_reply(connection);
        let Ok(outcome) = self.run_here(&call, &[route], &mut out) else {
            self.queues.blocker = None;
            if direct {
                out.truncate(mark);
                connection.output = out;
            }
            return false;
        };
        if outcome == Outcome::Elsewhere {
            connection.note_sent(self.peers.path_of(&self.env, db, admitted.command, args), true);
        }
        let failed = self.take_outcome(conn_id, connection, outcome, (out, mark, direct), ReplyMode::On);
        self.env.stat(Counter::Commands, 1);
        self.account(connection, admitted.command, args, started, failed);
        true
    }
}
