//! The commands that set values and create documents: JSON.SET, JSON.MSET and JSON.MERGE.

use super::path::{Child, Match, Path, Work};
use super::plan::{Changes, Draft, Plan};
use super::{UPDATES, WRITE, root_of, text};
use crate::error::{CommandError, Outcome, answer};
use crate::table::{KeySpec, Keys};
use crate::{Args, Command, Run, WriteCtx};
use protocol::Reply;
use store::json::{Builder, Json, Limit};

const COST: &str =
    "O(N+M) where N is the number of values that the path visits and M the size of the changes.";

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "json.set",
        arity: -4,
        complexity: COST,
        summary: "Sets the JSON values at a path, or creates a document.",
        run: Run::Write(|ctx, args, reply| reply_done(set(ctx, args), reply)),
        ..WRITE
    },
    Command {
        name: "json.mset",
        arity: -4,
        keys: Keys(&[KeySpec::from(1, 3, UPDATES)]),
        since: "2.6.0",
        complexity: COST,
        summary: "Atomically sets JSON values in one or more keys.",
        run: Run::Write(|ctx, args, reply| reply_done(set_many(ctx, args).map(|()| true), reply)),
        ..WRITE
    },
    Command {
        name: "json.merge",
        arity: 4,
        since: "2.6.0",
        complexity: COST,
        summary: "Applies a merge patch (RFC 7396) to the JSON values at a path.",
        run: Run::Write(|ctx, args, reply| reply_done(merge(ctx, args), reply)),
        ..WRITE
    },
];

/// The precisions to which RedisJSON can round arrays of floats. Here they keep all of theirs.
const FLOAT_TYPES: [&str; 4] = ["FP16", "BF16", "FP32", "FP64"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition {
    Always,
    IfMissing,
    IfExists,
}

fn reply_done(outcome: Outcome<bool>, reply: &mut Reply<'_>) {
    answer(outcome.map(|is_done| if is_done { reply.ok() } else { reply.null() }), reply);
}

fn set(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<bool> {
    let key = args.at(1);
    let mut condition = Condition::Always;
    let mut at = 4;
    while at < args.len() {
        match condition {
            Condition::Always if args.is(at, "NX") => condition = Condition::IfMissing,
            Condition::Always if args.is(at, "XX") => condition = Condition::IfExists,
            _ if args.is(at, "FPHA") && FLOAT_TYPES.iter().any(|name| args.is(at + 1, name)) => at += 1,
            _ => return Err(CommandError::Syntax),
        }
        at += 1;
    }
    let root = root_of(ctx.get(key))?;
    let work = &mut Work::default();
    let path = Path::parse(args.at(2))?;
    let value = text::parse(args.at(3))?;
    let mut plan = Plan::new(key, root, work);
    let is_set = plan_set(&mut plan, &path, Json::of(&value), condition)?;
    drop(value);
    plan.finish()?.emit(ctx, key);
    Ok(is_set)
}

/// Replaces the matches of a path or, if there are none, adds the value. False if it does neither.
fn plan_set<'a>(
    plan: &mut Plan<'a, '_>,
    path: &'a Path<'_>,
    value: Json<'_>,
    condition: Condition,
) -> Outcome<bool> {
    let matches = plan.root().map_or(Ok(Vec::new()), |root| path.locate(root, plan.work))?;
    match (condition, matches.is_empty()) {
        (Condition::IfExists, true) | (Condition::IfMissing, false) => Ok(false),
        (_, true) => plan_add(plan, path, value),
        (_, false) => matches.iter().try_for_each(|found| plan.replace(found, value)).map(|()| true),
    }
}

/// Adds the document or the member that a path without matches names. False if there is no object for it.
fn plan_add<'a>(plan: &mut Plan<'a, '_>, path: &'a Path<'_>, value: Json<'_>) -> Outcome<bool> {
    if path.is_root() {
        plan.set_root(value);
        return Ok(true);
    }
    let root = plan.root().ok_or(CommandError::Other("new objects must be created at the root"))?;
    let Some(Child::Name(name)) = path.children().ok_or(CommandError::Other("wrong static path"))?.pop()
    else {
        return Err(CommandError::Other("array index out of range"));
    };
    let parents = path.locate_parents(root, plan.work)?;
    let [parent @ Match { value: Json::Object(members), .. }] = &parents[..] else { return Ok(false) };
    let len = plan.work.count(*members)?;
    plan.splice(parent, len..len, members.part([(name.as_bytes(), value)])).map(|()| true)
}

/// One triple of JSON.MSET.
struct Assignment<'a> {
    index: usize,
    key: &'a [u8],
    path: Path<'a>,
    value: Vec<u8>,
}

/// Does what JSON.SET would do for each triple in turn, or nothing if one fails.
fn set_many(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<()> {
    let (triples, []) = args.tail(1).as_chunks() else { return Err(CommandError::Arity("json.mset")) };
    let mut assignments = Vec::new();
    let mut planned = Vec::new();
    let work = &mut Work::default();
    for (index, [key, path, value]) in triples.iter().enumerate() {
        assignments.push(Assignment {
            index,
            key,
            path: Path::one_of_many(path, work)?,
            value: text::parse(value)?,
        });
    }
    assignments.sort_by_key(|assignment| assignment.key);
    for of_key in assignments.chunk_by(|left, right| left.key == right.key) {
        let Assignment { index, key, .. } = of_key[0];
        let hash_seed = ctx.random(key).next_u64();
        let root = root_of(ctx.get(key))?;
        let changes = if are_independent(of_key) {
            assign(root, of_key, work)?
        } else {
            let mut draft = Draft::new(root, hash_seed, work)?;
            for one in of_key.chunks(1) {
                draft.apply(assign(draft.root(), one, work)?);
            }
            draft.changes
        };
        planned.push((index, key, changes));
    }
    planned.sort_by_key(|(index, ..)| *index);
    planned.into_iter().for_each(|(_, key, changes)| changes.emit(ctx, key));
    Ok(())
}

fn assign(root: Option<Json<'_>>, of_key: &[Assignment<'_>], work: &mut Work) -> Outcome<Changes> {
    let mut plan = Plan::new(of_key[0].key, root, work);
    for Assignment { path, value, .. } in of_key {
        plan_set(&mut plan, path, Json::of(value), Condition::Always)?;
    }
    plan.finish()
}

/// Whether the paths show that no assignment can change what another one matches.
fn are_independent(of_key: &[Assignment<'_>]) -> bool {
    let Some(mut paths) = of_key.iter().map(|it| it.path.children()).collect::<Option<Vec<_>>>() else {
        return of_key.len() == 1;
    };
    paths.sort();
    let counts_from_end =
        |path: &Vec<&Child<'_>>| path.iter().any(|child| matches!(child, Child::Index(..0)));
    paths.windows(2).all(|pair| !pair[1].starts_with(&pair[0]) && !pair.iter().any(counts_from_end))
}

fn merge(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<bool> {
    let key = args.at(1);
    let work = &mut Work::default();
    let hash_seed = ctx.random(key).next_u64();
    let root = root_of(ctx.get(key))?;
    let path = Path::parse(args.at(2))?;
    let packed = text::parse(args.at(3))?;
    let patch = Json::of(&packed);
    let mut matches = root.map_or(Ok(Vec::new()), |root| path.locate(root, work))?;
    matches.sort_by(|left, right| left.at.cmp(&right.at));
    matches.dedup_by(|left, right| left.at == right.at);
    if !matches.windows(2).any(|pair| pair[1].at.starts_with(&pair[0].at)) {
        let mut plan = Plan::new(key, root, work);
        let is_done = !matches.is_empty() || plan_add(&mut plan, &path, patch)?;
        matches.iter().try_for_each(|found| plan_merge(&mut plan, found, patch))?;
        plan.finish()?.emit(ctx, key);
        return Ok(is_done);
    }
    // Matches within each other are patched from the inside out.
    let mut draft = Draft::new(root, hash_seed, work)?;
    for Match { at, .. } in matches.iter().rev() {
        let found =
            draft.root().and_then(|root| Match::at(root, at)).expect("only later values have changed");
        let mut plan = Plan::new(key, draft.root(), work);
        plan_merge(&mut plan, &found, patch)?;
        draft.apply(plan.finish()?);
    }
    draft.changes.emit(ctx, key);
    Ok(true)
}

fn plan_merge<'a>(plan: &mut Plan<'a, '_>, target: &Match<'a>, patch: Json<'a>) -> Outcome<()> {
    let mut new = Builder::default();
    let (Json::Object(members), Json::Object(changes)) = (target.value, patch) else {
        plan.work.spend_on_bytes(patch.packed_len())?;
        push_without_nulls(&mut new, patch)?;
        return plan.replace(target, Json::of(&new.finish()));
    };
    let mut adds = false;
    new.begin_object()?;
    for (name, change) in changes.iter() {
        let member = plan.work.member(members, name)?.map(|(position, value)| {
            let at = target.at.iter().copied().chain([position as u32]).collect();
            Match { value, parent: Some((members, name)), at }
        });
        match (member, change) {
            (Some(member), Json::Null) => plan.remove(&member)?,
            (Some(member), _) => plan_merge(plan, &member, change)?,
            (None, Json::Null) => {}
            (None, _) => {
                plan.work.spend_on_bytes(change.packed_len())?;
                new.push(Json::String(name))?;
                push_without_nulls(&mut new, change)?;
                adds = true;
            }
        }
    }
    if !adds {
        return Ok(());
    }
    new.end()?;
    let len = plan.work.count(members)?;
    plan.splice(target, len..len, new.finish())
}

/// Pushes what a patch makes of a value that is no object.
fn push_without_nulls(builder: &mut Builder, patch: Json<'_>) -> Result<(), Limit> {
    let Json::Object(members) = patch else { return builder.push(patch) };
    builder.begin_object()?;
    for (name, value) in members.iter().filter(|(_, value)| !matches!(value, Json::Null)) {
        builder.push(Json::String(name))?;
        push_without_nulls(builder, value)?;
    }
    builder.end()
}
