//! Commands on keys of different primaries, of those that are not merely split ([`super::gather`]).
//!
//! Either copies of all values are fetched, the command runs on them here, and what it changed is applied at the primaries
//! ([`commands::across`] has the details): one write decides, and a command that ends before it has done nothing. Or an
//! element is moved from one key to another: then both partitions are reserved, as for a transaction, so that nobody sees a
//! part of it, and the element is added before it is taken. Should a node fail in between it is there twice, not nowhere.

use super::Worker;
use super::dispatch::{CROSS_SLOT, Meta, Outcome};
use super::gather::{Gathering, Kind, meta_of};
use super::{IN_DOUBT, TRY_AGAIN};
use crate::frame::{Request, Scope, Words};
use crate::target::{Delivery, Target};
use commands::across::{self, APPLIED, Across, CHANGED};
use commands::generic::sort;
use commands::{Access, Args, Command, ReadCtx, Run, WriteCtx};
use effect::RecordBuilder;
use protocol::{Reply, Value};
use smallvec::SmallVec;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use stdx::{Mono, PartitionId};
use store::Partition;

/// How often all of it begins anew because a value has changed meanwhile.
const TRIES_MAX: u32 = 20;
/// Most keys that follow from the content of others (SORT with BY or GET).
const DERIVED_KEYS_MAX: usize = 100_000;
const TOO_MANY_KEYS: &[u8] = b"-ERR BY and GET of SORT name too many keys of other slots\r\n";

/// A command under way.
pub(super) struct AcrossPlan {
    command: &'static Command,
    /// Shared by its steps, of which there may be as many as it has words.
    request: Arc<Request>,
    deadline: Mono,
    tries: u32,
    step: Step,
}

enum Step {
    /// Values are being fetched.
    Fetch(Fetch),
    /// A change is being made, others follow; then this is the reply.
    Apply { left: VecDeque<Change>, reply: Vec<u8>, is_first: bool },
    /// Whether the source of a command that may wait has anything: idle consumers ask again and again, and need no reservation for that.
    Peek,
    /// Which element is to be moved, and whether the destination takes it.
    Look(Transfer),
    /// It is being added; then it is taken, and this is the reply.
    Add { take: Words, reply: Vec<u8> },
    /// It is being taken.
    Take { reply: Vec<u8> },
}

/// A database and a key in it.
type Place = (u8, Vec<u8>);

/// Keys and values.
#[derive(Default)]
struct Fetch {
    /// Those that have come, each as [`across::fetch`] answers.
    known: Vec<(Place, Vec<u8>)>,
    /// Those that are under way.
    wanted: Vec<Place>,
}

impl Fetch {
    /// The keys that the words of a command name.
    fn of(command: &Command, args: Args<'_>, db: u8) -> Fetch {
        let mut wanted = across::places(command, args, db);
        wanted.sort();
        wanted.dedup();
        Fetch { known: Vec::new(), wanted }
    }

    /// Takes the answers; `None` if a node has answered with something that is no value.
    fn take(&mut self, parts: &[Vec<u8>]) -> Option<()> {
        for (place, part) in std::mem::take(&mut self.wanted).into_iter().zip(parts) {
            let Ok(Some((Value::Bulk(bytes), _))) = protocol::decode(part) else { return None };
            self.known.push((place, bytes));
        }
        Some(())
    }
}

/// What is to be changed about one key.
struct Change {
    place: Place,
    condition: Vec<u8>,
    effects: Vec<u8>,
}

/// The commands of a transfer.
struct Transfer {
    /// Answers with the element, or whether there is the one that is known.
    look: Vec<Vec<u8>>,
    /// Without the element.
    add: Vec<Vec<u8>>,
    take: Vec<Vec<u8>>,
    /// The element, where it is known beforehand.
    element: Option<Vec<u8>>,
}

impl Worker {
    /// Runs a command whose keys have different primaries. `None` if it cannot run now.
    pub(super) fn attempt_across(
        &mut self,
        command: &'static Command,
        args: Args<'_>,
        meta: &Meta<'_>,
        target: Target,
        out: &mut Vec<u8>,
    ) -> Option<Outcome> {
        let how = across::across(command);
        if !can_span(command) {
            Reply::new(out, meta.version).error(CROSS_SLOT);
            return Some(Outcome::Ready);
        }
        // Who does not wait is told of wrong arguments all the same.
        if let Run::Blocking(blocking) = command.run
            && let Err(error) = (blocking.wait)(args)
        {
            Reply::new(out, meta.version).error(&error);
            return Some(Outcome::Ready);
        }
        let (request, deadline) = (Arc::new(meta.request(args)), meta.deadline);
        let step = match how {
            Some(Across::Transfer | Across::Together) if meta.pass.is_none() => {
                if how == Some(Across::Transfer)
                    && let Err(error) = transfer_of(command, args)
                {
                    Reply::new(out, meta.version).error(error);
                    return Some(Outcome::Ready);
                }
                if meta.scope != Scope::Attempt {
                    return self.reserve_across(command, args, meta, target, out);
                }
                Step::Peek
            }
            Some(Across::Transfer) => match transfer_of(command, args) {
                Ok(transfer) => Step::Look(transfer),
                Err(error) => {
                    Reply::new(out, meta.version).error(error);
                    return Some(Outcome::Ready);
                }
            },
            _ => Step::Fetch(Fetch::of(command, args, meta.db)),
        };
        let plan = AcrossPlan { command, request, deadline, tries: TRIES_MAX, step };
        let outcome = self.start_across(plan, target);
        // What follows on the connection must find the change, which is made after the first step.
        Some(if how.is_some() { Outcome::Held } else { outcome })
    }

    /// Has the partitions of its keys reserved; then it comes again, with the pass.
    fn reserve_across(
        &mut self,
        command: &Command,
        args: Args<'_>,
        meta: &Meta<'_>,
        target: Target,
        out: &mut Vec<u8>,
    ) -> Option<Outcome> {
        let partitions = self.partitions_of(command, args, meta)?;
        self.attempt_reserved(args, &Meta { partitions: &partitions, ..*meta }, target, out)
    }

    /// The source is not empty, or could not be seen.
    fn go_on_after_peek(&mut self, plan: &AcrossPlan, target: Target) {
        let words: SmallVec<[&[u8]; 16]> = plan.request.words.iter().collect();
        let (meta, mut out) = (meta_of(&plan.request, plan.deadline), Vec::new());
        match self.reserve_across(plan.command, Args::new(&words), &meta, target, &mut out) {
            None => self.hold(Request::clone(&plan.request), target, plan.deadline),
            Some(Outcome::Ready) => self.deliveries.push_back((target, Delivery::Bytes(out))),
            Some(_) => {}
        }
    }

    /// Sends the requests of a step.
    fn start_across(&mut self, plan: AcrossPlan, target: Target) -> Outcome {
        let (version, deadline) = (plan.request.version, plan.deadline);
        let request_in = |db, scope, words: &[&[u8]]| {
            let Request { version, touch, pass, ref partitions, .. } = *plan.request;
            let (partitions, words) = (partitions.clone(), Words::copy_of(words));
            Request { scope, db, version, touch, partitions, pass, words }
        };
        let request = |scope, words: &[&[u8]]| request_in(plan.request.db, scope, words);
        let requests: Vec<Request> = match &plan.step {
            Step::Fetch(fetch) => {
                fetch.wanted.iter().map(|(db, key)| request_in(*db, Scope::Fetch, &[b"FETCH", key])).collect()
            }
            Step::Apply { left, is_first, .. } => left
                .front()
                .map(|change| {
                    let scope = if *is_first { Scope::Apply } else { Scope::Complete };
                    let ((db, key), origin) = (&change.place, plan.command.name.as_bytes());
                    request_in(*db, scope, &[b"APPLY", key, &change.condition, &change.effects, origin])
                })
                .into_iter()
                .collect(),
            Step::Peek => {
                let source = plan.request.words.iter().nth(1).unwrap_or_default();
                vec![Request { partitions: Vec::new(), ..request(Scope::Keys, &[b"LLEN", source]) }]
            }
            Step::Look(transfer) => {
                let count: &[u8] = if transfer.element.is_some() { b"SCARD" } else { b"LLEN" };
                // Changes nothing, but is refused where there is no room.
                let room = request(Scope::Apply, &[b"APPLY", &transfer.add[1], across::ANY, b""]);
                vec![
                    request(Scope::Keys, &slices(&transfer.look)),
                    request(Scope::Keys, &[count, &transfer.add[1]]),
                    request(Scope::Keys, &[count, &transfer.take[1]]),
                    room,
                ]
            }
            Step::Add { .. } | Step::Take { .. } => {
                vec![Request { scope: Scope::Keys, ..Request::clone(&plan.request) }]
            }
        };
        let commands: Vec<&'static Command> = requests.iter().map(command_of).collect();
        let key = self.gatherings.insert(Gathering::new(
            target,
            version,
            Kind::Across(Box::new(plan)),
            requests.len(),
        ));
        let mut held = false;
        for (part, (request, command)) in requests.into_iter().zip(commands).enumerate() {
            held |= self.start_part(key, part, command, request, deadline);
        }
        if held { Outcome::Held } else { Outcome::Elsewhere }
    }

    /// All answers of a step have come.
    pub(super) fn go_on_across(&mut self, plan: AcrossPlan, target: Target, mut parts: Vec<Vec<u8>>) {
        let failed = parts.iter().position(|part| part.first() == Some(&b'-'));
        let AcrossPlan { command, request, deadline, tries, step } = plan;
        let next = |step| AcrossPlan { command, request: Arc::clone(&request), deadline, tries, step };
        let (plan, reply) = match (step, failed) {
            (Step::Peek, _) if parts[0] == b":0\r\n" => (None, Vec::new()),
            (Step::Peek, _) => return self.go_on_after_peek(&next(Step::Peek), target),
            // The element is where it was to go, and may be where it was as well.
            (Step::Take { .. } | Step::Apply { is_first: false, .. }, Some(_)) => (None, IN_DOUBT.to_vec()),
            (Step::Look(transfer), _) if is_nothing(&transfer, &parts[0]) => match request.scope {
                // An attempt of a command that waits says nothing then.
                Scope::Attempt | Scope::Reattempt => (None, Vec::new()),
                // The type of the destination matters if there is a source, though it has no such element.
                _ if parts[2] != b":0\r\n" && parts[1].starts_with(b"-") => (None, parts.swap_remove(1)),
                _ => (None, parts.swap_remove(0)),
            },
            (Step::Look(_), _)
                if request.scope == Scope::Reattempt && parts[0].starts_with(b"-WRONGTYPE") =>
            {
                (None, Vec::new())
            }
            (_, Some(failed)) => (None, parts.swap_remove(failed)),
            (Step::Fetch(fetch), None) => match self.fetched(command, &request, fetch, &parts) {
                Ok(step) => (Some(next(step)), Vec::new()),
                Err(reply) => (None, reply),
            },
            (Step::Apply { mut left, reply, .. }, None) if parts[0] == APPLIED => {
                left.pop_front();
                match left.is_empty() {
                    true => (None, reply),
                    false => (Some(next(Step::Apply { left, reply, is_first: false })), Vec::new()),
                }
            }
            (Step::Apply { .. }, None) if parts[0] == CHANGED && tries > 0 && self.now < deadline => {
                let words: SmallVec<[&[u8]; 16]> = request.words.iter().collect();
                let fetch = Fetch::of(command, Args::new(&words), request.db);
                (Some(AcrossPlan { tries: tries - 1, ..next(Step::Fetch(fetch)) }), Vec::new())
            }
            (Step::Apply { .. }, None) => (None, TRY_AGAIN.to_vec()),
            (Step::Look(transfer), None) => {
                let (element, reply) = match transfer.element {
                    Some(element) => (element, parts.swap_remove(0)),
                    None => (element_of(&parts[0]), parts.swap_remove(0)),
                };
                let add = [&slices(&transfer.add)[..], &[&element]].concat();
                let request = Arc::new(Request { words: Words::copy_of(&add), ..Request::clone(&request) });
                let take = Words::copy_of(&slices(&transfer.take));
                (Some(AcrossPlan { request, ..next(Step::Add { take, reply }) }), Vec::new())
            }
            (Step::Add { take, reply }, None) => {
                let request = Arc::new(Request { words: take, ..Request::clone(&request) });
                (Some(AcrossPlan { request, ..next(Step::Take { reply }) }), Vec::new())
            }
            (Step::Take { reply }, None) => (None, reply),
        };
        match plan {
            Some(plan) => {
                self.start_across(plan, target);
            }
            None => self.deliveries.push_back((target, Delivery::Bytes(reply))),
        }
    }

    /// Values have come: the step that follows, or the reply.
    fn fetched(
        &mut self,
        command: &'static Command,
        request: &Request,
        mut fetch: Fetch,
        parts: &[Vec<u8>],
    ) -> Result<Step, Vec<u8>> {
        let is_first = fetch.known.is_empty();
        fetch.take(parts).ok_or(TRY_AGAIN)?;
        let mut scratch = self.scratch(&fetch.known).ok_or(TRY_AGAIN)?;
        if is_first && command.derives_keys() {
            let words: SmallVec<[&[u8]; 16]> = request.words.iter().collect();
            let (args, wall) = (Args::new(&words), self.wall);
            let source = scratch.peek(request.db, args.at(1), scratch.hash(args.at(1)), wall);
            let derived = sort::derived_keys(args, source).into_iter().map(|key| (request.db, key));
            let derived: Vec<Place> =
                derived.filter(|place| fetch.known.iter().all(|(known, _)| known != place)).collect();
            if derived.len() > DERIVED_KEYS_MAX {
                return Err(TOO_MANY_KEYS.to_vec());
            }
            if !derived.is_empty() {
                fetch.wanted = derived;
                return Ok(Step::Fetch(fetch));
            }
        }
        let (reply, left) =
            self.run_on_copies(command, request, &fetch.known, &mut scratch).ok_or(TRY_AGAIN)?;
        if left.is_empty() { Err(reply) } else { Ok(Step::Apply { left, reply, is_first: true }) }
    }

    /// A partition made of fetched values; `None` if one is none.
    fn scratch(&mut self, known: &[(Place, Vec<u8>)]) -> Option<Partition> {
        let mut scratch = Partition::new(self.random.next_u64());
        for effect in known.iter().flat_map(|(_, bytes)| effect::decode(bytes)) {
            let effect = effect.ok()?;
            let hash = scratch.hash(effect.key()?);
            scratch.apply(&effect, hash, self.wall);
        }
        Some(scratch)
    }

    /// Runs the command on a partition made of the fetched values: its reply, and what it changed, by key in the order of the
    /// changes. `None` if it is no command on keys.
    fn run_on_copies(
        &mut self,
        command: &'static Command,
        request: &Request,
        fetched: &[(Place, Vec<u8>)],
        scratch: &mut Partition,
    ) -> Option<(Vec<u8>, VecDeque<Change>)> {
        let (mut record, mut touched, mut out) = (RecordBuilder::new(), Vec::new(), Vec::new());
        let words: SmallVec<[&[u8]; 16]> = request.words.iter().collect();
        let (args, mut reply) = (Args::new(&words), Reply::new(&mut out, request.version));
        let mut accesses = [Access {
            id: PartitionId(0),
            store: scratch,
            record: &mut record,
            touched: &mut touched,
            log: true,
        }];
        match command.run {
            Run::Read(run) => {
                run(&mut ReadCtx::new(request.db, self.wall, 1, &mut accesses), args, &mut reply);
            }
            Run::Write(run) => {
                run(&mut WriteCtx::new(request.db, self.wall, 1, &mut accesses), args, &mut reply);
            }
            _ => return None,
        }
        let compares = across::across(command) == Some(Across::Compare);
        Some((out, changes(&record.take(), fetched, compares)))
    }
}

/// Whether a command can run although its keys have different primaries.
pub(super) fn can_span(command: &Command) -> bool {
    across::across(command).is_some() || matches!(command.run, Run::Read(_))
}

/// Encoded effects by key, in the order in which keys were first changed.
fn changes(record: &[u8], fetched: &[(Place, Vec<u8>)], compares: bool) -> VecDeque<Change> {
    let fetched: HashMap<&Place, &[u8]> = fetched.iter().map(|(place, bytes)| (place, &bytes[..])).collect();
    let mut changes: Vec<(Change, RecordBuilder)> = Vec::new();
    let mut places: HashMap<Place, usize> = HashMap::new();
    for effect in effect::decode(record).flatten() {
        let place = (effect.db(), effect.key().unwrap_or_default().to_vec());
        let at = *places.entry(place).or_insert_with_key(|place| {
            let former = fetched.get(place).copied().unwrap_or_default();
            let condition = if compares { across::digest(former).to_vec() } else { across::ANY.to_vec() };
            let change = Change { place: place.clone(), condition, effects: Vec::new() };
            changes.push((change, RecordBuilder::new()));
            changes.len() - 1
        });
        changes[at].1.push(&effect);
    }
    changes.into_iter().map(|(change, mut record)| Change { effects: record.take(), ..change }).collect()
}

/// The row of a request that a step sends.
fn command_of(request: &Request) -> &'static Command {
    let words: SmallVec<[&[u8]; 16]> = request.words.iter().collect();
    let command = super::rows::find(request.scope, Args::new(&words));
    command.expect("a step is made of commands that exist")
}

/// The commands that a transfer consists of, or the error of its arguments.
fn transfer_of(command: &Command, args: Args<'_>) -> Result<Transfer, &'static str> {
    let (from, to) = (args.at(1).to_vec(), args.at(2).to_vec());
    let is_left = |at: usize| match () {
        () if args.is(at, "LEFT") => Ok(true),
        () if args.is(at, "RIGHT") => Ok(false),
        () => Err("ERR syntax error"),
    };
    let (pops_left, pushes_left) = match command.name {
        "lmove" | "blmove" => (is_left(3)?, is_left(4)?),
        "rpoplpush" | "brpoplpush" => (false, true),
        _ => {
            let element = args.at(3).to_vec();
            return Ok(Transfer {
                look: vec![b"SISMEMBER".to_vec(), from.clone(), element.clone()],
                add: vec![b"SADD".to_vec(), to],
                take: vec![b"SREM".to_vec(), from, element.clone()],
                element: Some(element),
            });
        }
    };
    let choose =
        |is_left: bool, left: &[u8], right: &[u8]| if is_left { left.to_vec() } else { right.to_vec() };
    Ok(Transfer {
        look: vec![b"LINDEX".to_vec(), from.clone(), choose(pops_left, b"0", b"-1")],
        add: vec![choose(pushes_left, b"LPUSH", b"RPUSH"), to],
        take: vec![choose(pops_left, b"LPOP", b"RPOP"), from],
        element: None,
    })
}

fn slices(words: &[Vec<u8>]) -> Vec<&[u8]> {
    words.iter().map(Vec::as_slice).collect()
}

/// Whether the answer to [`Transfer::look`] is that there is no such element.
fn is_nothing(transfer: &Transfer, found: &[u8]) -> bool {
    match transfer.element {
        Some(_) => found == b":0\r\n",
        None => matches!(protocol::decode(found), Ok(Some((Value::Null, _)))),
    }
}

/// The element that was found.
fn element_of(found: &[u8]) -> Vec<u8> {
    match protocol::decode(found) {
        Ok(Some((Value::Bulk(element), _))) => element,
        _ => Vec::new(),
    }
}
