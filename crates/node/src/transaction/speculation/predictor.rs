//! Predicts the result of an operation, from the first of these that has one:
//!
//! 1. The same operation after the same writes to its keys, in an earlier run. Its keys have been locked since, and
//!    the attempt has one time, so this is *exact*. The others are guesses.
//! 2. The operation's own handler on [copies](super::copies) of its keys.
//! 3. The same operation after other writes.
//! 4. The latest operation of the same command, user and call site.
//! 5. If the script tests the reply, one that leads on to more of its code, and so to more of its keys.
//! 6. What a read answers if its keys are missing, and what most writes answer.

use super::copies::Copies;
use super::log::Logged;
use super::{Outgoing, Planned, is_error};
use crate::base::IdHasher;
use crate::transaction::Operation;
use crate::transaction::message::{Action, digest_in_any_order};
use commands::{Args, Command, Flags, Properties, Run};
use scripting::{CallSite, Usage};
use smallvec::SmallVec;
use std::collections::HashMap;
use std::hash::BuildHasherDefault;
use std::sync::Arc;
use stdx::hash::{hash64, mix64};
use stdx::{Wall, planted};

/// The guess for a write whose command has not been answered yet.
const FIRST_GUESS: &[u8] = b":1\r\n";
/// The guess for a reply of which the script only asks whether there is one.
const ANY_VALUE: &[u8] = b"$0\r\n\r\n";
/// So many keys of a request are remembered while it is compared with the former run. One that comes back to a further
/// key after a write is planned again.
const CHECKED_KEYS_MAX: usize = 256;

pub(super) type ByHash<T> = HashMap<u64, T, BuildHasherDefault<IdHasher>>;

pub(super) struct Prediction {
    pub(super) result: Arc<[u8]>,
    pub(super) is_exact: bool,
}

impl Prediction {
    pub(super) fn exact(result: Arc<[u8]>) -> Prediction {
        Prediction { result, is_exact: true }
    }
}

/// The hashes by which an operation is like others.
#[derive(Clone, Copy)]
pub(super) struct Names {
    /// With the writes that its keys have had.
    in_history: u64,
    operation: u64,
    pub(super) command: u64,
    /// It only reads, and the run has not written to its keys.
    reads_unwritten_keys: bool,
    /// It writes or draws, and so changes what later operations find.
    is_write: bool,
}

/// The writes of the present run to a key. A name stands for its keys in all databases, as MOVE reaches into others.
#[derive(Clone, Copy)]
struct Writes {
    /// A hash of them all.
    history: u64,
    /// The place of the first in the log.
    first: usize,
}

/// An operation with its command looked up.
pub(super) struct Parsed<'a> {
    pub(super) operation: Operation,
    pub(super) command: &'static Command,
    pub(super) args: Args<'a>,
    /// Each with its hash.
    pub(super) keys: SmallVec<(&'a [u8], u64), 2>,
    pub(super) writes: bool,
}

impl<'a> Parsed<'a> {
    fn new(operation: Operation, arguments: &'a [&'a [u8]], seed: u64) -> Parsed<'a> {
        let args = Args::new(&arguments[usize::from(operation.action == Action::RunWithCopies)..]);
        // These commands take their key at the same position.
        let command = match operation.action {
            Action::Fetch => commands::table::lookup(b"dump"),
            Action::Apply => commands::table::lookup(b"restore"),
            _ => commands::find(args).ok(),
        };
        let command = command.expect("planners use only commands of the table");
        let keys = command.key_positions(args).filter_map(|at| args.get(at));
        let keys = keys.map(|key| (key, hash64(seed, key))).collect();
        Parsed { operation, command, args, keys, writes: command.flags.has(Flags::WRITE) }
    }

    /// Whether it may read keys that it does not name.
    pub(super) fn reads_any_key(&self) -> bool {
        self.command.run.is_everywhere() || self.command.derives_keys_from(self.args)
    }

    /// Whether it may answer otherwise each time.
    pub(super) fn is_random(&self) -> bool {
        self.command.properties.has_any(Properties::DRAWS_AT_RANDOM.with(Properties::GRANTS_TOKEN))
    }
}

/// What one attempt has learnt of its keys.
pub(super) struct Predictor {
    seed: u64,
    users: Vec<u16>,
    /// That of the present command.
    pub(super) site: CallSite,
    exact: ByHash<Arc<[u8]>>,
    by_operation: ByHash<Arc<[u8]>>,
    by_command: ByHash<Arc<[u8]>>,
    /// The calls that were guessed to lead on, each with its name in history then.
    tested: ByHash<u64>,
    written: ByHash<Writes>,
    /// Hashes of the present run's writes: those that may change any key, and all of them.
    writes_to_all_keys: u64,
    all_writes: u64,
    copies: Copies,
    has_run_again: bool,
    /// See [`Predictor::keeps_order_of`].
    has_drawn: bool,
    has_read_values: bool,
    has_kept_order: bool,
}

impl Predictor {
    pub(super) fn new(seed: u64, wall: Wall, users: Vec<u16>) -> Predictor {
        let (exact, by_operation, by_command, tested, written) = Default::default();
        let copies = Copies::new(seed, wall);
        Predictor {
            seed,
            users,
            site: CallSite::default(),
            exact,
            by_operation,
            by_command,
            tested,
            written,
            writes_to_all_keys: 0,
            all_writes: 0,
            copies,
            has_run_again: false,
            has_drawn: false,
            has_read_values: false,
            has_kept_order: false,
        }
    }

    /// Follows the run's next operation, which is `at` this place of the log. Predicts it by the first two sources.
    pub(super) fn step(&mut self, planned: &Planned<'_>, at: usize) -> (Names, Option<Prediction>) {
        let parsed = Parsed::new(planned.operation, planned.arguments, self.seed);
        let names = self.names_of(&parsed, planned);
        self.has_drawn |= parsed.is_random();
        self.has_read_values |= parsed.command.name == "hvals" && !planted("mix-the-orders-of-a-hash");
        if names.is_write {
            self.note_write(&parsed, names, at);
        }
        let known = self.exact.get(&names.in_history).cloned();
        // A draw also depends on those from other keys of its partition.
        let known = known.map(|result| Prediction { result, is_exact: !parsed.is_random() });
        let on_copies = if parsed.writes || known.is_none() {
            self.copies.run(&parsed, planned.participant)
        } else {
            None
        };
        (names, known.or(on_copies.map(|result| Prediction { result, is_exact: false })))
    }

    /// Like [`Predictor::step`], for an operation of the former run that finds its keys as it did then.
    pub(super) fn repeat(&mut self, logged: &Logged, at: usize) {
        if logged.names.is_write {
            let (operation, arguments) = logged.decode();
            let parsed = Parsed::new(operation, &arguments, self.seed);
            self.note_write(&parsed, logged.names, at);
            self.copies.run(&parsed, logged.participant);
        }
    }

    /// Whether these operations of the former run, if they came next, would find their keys as they did then.
    pub(super) fn finds_the_same<'a>(&self, mut all: impl Iterator<Item = &'a Logged>) -> bool {
        let mut checked = SmallVec::<u64, 16>::new();
        all.all(|logged| {
            let (operation, arguments) = logged.decode();
            let parsed = Parsed::new(operation, &arguments, self.seed);
            let is_checked = parsed.keys.iter().all(|(_, hash)| checked.contains(hash));
            checked.extend(parsed.keys.iter().map(|(_, hash)| *hash).take(CHECKED_KEYS_MAX - checked.len()));
            !(parsed.reads_any_key() || parsed.is_random())
                && (is_checked
                    || self.in_history(&parsed, logged.names.operation).0 == logged.names.in_history
                    || planted("keep-a-request-after-other-writes"))
        })
    }

    fn note_write(&mut self, parsed: &Parsed<'_>, names: Names, at: usize) {
        self.all_writes = mix64(self.all_writes ^ names.in_history);
        if parsed.command.run.is_everywhere() {
            self.writes_to_all_keys = mix64(self.writes_to_all_keys ^ names.in_history);
            self.copies.lose_all();
        }
        for (_, hash) in &parsed.keys {
            self.written.entry(*hash).or_insert(Writes { history: 0, first: at }).history = names.in_history;
        }
    }

    /// [`Names::in_history`] and [`Names::reads_unwritten_keys`].
    fn in_history(&self, parsed: &Parsed<'_>, operation: u64) -> (u64, bool) {
        let before = if parsed.reads_any_key() { self.all_writes } else { self.writes_to_all_keys };
        let histories = parsed.keys.iter().map(|(_, hash)| self.written.get(hash).map_or(0, |it| it.history));
        let mut reads_unwritten_keys = !parsed.writes && before == 0;
        let in_history = histories.fold(mix64(operation ^ before), |hash, history| {
            reads_unwritten_keys &= history == 0;
            mix64(hash ^ if planted("predict-despite-a-write") { 0 } else { history })
        });
        (in_history, reads_unwritten_keys)
    }

    fn names_of(&self, parsed: &Parsed<'_>, planned: &Planned<'_>) -> Names {
        let Operation { action, db, version, is_in_script, member, .. } = planned.operation;
        let kind = [action as u8, version as u8, u8::from(is_in_script)];
        let kind = hash64(self.seed ^ parsed.command.index() as u64, &kind);
        let place = mix64(kind ^ u64::from(db) ^ planned.node.0.rotate_left(8));
        let operation = planned.arguments.iter().fold(place, |hash, argument| hash64(hash, argument));
        let (in_history, reads_unwritten_keys) = self.in_history(parsed, operation);
        // A script can tell what it was handed by how long it takes, so it never gets the result of another user.
        let user = self.users.get(usize::from(member)).filter(|_| !planted("guess-from-another-user"));
        let caller = user.map_or(0, |user| u64::from(*user)) | u64::from(self.site.id) << u16::BITS;
        let is_write = parsed.writes || parsed.is_random();
        Names { in_history, operation, command: mix64(kind ^ caller), reads_unwritten_keys, is_write }
    }

    /// Guesses by the other sources, for an operation `at` this place of the log.
    pub(super) fn guess(
        &mut self,
        names: Names,
        operation: Operation,
        arguments: &[&[u8]],
        participant: usize,
        at: usize,
    ) -> Option<Arc<[u8]>> {
        let parsed = Parsed::new(operation, arguments, self.seed);
        // Without a copy, each write that depends on a read of the same key would take a run.
        if parsed.keys.iter().any(|(_, hash)| self.written.get(hash).is_some_and(|it| it.first < at)) {
            self.copies.want(&parsed, participant);
        }
        match operation.action {
            // Each page needs the cursor of the one before.
            _ if matches!(parsed.command.run, Run::Scan) => None,
            _ if let Some(result) = self.by_operation.get(&names.operation) => Some(Arc::clone(result)),
            Action::Fetch => self.copies.run_without_keys(&parsed),
            Action::Try => Some(Arc::default()),
            Action::Run if let Some(result) = self.by_command.get(&names.command) => Some(Arc::clone(result)),
            Action::Run if parsed.reads_any_key() => None,
            Action::Run if let Some(result) = self.reply_for_test(names) => Some(result),
            Action::Run => self.copies.run_without_keys(&parsed).or_else(|| Some(FIRST_GUESS.into())),
            _ => None,
        }
    }

    /// Whether a guess is worth the risk of leaving its check to the prepare. An earlier run has seen the operation,
    /// and the writes in which the runs differ seldom matter: the script only tests the reply, or this run has none.
    pub(super) fn is_likely(&self, names: Names) -> bool {
        let is_tested = matches!(self.site.usage, Usage::Compared { .. } | Usage::Tested);
        self.has_run_again
            && self.by_operation.contains_key(&names.operation)
            && (is_tested || names.reads_unwritten_keys)
            && !planted("check-each-guess-in-a-round")
    }

    /// The reply that leads on to more of the script. Once this call has had that, and a write has followed, the
    /// other one: a count has changed then, and the keys behind the test are known.
    fn reply_for_test(&mut self, names: Names) -> Option<Arc<[u8]>> {
        let call = names.operation ^ names.command;
        let mut leads_on = || *self.tested.entry(call).or_insert(names.in_history) == names.in_history;
        match self.site.usage {
            _ if planted("guess-without-the-script") => None,
            Usage::Compared { leading_on, other, .. } => {
                Some(format!(":{}\r\n", if leads_on() { leading_on } else { other }).as_bytes().into())
            }
            Usage::Tested => leads_on().then(|| ANY_VALUE.into()),
            Usage::Unknown | Usage::Discarded => None,
        }
    }

    /// An undo restores a large set or hash, but not the order of its elements. So a run keeps what it has `seen` if
    /// the participant's `result` only has another order: otherwise each run would undo the premise of the next.
    pub(super) fn keeps_order_of(&mut self, seen: &[u8], result: &[u8]) -> bool {
        let keeps = self.allows_any_order() && digest_in_any_order(seen) == digest_in_any_order(result);
        self.has_kept_order |= keeps;
        keeps
    }

    /// Draws depend on that order, and scripts pair the values of `HVALS` with the fields of `HKEYS`.
    pub(super) fn allows_any_order(&self) -> bool {
        !(self.has_drawn || self.has_read_values)
    }

    /// Whether the present run has written to the key with this hash.
    pub(super) fn has_written(&self, key: u64) -> bool {
        self.written.contains_key(&key)
    }

    pub(super) fn has_mixed_orders(&self) -> bool {
        self.has_kept_order && self.has_read_values
    }

    /// The run has come to an operation with this result, so later ones are more likely to have it.
    pub(super) fn see(&mut self, names: Names, result: &Arc<[u8]>) {
        // As a guess, an error would end most scripts.
        if !is_error(result) {
            self.by_operation.insert(names.operation, Arc::clone(result));
            self.by_command.insert(names.command, Arc::clone(result));
        }
    }

    /// Takes a true result. Returns whether its operation is new.
    pub(super) fn learn(&mut self, names: Names, result: &Arc<[u8]>) -> bool {
        self.see(names, result);
        self.exact.insert(names.in_history, Arc::clone(result)).is_none()
    }

    /// Hands out the fetches of the wanted keys that are as they were before the transaction. `is_unchanged` tells
    /// that from a key's participant and the place of its first write in the log.
    pub(super) fn fetch_copies(
        &self,
        is_all_pending: bool,
        is_unchanged: impl Fn(usize, Option<usize>) -> bool,
        out: &mut impl FnMut(Outgoing<'_>),
    ) {
        if self.writes_to_all_keys == 0 || is_all_pending {
            self.copies.fetch(
                |participant, hash| is_unchanged(participant, self.written.get(&hash).map(|it| it.first)),
                out,
            );
        }
    }

    pub(super) fn take_copy(&mut self, number: usize, result: &[u8]) {
        self.copies.take(number, result);
    }

    pub(super) fn run_again(&mut self) {
        self.written.clear();
        self.tested.clear();
        (self.writes_to_all_keys, self.all_writes, self.has_run_again) = (0, 0, true);
        self.copies.restore();
    }

    /// Drops all that grows with the log.
    pub(super) fn forget(&mut self) {
        if !self.exact.is_empty() {
            (self.exact, self.by_operation, self.tested, self.written) = Default::default();
        }
        self.copies.forget();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stdx::NodeId;

    #[test]
    fn no_script_is_handed_the_value_of_another_user_as_a_guess() {
        stdx::planted::guards_against(&["guess-from-another-user"], || {
            let mut predictor = Predictor::new(1, Wall(1), vec![0, 1, 0]);
            let mut guess_for = |member, key: &[u8]| {
                let operation = Operation {
                    action: Action::Run,
                    db: 0,
                    mode: crate::transaction::locks::Mode::Shared,
                    version: protocol::Version::Resp2,
                    touch: true,
                    is_uncounted: false,
                    is_in_script: false,
                    has_no_script: false,
                    orders_events: false,
                    is_in_burst: false,
                    member,
                };
                let arguments: &[&[u8]] = &[b"GET", key];
                let planned = Planned {
                    participant: 0,
                    node: NodeId(1),
                    operation,
                    arguments,
                    slot: Some(0),
                    timer: 0,
                };
                let (names, _) = predictor.step(&planned, 0);
                let guess = predictor.guess(names, operation, arguments, 0, 0);
                if member == 0 {
                    predictor.learn(names, &Arc::from(*b"+secret\r\n"));
                }
                guess.is_some_and(|it| it.starts_with(b"+secret"))
            };
            assert_eq!([guess_for(0, b"a"), guess_for(1, b"b"), guess_for(2, b"c")], [false, false, true]);
        });
    }
}
