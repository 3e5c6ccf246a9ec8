//! The commands that remove or empty values: JSON.DEL, JSON.FORGET and JSON.CLEAR.

use super::compare::as_float;
use super::path::Work;
use super::plan::Plan;
use super::{NO_KEY, WRITE, last_path, root_of};
use crate::error::{Outcome, answer_integer};
use crate::table::EventRule;
use crate::{Args, Command, Flags, Run, WriteCtx};
use store::json::Json;

const DEL: Command = Command {
    name: "json.del",
    arity: -2,
    flags: Flags::WRITE,
    summary: "Deletes the JSON values at a path. Deletes the key if that is the root.",
    event: EventRule { replaces_del: true, ..EventRule::OWN.named("json.del") },
    run: Run::Write(|ctx, args, reply| answer_integer(delete(ctx, args), reply)),
    ..WRITE
};

pub(crate) const COMMANDS: &[Command] = &[
    DEL,
    Command { name: "json.forget", summary: "Another name for JSON.DEL.", ..DEL },
    Command {
        name: "json.clear",
        arity: -2,
        flags: Flags::WRITE,
        since: "2.0.0",
        summary: "Empties the arrays and objects at a path, and sets its numbers to 0.",
        run: Run::Write(|ctx, args, reply| answer_integer(clear(ctx, args), reply)),
        ..WRITE
    },
];

fn delete(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<i64> {
    let key = args.at(1);
    let path = last_path(args, 2)?;
    let work = &mut Work::default();
    let Some(root) = root_of(ctx.get(key))? else { return Ok(0) };
    if path.is_root() {
        ctx.remove(key);
        return Ok(1);
    }
    let mut plan = Plan::new(key, Some(root), work);
    path.locate(root, plan.work)?.iter().try_for_each(|found| plan.remove(found))?;
    let changes = plan.finish()?;
    let count = changes.replaced() as i64;
    changes.emit(ctx, key);
    Ok(count)
}

fn clear(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<i64> {
    let key = args.at(1);
    let path = last_path(args, 2)?;
    let work = &mut Work::default();
    let root = root_of(ctx.get(key))?.ok_or(NO_KEY)?;
    let mut plan = Plan::new(key, Some(root), work);
    for found in path.locate(root, plan.work)? {
        if let Some(entries) = found.value.entries().filter(|entries| !entries.is_empty()) {
            plan.replace(&found, Json::of(&entries.part([])))?;
        } else if as_float(found.value).is_some_and(|number| number != 0.0) {
            plan.replace(&found, Json::Integer(0))?;
        }
    }
    let changes = plan.finish()?;
    let count = changes.replaced() as i64;
    changes.emit(ctx, key);
    Ok(count)
}
