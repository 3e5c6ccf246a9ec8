//! When each command of a MULTI runs, so that those without keys keep their place.
//!
//! | a command without keys | runs |
//! |---|---|
//! | PUBLISH | with the keyed commands, as a script's would |
//! | TIME beside a keyed command or a script, from feature level 8 | the same, so that all share one time |
//! | any other after the last keyed command | on the client's node, once those have committed |
//! | one whose place the keyed commands cannot tell (PING, SELECT, FUNCTION LOAD) | the same, at the latest |
//! | a change of a store or `FT.DROPINDEX DD`, and STORE and FT commands behind it | the same: it would wait for its own transaction |
//! | any other (HELLO, CLIENT, CONFIG, INFO, FT.SEARCH) | there too, while the transaction pauses with its keys locked |

use crate::base::{Argv, Queued, SlabId};
use crate::transaction::Watched;
use crate::transaction::multi::{encode_watches, is_publish, split_array};
use crate::users::script_caller::CallerDescription;
use crate::wire::multi::WireCommand;
use commands::session::Session;
use commands::table::Group;
use commands::{Args, Command, Flags, Properties, Run};
use protocol::{Reply, Version};
use scripting::Script;
use std::collections::VecDeque;
use std::sync::Arc;
use stdx::{Layout, PartitionId};

/// For the keyed commands of a MULTI that started again, and then found a watched key changed.
const WATCH_FAILED_LATE: &[u8] = b"-TRYAGAIN A watched key has changed, so this command was not executed\r\n";

/// The part of a MULTI that runs atomically.
pub(crate) struct Keyed {
    /// Its watches and commands, as they are sent.
    pub(super) argv: Argv,
    pub(super) partitions: Vec<PartitionId>,
    pub(super) commands: usize,
    /// The indices of the commands before which it pauses.
    pub(super) pauses: Vec<usize>,
    pub(super) has_scripts: bool,
    pub(super) has_messages: bool,
    /// The user of its scripts, if that user is restricted.
    caller: Option<Arc<CallerDescription>>,
    /// Those that its digests name.
    pub(crate) scripts: Vec<Script>,
}

/// What is done for a queued command.
pub(crate) enum Entry {
    Keyed {
        is_function: bool,
        /// The commands without keys before it must have run.
        follows_pause: bool,
    },
    /// No longer allowed: the error.
    Refused(String),
    Here {
        command: &'static Command,
        db: u8,
        argv: Argv,
    },
}

/// An EXEC that runs in parts.
pub(crate) struct ExecPlan {
    /// The command without keys that has begun last.
    pub(super) running: Option<&'static Command>,
    pub(super) connection: SlabId,
    entries: Vec<Entry>,
    /// Replies of the keyed commands, once they have run.
    keyed: Option<Vec<Vec<u8>>>,
    /// The transaction of the keyed commands, while it pauses.
    pub(super) paused: Option<SlabId>,
    /// CLIENT CACHING came before MULTI, and the connection has yet to get that back.
    pub(super) is_caching: bool,
    /// Replies of the commands run here, and the index in `entries` to continue from.
    pub(super) rest: Vec<Vec<u8>>,
    looked_at: usize,
    /// The index in `entries` of each of those replies.
    places: Vec<usize>,
    /// The STORE commands that a pause has passed over, with their indices.
    postponed: VecDeque<(usize, Queued)>,
    /// One of those may have changed the connection or the cluster.
    has_side_effects: bool,
}

impl Keyed {
    #[inline]
    pub(crate) fn new(
        watches: &[Watched],
        layout: &Layout,
        caller: Option<Arc<CallerDescription>>,
        scripts: Vec<Script>,
    ) -> Keyed {
        Keyed {
            argv: encode_watches(watches),
            partitions: watches.iter().map(|watched| layout.partition_of(watched.db, &watched.key)).collect(),
            commands: 0,
            pauses: Vec::new(),
            has_scripts: false,
            has_messages: false,
            caller,
            scripts,
        }
    }

    #[inline]
    fn push(&mut self, layout: &Layout, db: u8, command: &Command, args: Args<'_>) {
        command.add_partitions(args, layout, db, &mut self.partitions);
        if command.run.is_everywhere() || command.derives_keys() {
            self.partitions.sort_unstable();
            self.partitions.dedup();
        }
        let is_script = matches!(command.run, Run::Script(_));
        self.has_scripts |= is_script;
        WireCommand::encode(db, args, self.caller.as_deref().filter(|_| is_script), &mut self.argv);
        self.commands += 1;
    }
}

impl ExecPlan {
    pub(crate) fn new(connection: SlabId, session: &Session, entries: Vec<Entry>) -> ExecPlan {
        ExecPlan {
            connection,
            entries,
            keyed: None,
            paused: None,
            running: None,
            is_caching: session.tracking.as_ref().is_some_and(|tracking| tracking.caching),
            rest: Vec::new(),
            looked_at: 0,
            places: Vec::new(),
            postponed: VecDeque::new(),
            has_side_effects: false,
        }
    }

    /// Whether the next reply is that of the keyed commands.
    pub(super) fn awaits_keyed(&self) -> bool {
        self.keyed.is_none() && self.paused.is_none()
    }

    /// Takes the reply of the keyed commands. False if they have failed as a whole, and that is EXEC's reply.
    pub(super) fn take_keyed(&mut self, reply: &[u8]) -> bool {
        self.keyed = split_array(reply);
        if self.keyed.is_none() && self.has_side_effects {
            // Commands that ran in a pause cannot be undone, so EXEC must not say that nothing has happened.
            let error = if reply.starts_with(b"-") { reply } else { WATCH_FAILED_LATE };
            let keyed = self.entries.iter().filter(|entry| matches!(entry, Entry::Keyed { .. }));
            self.keyed = Some(keyed.map(|_| error.to_vec()).collect());
        }
        self.keyed.is_some()
    }

    /// The next command to be run here; in a pause, only up to the keyed command that waits.
    pub(super) fn next(&mut self) -> Option<Queued> {
        if let Some((at, queued)) = self.postponed.pop_front_if(|_| self.paused.is_none()) {
            self.places.push(at);
            return Some(queued);
        }
        loop {
            let at = self.looked_at;
            let entry = self.entries.get_mut(at)?;
            self.looked_at += 1;
            match entry {
                Entry::Here { command, db, argv } => {
                    let queued = Queued { command, db: *db, argv: std::mem::take(argv) };
                    let follows_change = !self.postponed.is_empty() && command.has(Properties::NEEDS_STORES);
                    if self.paused.is_some() && (queued.waits_for_transactions() || follows_change) {
                        self.postponed.push_back((at, queued));
                        continue;
                    }
                    // Scripts, which can be undone, may not call such commands either.
                    self.has_side_effects |= command.flags.has(Flags::NOSCRIPT);
                    self.places.push(at);
                    return Some(queued);
                }
                Entry::Keyed { follows_pause: true, .. } if self.paused.is_some() => return None,
                Entry::Keyed { .. } | Entry::Refused(_) => {}
            }
        }
    }

    /// All replies, in the order of the queue.
    pub(super) fn reply(self, version: Version) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut reply = Reply::new(&mut bytes, version);
        reply.array(self.entries.len());
        let mut rest: Vec<(usize, Vec<u8>)> = self.places.into_iter().zip(self.rest).collect();
        rest.sort_unstable_by_key(|(at, _)| *at);
        let mut rest = rest.into_iter().map(|(_, reply)| reply);
        let mut keyed = self.keyed.into_iter().flatten();
        for entry in &self.entries {
            let part = match entry {
                Entry::Keyed { .. } => keyed.next(),
                Entry::Here { .. } => rest.next(),
                Entry::Refused(text) => {
                    reply.error(text);
                    continue;
                }
            };
            reply.raw(&part.unwrap_or_default());
        }
        bytes
    }
}

/// Plans each queued command, and adds those that run atomically to `keyed`. `refusal` gives the error of one
/// that is no longer allowed, by its position.
pub(crate) fn entries_of(
    queue: Vec<Queued>,
    layout: &Layout,
    keyed: &mut Keyed,
    orders_time: bool,
    refusal: impl Fn(usize, u8, &Command, Args<'_>) -> Option<String>,
) -> Vec<Entry> {
    let has_keys =
        |queued: &Queued| queued.command.run.is_keyed() || matches!(queued.command.run, Run::Script(_));
    let shares_time = orders_time && queue.iter().any(has_keys);
    let mut entries = Vec::with_capacity(queue.len());
    let mut needs_pause = false;
    for Queued { command, db, argv } in queue {
        let list = argv.slices();
        let args = Args::new(&list);
        let incomplete = || command.check_words(args.len()).err().map(|error| error.to_string());
        if let Some(error) = refusal(entries.len(), db, command, args).or_else(incomplete) {
            entries.push(Entry::Refused(error));
            continue;
        }
        let is_shared_time = shares_time && command.has(Properties::READS_CLOCK);
        if !command.run.is_keyed() && !matches!(command.run, Run::Script(_)) && !is_shared_time {
            if !is_publish(command) {
                needs_pause |= !runs_anywhere_in_order(command);
                drop(list);
                entries.push(Entry::Here { command, db, argv });
                continue;
            }
            keyed.has_messages = true;
        }
        let follows_pause = std::mem::take(&mut needs_pause);
        if follows_pause {
            keyed.pauses.push(keyed.commands);
        }
        keyed.push(layout, db, command, args);
        let is_function = matches!(command.run, Run::Script(it) if it.is_function());
        entries.push(Entry::Keyed { is_function, follows_pause });
    }
    entries
}

/// Whether a command without keys neither affects the keyed commands nor sees their effects. The databases
/// that SELECT chooses, and the scripts and libraries that are loaded, are worked out beforehand.
fn runs_anywhere_in_order(command: &Command) -> bool {
    match command.group {
        Group::Transactions | Group::Scripting => true,
        Group::Connection => {
            command.has(Properties::SELECTS_DB) || !command.has(Properties::CHANGES_CLIENT_INFO)
        }
        _ => false,
    }
}
