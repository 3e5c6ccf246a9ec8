//! ZADD and ZINCRBY; and how members get their scores, for GEOADD as well.
//!
//! The effect holds the resulting scores, and only of members that are new or whose score changed.

use super::{ROW, Scored, put_scored, sorted_set_of};
use crate::error::{CommandError, Outcome, answer};
use crate::table::{EventRule, KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, Run, Shortcut, WriteCtx};
use protocol::Reply;
use smallvec::SmallVec;
use std::collections::HashMap;
use std::collections::hash_map::Entry;

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "zadd",
        arity: -4,
        shortcut: Shortcut::Batch,
        flags: Flags::WRITE.with(Flags::DENYOOM).with(Flags::FAST),
        keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::UPDATE))]),
        since: "1.2.0",
        complexity: "O(log(N)) for each item added, where N is the number of elements in the sorted set.",
        summary: "Adds one or more members to a sorted set, or updates their scores. Creates the key if it doesn't exist.",
        event: EventRule::OWN.computed(zadd_event),
        run: Run::Write(|ctx, args, reply| answer(run(ctx, args, false, reply), reply)),
        ..ROW
    },
    Command {
        name: "zincrby",
        arity: 4,
        shortcut: Shortcut::Batch,
        flags: Flags::WRITE.with(Flags::DENYOOM).with(Flags::FAST),
        keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::ACCESS).with(KeyFlags::UPDATE))]),
        since: "1.2.0",
        complexity: "O(log(N)) where N is the number of elements in the sorted set.",
        summary: "Increments the score of a member in a sorted set.",
        event: EventRule::OWN.named("zincr"),
        run: Run::Write(|ctx, args, reply| answer(run(ctx, args, true, reply), reply)),
        ..ROW
    },
];

/// When a score is set at all.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Conditions {
    /// NX: only add new members.
    pub(crate) only_new: bool,
    /// XX: only update existing members.
    pub(crate) only_existing: bool,
    /// GT: update an existing member only to a greater score.
    pub(crate) only_greater: bool,
    /// LT: update an existing member only to a lesser score.
    pub(crate) only_less: bool,
}

impl Conditions {
    /// Whether a member may get this score, given the one that it has.
    fn allow(self, current: Option<f64>, score: f64) -> bool {
        match current {
            None => !self.only_existing,
            Some(current) => {
                !(self.only_new
                    || self.only_less && score >= current
                    || self.only_greater && score <= current)
            }
        }
    }
}

/// The outcome of setting scores.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Added {
    new: i64,
    changed: i64,
}

impl Added {
    /// The number in the reply: of new members, with CH also of changed ones.
    pub(crate) fn count(self, with_changed: bool) -> i64 {
        if with_changed { self.new + self.changed } else { self.new }
    }
}

/// The arguments of ZADD and ZINCRBY.
struct Request<'a> {
    conditions: Conditions,
    with_changed: bool,
    increments: bool,
    elements: SmallVec<Scored<'a>, 1>,
}

impl<'a> Request<'a> {
    fn parse(args: Args<'a>, increments: bool) -> Outcome<Request<'a>> {
        let mut request = Request {
            conditions: Conditions::default(),
            with_changed: false,
            increments,
            elements: SmallVec::new(),
        };
        let mut argv = args.tail(2);
        while let Some((arg, rest)) = argv.split_first() {
            if arg.first().is_some_and(u8::is_ascii_digit) || !request.take_option(arg) {
                break;
            }
            argv = rest;
        }
        if argv.is_empty() || !argv.len().is_multiple_of(2) {
            return Err(CommandError::Syntax);
        }
        let Conditions { only_new, only_existing, only_greater, only_less } = request.conditions;
        if only_new && only_existing {
            return Err(CommandError::Other("XX and NX options at the same time are not compatible"));
        }
        if only_new && (only_greater || only_less) || only_greater && only_less {
            return Err(CommandError::Other("GT, LT, and/or NX options at the same time are not compatible"));
        }
        if request.increments && argv.len() > 2 {
            return Err(CommandError::Other("INCR option supports a single increment-element pair"));
        }
        for pair in argv.as_chunks::<2>().0 {
            let score = protocol::parse_f64(pair[0]).ok_or(CommandError::NotFloat)?;
            request.elements.push((score, pair[1]));
        }
        Ok(request)
    }

    /// False if the argument is not an option: the scores begin there.
    fn take_option(&mut self, arg: &[u8]) -> bool {
        let options = [
            ("nx", &mut self.conditions.only_new),
            ("xx", &mut self.conditions.only_existing),
            ("gt", &mut self.conditions.only_greater),
            ("lt", &mut self.conditions.only_less),
            ("ch", &mut self.with_changed),
            ("incr", &mut self.increments),
        ];
        let option = options.into_iter().find(|(name, _)| arg.eq_ignore_ascii_case(name.as_bytes()));
        option.map(|(_, set)| *set = true).is_some()
    }
}

fn run(ctx: &mut WriteCtx<'_>, args: Args<'_>, increments: bool, reply: &mut Reply<'_>) -> Outcome<()> {
    let request = Request::parse(args, increments)?;
    let key = args.at(1);
    if let (true, &[(by, member)]) = (request.increments, &request.elements[..]) {
        match increment(ctx, key, by, member, request.conditions)? {
            Some(score) => reply.double(score),
            None => reply.null(),
        }
        return Ok(());
    }
    let added = add(ctx, key, &request.elements, request.conditions)?;
    reply.integer(added.count(request.with_changed));
    Ok(())
}

/// Increments a member's score (0 if new); returns the new score, or `None` if the conditions forbid it.
fn increment(
    ctx: &mut WriteCtx<'_>,
    key: &[u8],
    by: f64,
    member: &[u8],
    conditions: Conditions,
) -> Outcome<Option<f64>> {
    let set = sorted_set_of(ctx.get(key))?;
    let exists = set.is_some();
    let current = set.and_then(|set| set.score(member));
    if current.is_some() && conditions.only_new {
        return Ok(None);
    }
    let score = current.map_or(by, |current| current + by);
    if score.is_nan() {
        return Err(CommandError::Other("resulting score is not a number (NaN)"));
    }
    if !conditions.allow(current, score) {
        return Ok(None);
    }
    if current != Some(score) {
        put_scored(ctx, key, exists, &[(score, member)]);
    }
    Ok(Some(score))
}

/// Sets the scores in order: a member's second occurrence sees the score of its first.
pub(crate) fn add(
    ctx: &mut WriteCtx<'_>,
    key: &[u8],
    elements: &[Scored<'_>],
    conditions: Conditions,
) -> Outcome<Added> {
    let set = sorted_set_of(ctx.get(key))?;
    let exists = set.is_some();
    let mut added = Added::default();
    let mut changes: SmallVec<Scored<'_>, 1> = SmallVec::with_capacity(elements.len());
    // Where a member stands among the changes; one element needs no looking up.
    let mut places: Option<HashMap<&[u8], usize>> =
        (elements.len() > 1).then(|| HashMap::with_capacity(elements.len()));
    for &(score, member) in elements {
        let place = places.as_mut().map(|places| places.entry(member));
        let changed = match &place {
            Some(Entry::Occupied(place)) => Some(*place.get()),
            _ => None,
        };
        let current = match changed {
            Some(place) => Some(changes[place].0),
            None => set.and_then(|set| set.score(member)),
        };
        if current == Some(score) || !conditions.allow(current, score) {
            continue;
        }
        *(if current.is_none() { &mut added.new } else { &mut added.changed }) += 1;
        match (changed, place) {
            (Some(place), _) => changes[place].0 = score,
            (None, place) => {
                if let Some(Entry::Vacant(place)) = place {
                    place.insert(changes.len());
                }
                changes.push((score, member));
            }
        }
    }
    if !changes.is_empty() {
        put_scored(ctx, key, exists, &changes);
    }
    Ok(added)
}

/// The keyspace event of ZADD.
fn zadd_event(args: Args<'_>, _: &effect::Effect<'_>) -> &'static str {
    // A member may be called `incr` too.
    let is_option = |at: &usize| ["nx", "xx", "gt", "lt", "ch", "incr"].iter().any(|name| args.is(*at, name));
    if (2..args.len()).take_while(is_option).any(|at| args.is(at, "incr")) { "zincr" } else { "zadd" }
}
