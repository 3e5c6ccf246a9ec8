//! Parsing ahead: received commands are parsed together and their keys prefetched before the first runs.
//!
//! A lookup in a large table is two cache misses in a row. Run one by one, commands pay them serially;
//! prefetched together, the misses overlap. So the commands of a pipeline, and of all connections with input
//! in a turn, are parsed into one list of *steps*. Then the table positions of all keys are prefetched, then
//! their entries, then their collections; then each connection runs its steps. Only speed depends on this: a
//! prefetched key may be gone, or its partition moved, when its command runs.

mod collections;
pub(crate) mod prefetch;

use self::collections::{Element, WantedCollections};
use self::prefetch::prefetch_batch;
use crate::base::{KeyLocation, SlabId};
use crate::shared::Routing;
use crate::worker::clients::Clients;
use crate::worker::connection::{Connection, slot_map_of};
use crate::worker::env::Env;
use commands::dialect::Dialect;
use commands::{Command, Run, Shortcut};
use protocol::{Args as ParsedArgs, Limits as ParseLimits, Parsed, Parser, ProtocolError, Shape, ShapedArgs};
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::ops::Range;
use stdx::SlotMap;
use store::Locator;

/// Most commands parsed ahead.
pub(crate) const COMMANDS_MAX: usize = 64;
/// Most keys of several commands prefetched at once: a few cache lines each must fit the L1 cache.
const KEYS_MAX: usize = 64;
/// Most keys prefetched for one command; those of a larger one are looked up when it runs.
const KEYS_OF_ONE_MAX: usize = 4_096;
/// An MGET with at least this many keys is a batch by itself.
const BATCH_KEYS_MIN: usize = 8;
/// Most command prefixes cached: an application repeats only a handful.
const SHAPES_MAX: usize = 4;
/// Most commands have no more arguments than this.
pub(crate) const FEW_ARGS: usize = protocol::SHAPE_WORDS_MAX;

/// Buffer for the arguments of one command.
pub(crate) type Argv<'a> = SmallVec<&'a [u8], 16>;

/// Commands parsed and not yet run.
#[derive(Default)]
pub(crate) struct ParsedBatch {
    steps: Vec<Step>,
    locations: Vec<KeyLocation>,
    collections: WantedCollections,
    /// Arguments of the commands that have no known shape, and how many of these vectors are in use.
    parsed: Vec<ParsedArgs>,
    parsed_len: usize,
    /// Connections whose commands these are, in the order in which they will be run.
    client_ranges: VecDeque<ClientRange>,
    shapes: Shapes,
    /// Parser scratch space for [`ParsedBatch::prepare`], which leaves connections unchanged.
    scratch: ParsedArgs,
}

/// One command.
pub(crate) struct Step {
    /// Its command table row; `None` if it is wrong, or has to be translated first.
    pub(crate) command: Option<&'static Command>,
    /// The shortcut that it may take. `Get` and `Set` only if its arguments have a known shape.
    pub(crate) shortcut: Shortcut,
    /// Its byte range in the input.
    pub(crate) span: Range<usize>,
    argv: StepArgs,
    /// Its keys in `ParsedBatch::locations`; not all of them if they did not fit.
    pub(crate) locations: Range<u32>,
}

/// Where the arguments of a command are stored.
#[derive(Clone, Copy)]
enum StepArgs {
    Shaped(ShapedArgs),
    /// A vector of `ParsedBatch::parsed`.
    Parsed(usize),
}

/// Prefixes of recently seen single-key O(1) commands.
#[derive(Default)]
struct Shapes {
    known: Vec<Known>,
    /// The one to be replaced next.
    next: usize,
}

/// A prefix, and what is known of the commands that start with it.
struct Known {
    shape: Shape,
    command: &'static Command,
    shortcut: Shortcut,
    /// `None` unless the key holds a collection.
    element: Option<Element>,
}

/// The commands of one connection.
pub(crate) struct ClientRange {
    key: SlabId,
    pub(crate) steps: Range<usize>,
    pub(crate) tail: Tail,
    /// What their keys were located by.
    pub(crate) slot_map: SlotMap,
    /// Where the input continues if there are no steps: after any empty lines.
    pub(crate) at: usize,
}

/// What follows the parsed commands.
pub(crate) enum Tail {
    /// Possibly more commands.
    Open,
    /// A partially received command.
    Incomplete {
        /// Lower bound on the missing bytes.
        needed: usize,
    },
    /// A protocol error.
    Broken(ProtocolError),
}

/// A connection's input from `at` on.
struct Unparsed<'a> {
    parser: &'a mut Parser,
    /// The arguments of a first command that has arrived in part, now or earlier.
    partial: &'a mut ParsedArgs,
    input: &'a [u8],
    at: usize,
}

/// What is needed to find a command and locate its keys.
struct Placing<'a> {
    routing: &'a Routing,
    dialect: &'a Dialect,
    slot_map: SlotMap,
    seed: u64,
    db: u8,
}

impl Step {
    /// Whether it may run in a batch of commands on keys.
    #[inline(always)]
    pub(crate) fn joins_batch(&self) -> bool {
        !matches!(self.shortcut, Shortcut::None | Shortcut::Ping)
    }

    /// Whether it has enough keys for their cache misses to overlap as it runs, which beats prefetching.
    #[inline]
    fn is_a_batch(&self) -> bool {
        self.shortcut == Shortcut::GetMany && self.locations.len() >= BATCH_KEYS_MIN
    }
}

impl Known {
    /// Notes the key and the collection of the command at the start of `input`.
    #[inline(always)]
    fn locate(
        &self,
        argv: ShapedArgs,
        input: &[u8],
        placing: &Placing<'_>,
        locations: &mut Vec<KeyLocation>,
        collections: &mut WantedCollections,
    ) {
        let Some(key) = argv.second(input) else { return };
        locations.push(placing.place(key));
        if let Some(element) = self.element {
            collections.add(locations, element.hash(placing.seed, argv, input));
        }
    }
}

impl Shapes {
    /// Matches the command at the start of `input`: its shape, arguments and length.
    #[inline(always)]
    fn find(&self, input: &[u8], limits: &ParseLimits) -> Option<(&Known, ShapedArgs, usize)> {
        for known in &self.known {
            if let Some((argv, consumed)) = known.shape.find(input, limits) {
                return Some((known, argv, consumed));
            }
        }
        None
    }

    fn learn(&mut self, shape: Shape, command: &'static Command) {
        if self.known.iter().any(|known| known.shape == shape) {
            return;
        }
        let known = Known {
            shape,
            command,
            shortcut: command.shortcut_for(shape.words()),
            element: Element::of(command),
        };
        if self.known.len() < SHAPES_MAX {
            self.known.push(known);
        } else if let Some(place) = self.known.get_mut(self.next) {
            *place = known;
            self.next = (self.next + 1) % SHAPES_MAX;
        }
    }
}

impl ParsedBatch {
    /// See [`crate::Worker::prepare`].
    #[inline]
    pub(crate) fn prepare(&mut self, env: &Env, clients: &Clients, keys: &[SlabId]) -> usize {
        self.clear();
        let mut prepared = 0;
        let mut scratch = std::mem::take(&mut self.scratch);
        for &key in keys {
            if self.steps.len() >= COMMANDS_MAX || self.locations.len() >= KEYS_MAX {
                break;
            }
            // Use a separate parser, so that the connection is unchanged if it is not processed after all.
            if let Some(connection) = clients.get(key)
                && connection.parser.is_at_start()
            {
                let unparsed = Unparsed {
                    parser: &mut Parser::new(),
                    partial: &mut scratch,
                    input: &connection.input,
                    at: 0,
                };
                parse_batches(env, self, key, connection, unparsed);
                let is_left_out = |client_range: &ClientRange| {
                    client_range.steps.is_empty() && matches!(client_range.tail, Tail::Open)
                };
                if self.client_ranges.back().is_some_and(is_left_out) {
                    // The keys of its first command do not fit.
                    self.client_ranges.pop_back();
                    break;
                }
            }
            prepared += 1;
        }
        self.scratch = scratch;
        prefetch_batch(env, self);
        prepared
    }

    /// Forgets what was parsed and not run.
    fn clear(&mut self) {
        self.steps.clear();
        self.locations.clear();
        self.collections.clear();
        self.parsed_len = 0;
        self.client_ranges.clear();
    }

    /// The steps in `range`.
    #[inline]
    pub(crate) fn several(&self, range: Range<usize>) -> &[Step] {
        self.steps.get(range).unwrap_or_default()
    }

    /// Key and location of a step that runs by [`Shortcut::Get`] or [`Shortcut::Set`].
    #[inline(always)]
    pub(crate) fn key<'a>(&'a self, step: &Step, input: &'a [u8]) -> Option<(&'a [u8], &'a KeyLocation)> {
        let StepArgs::Shaped(argv) = &step.argv else { return None };
        Some((
            argv.second(input.get(step.span.start..)?)?,
            self.locations.get(step.locations.start as usize)?,
        ))
    }

    /// Value of a step that runs by [`Shortcut::Set`].
    #[inline(always)]
    pub(crate) fn value<'a>(&self, step: &Step, input: &'a [u8]) -> Option<&'a [u8]> {
        let StepArgs::Shaped(argv) = &step.argv else { return None };
        argv.third(input.get(step.span.start..)?)
    }

    /// What was parsed for this connection.
    pub(crate) fn take_client_range(&mut self, key: SlabId) -> Option<ClientRange> {
        let index = self.client_ranges.iter().position(|client_range| client_range.key == key)?;
        if index == 0 { self.client_ranges.pop_front() } else { self.client_ranges.remove(index) }
    }

    #[inline]
    pub(crate) fn step(&self, index: usize) -> Option<&Step> {
        self.steps.get(index)
    }

    /// The locations of a step's keys, in order.
    #[inline]
    pub(crate) fn locations(&self, step: &Step) -> &[KeyLocation] {
        self.locations.get(step.locations.start as usize..step.locations.end as usize).unwrap_or_default()
    }

    /// The arguments of a step, if they fit in `room`.
    #[inline(always)]
    pub(crate) fn few_args<'w, 'a>(
        &'a self,
        step: &Step,
        input: &'a [u8],
        room: &'w mut [&'a [u8]; FEW_ARGS],
    ) -> Option<&'w [&'a [u8]]> {
        let source = input.get(step.span.start..)?;
        match &step.argv {
            StepArgs::Shaped(shaped) => shaped.fill(source, room),
            StepArgs::Parsed(index) => {
                let parsed = self.parsed.get(*index)?;
                let argv = room.get_mut(..parsed.len())?;
                for (place, arg) in argv.iter_mut().enumerate() {
                    *arg = parsed.get(source, place)?;
                }
                Some(argv)
            }
        }
    }

    /// The arguments of a step that runs by [`Shortcut::GetMany`], and the input that they point into.
    #[inline]
    pub(crate) fn parsed<'a>(&'a self, step: &Step, input: &'a [u8]) -> Option<(&'a ParsedArgs, &'a [u8])> {
        let StepArgs::Parsed(parsed) = step.argv else { return None };
        Some((self.parsed.get(parsed)?, input.get(step.span.start..)?))
    }

    /// Replaces the contents of `argv` with the arguments of a step.
    pub(crate) fn argv<'a>(&'a self, index: usize, input: &'a [u8], argv: &mut Argv<'a>) {
        argv.clear();
        let Some(step) = self.steps.get(index) else { return };
        let source = input.get(step.span.start..).unwrap_or_default();
        match step.argv {
            StepArgs::Shaped(shaped) => {
                argv.extend_from_slice_copy(shaped.fill(source, &mut [&[]; FEW_ARGS]).unwrap_or_default());
            }
            StepArgs::Parsed(index) => {
                if let Some(parsed) = self.parsed.get(index) {
                    parsed.fill(source, argv);
                }
            }
        }
    }

    /// Parses up to `most` commands, and finds their rows and key locations.
    fn parse(
        &mut self,
        key: SlabId,
        unparsed: Unparsed<'_>,
        limits: &ParseLimits,
        most: usize,
        placing: &Placing<'_>,
    ) {
        let Unparsed { parser, partial, input, mut at } = unparsed;
        let first = self.steps.len();
        let end_max = first.saturating_add(most).min(COMMANDS_MAX);
        let mut end = at;
        let mut resumes = !parser.is_at_start();
        let mut tail = Tail::Open;
        while self.steps.len() < end_max && self.locations.len() < KEYS_MAX {
            let rest = input.get(end..).unwrap_or_default();
            if !resumes && let Some((known, argv, consumed)) = self.shapes.find(rest, limits) {
                let start = count(&self.locations);
                known.locate(argv, rest, placing, &mut self.locations, &mut self.collections);
                self.steps.push(Step {
                    command: Some(known.command),
                    shortcut: known.shortcut,
                    span: end..end + consumed,
                    argv: StepArgs::Shaped(argv),
                    locations: start..count(&self.locations),
                });
                end += consumed;
                continue;
            }
            let index = self.parsed_len;
            if self.parsed.len() == index {
                self.parsed.push(ParsedArgs::new());
            }
            let parsed = if resumes { &mut *partial } else { &mut self.parsed[index] };
            match parser.parse(rest, parsed, limits) {
                Ok(Parsed::Command { consumed }) => {
                    if std::mem::take(&mut resumes) {
                        std::mem::swap(partial, &mut self.parsed[index]);
                        partial.clear();
                    }
                    if !self.plan(index, input, end..end + consumed, placing) {
                        break;
                    }
                    self.parsed_len += 1;
                    end += consumed;
                }
                Ok(Parsed::Empty { consumed }) => {
                    resumes = false;
                    end += consumed;
                    match self.steps.get_mut(first..).and_then(<[Step]>::last_mut) {
                        Some(step) => step.span.end = end,
                        None => at = end,
                    }
                }
                Ok(Parsed::Incomplete { needed }) => {
                    if !resumes {
                        std::mem::swap(partial, &mut self.parsed[index]);
                    }
                    tail = Tail::Incomplete { needed };
                    break;
                }
                Err(error) => {
                    tail = Tail::Broken(error);
                    break;
                }
            }
        }
        let steps = first..self.steps.len();
        self.client_ranges.push_back(ClientRange { key, steps, tail, slot_map: placing.slot_map, at });
    }

    /// Adds a step for the command whose arguments are in vector `index`. Returns false and adds nothing if
    /// its keys do not fit in the batch.
    fn plan(&mut self, index: usize, input: &[u8], span: Range<usize>, placing: &Placing<'_>) -> bool {
        let ParsedBatch { parsed, steps, locations, shapes, .. } = self;
        let source = input.get(span.start..).unwrap_or_default();
        let parsed = &parsed[index];
        let start = locations.len();
        let from = count(locations);
        let arg = |index| parsed.get(source, index);
        let argc = parsed.len();
        let command = arg(0).and_then(|name| placing.dialect.find_untranslated(name, arg(1), argc));
        let mut shortcut = Shortcut::None;
        if let Some(command) = command {
            if argc <= FEW_ARGS
                && command.is_single_key_fast()
                && let Some(shape) = Shape::of(parsed, source)
            {
                shapes.learn(shape, command);
            }
            let room = if steps.is_empty() { KEYS_OF_ONE_MAX } else { KEYS_MAX.saturating_sub(start) };
            let found = command.shortcut_for(argc);
            if found == Shortcut::GetMany {
                locations.extend(parsed.from(source, 1).take(room + 1).map(|key| placing.place(key)));
            } else if matches!(
                command.run,
                Run::Read(_) | Run::Write(_) | Run::Fanout { .. } | Run::Script(_)
            ) {
                let keys = command.key_positions_among(argc, arg).filter_map(arg);
                locations.extend(keys.take(room + 1).map(|key| placing.place(key)));
            }
            let placed = locations.len() - start;
            if placed > room && !steps.is_empty() {
                locations.truncate(start);
                return false;
            }
            shortcut = match found {
                // The fast path takes an MGET only if all its keys were located.
                Shortcut::GetMany if placed == argc - 1 => found,
                Shortcut::Ping => found,
                Shortcut::Batch | Shortcut::Get | Shortcut::Set if argc <= FEW_ARGS && placed == 1 => {
                    Shortcut::Batch
                }
                _ => Shortcut::None,
            };
        }
        let argv = StepArgs::Parsed(index);
        steps.push(Step { command, shortcut, span, argv, locations: from..count(locations) });
        true
    }
}

impl Placing<'_> {
    /// Where a key is.
    #[inline(always)]
    fn place(&self, key: &[u8]) -> KeyLocation {
        let (partition, hash) = self.routing.layout().locate(self.slot_map, self.seed, key);
        let here = self.routing.own_primary_epoch(partition).is_some();
        KeyLocation { db: self.db, partition, locator: Locator::from(hash), here }
    }
}

/// The number of locations: at most one more than [`KEYS_OF_ONE_MAX`].
#[inline]
fn count(locations: &[KeyLocation]) -> u32 {
    locations.len() as u32
}

/// Parses the input of one connection and prefetches its keys.
pub(crate) fn parse_input(
    env: &Env,
    batch: &mut ParsedBatch,
    conn_id: SlabId,
    connection: &mut Connection,
    input: &[u8],
    at: usize,
) -> ClientRange {
    batch.clear();
    let mut parser = std::mem::take(&mut connection.parser);
    let mut partial = std::mem::take(&mut connection.parsed);
    parse_batches(
        env,
        batch,
        conn_id,
        connection,
        Unparsed { parser: &mut parser, partial: &mut partial, input, at },
    );
    (connection.parser, connection.parsed) = (parser, partial);
    if batch.locations.len() > 1 {
        prefetch_batch(env, batch);
    }
    batch.client_ranges.pop_front().expect("one connection was looked at")
}

fn parse_batches(
    env: &Env,
    batch: &mut ParsedBatch,
    conn_id: SlabId,
    connection: &Connection,
    unparsed: Unparsed<'_>,
) {
    let limits = parse_limits(env, connection);
    // Authenticating changes the limits of what follows.
    let most = if connection.session.authenticated { usize::MAX } else { 1 };
    let placing = Placing {
        routing: &env.routing,
        dialect: &env.shared.dialect,
        slot_map: slot_map_of(env, connection),
        seed: env.node.hash_seed(),
        db: connection.session.db,
    };
    batch.parse(conn_id, unparsed, &limits, most, &placing);
}

fn parse_limits(env: &Env, connection: &Connection) -> ParseLimits {
    if connection.session.authenticated {
        ParseLimits { bulk_bytes_max: env.limits.bulk_bytes_max, ..ParseLimits::default() }
    } else {
        ParseLimits::unauthenticated()
    }
}
