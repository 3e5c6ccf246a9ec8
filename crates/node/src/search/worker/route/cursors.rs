//! `FT.CURSOR`. The node that has opened a cursor runs its reads, and any other asks all nodes for it.

use super::{Beginning, Begun, Origin, definitions, merge, searching, shares, with_code};
use crate::base::ReplyTo;
use crate::wire::Request;
use crate::wire::query::Query;
use crate::worker::env::Env;
use crate::worker::fan_out::queries::partners;
use crate::worker::fan_out::then::{AfterQuery, Searching, Then};
use crate::worker::fan_out::{FanOut, Parts};
use crate::worker::request::Invocation;
use commands::search::request_of;
use commands::table::SearchOp;
use protocol::Reply;
use std::sync::Arc;

/// Clients compare this text.
const NOT_FOUND: &str = "Cursor not found";

fn number(text: &[u8]) -> Option<u64> {
    str::from_utf8(text).ok()?.parse().ok()
}

pub(super) fn begin(
    env: &mut Env,
    call: &Invocation<'_>,
    op: SearchOp,
    origin: Origin,
    reply: &mut Reply<'_>,
) -> Beginning {
    let Invocation { args, meta, reply_to, .. } = *call;
    let id = number(args.at(3)).ok_or("ERR Bad cursor ID")?;
    let count = match args.tail(4) {
        [] => 0,
        [_, count] if args.is(4, "count") => number(count).ok_or("ERR Bad value for COUNT")?,
        _ => return Err("ERR syntax error".to_owned()),
    };
    let indexes = &env.shared.indexes;
    let Some(mut open) = indexes.cursors.take(id, meta.caller, env.now) else {
        if !definitions::is_upgraded(env) {
            return Err(NOT_FOUND.to_owned());
        }
        let query = Query::Cursor { read: env.random.next_u64() | 2, request: Box::new(meta.request(args)) };
        let fan_out = FanOut::of_query(env, partners(env), query, AfterQuery::Cursor(reply_to));
        return Ok(Some(Begun::AskHolder(Box::new(FanOut { deadline: meta.deadline, ..fan_out }))));
    };
    if op == SearchOp::CursorDelete {
        indexes.cursors.remove(id);
        reply.ok();
        return Ok(Some(Begun::Replied));
    }
    open.cursor.set_count(count as usize);
    let schema = Arc::clone(&indexes.get(open.index).ok_or(NOT_FOUND)?.schema);
    let parsed = request_of(SearchOp::Aggregate, &open.request.argv.slices(), &schema).map_err(with_code)?;
    let (index, has_rows) = (open.index, open.cursor.context().is_none());
    let mut state = Searching { cursor: Some(open), ..searching(env, call, origin, index, schema, parsed) };
    if has_rows {
        return Ok(merge(env, &mut state, Vec::new()).map(Begun::Merge));
    }
    Ok(shares(env, &state).map(|requests| Begun::Ask(Box::new(state), requests)))
}

/// Runs the command of another node's client; `None` if this node does not have its cursor.
pub(crate) fn for_own_cursor(env: &Env, read: u64, request: &Request, reply_to: ReplyTo) -> Option<FanOut> {
    let command = request.command().filter(|it| it.name.starts_with("ft.cursor|"))?;
    env.shared.indexes.cursors.accepts(number(request.argv.iter().nth(3)?)?, read).then(|| FanOut {
        parts: Parts::Routed { command, requests: vec![request.clone()] },
        deadline: env.deadline(),
        then: Then::ReplyToAll(vec![reply_to]),
        reply_to,
        version: request.version,
    })
}

/// From the answers of all other nodes.
pub(crate) fn reply_of_holder(answers: &[Vec<u8>]) -> Vec<u8> {
    let reply = answers.iter().find(|it| !it.is_empty() && !it.starts_with(b"$-1"));
    reply.cloned().unwrap_or_else(|| format!("-{NOT_FOUND}\r\n").into_bytes())
}
