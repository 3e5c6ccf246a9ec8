//! The `FT.*` commands at the client's node: it asks every primary for its share, and merges the answers.

use crate::base::argv::Argv;
use crate::search::execute::result_bytes_max;
use crate::search::wire::{Phase, SearchShare};
use crate::wire::{Request, Scope};
use crate::worker::env::Env;
use crate::worker::fan_out::then::Searching;
use crate::worker::request::{Invocation, Meta};
use crate::worker::route::scatter::shares_of;
use crate::worker::scripts::ScriptRuns;
use commands::acl::FoundKeys;
use commands::search::{definition, request_of};
use commands::table::SearchOp;
use protocol::{Reply, Value};
use search::{Partial, Schema};
use std::sync::Arc;
use stdx::stores::StoreRequest;

/// How many keys of each primary `FT.DROPINDEX ... DD` deletes at a time.
const DELETED_KEYS: &[u8] = b"4096";
const NEEDS_WRITE_ACCESS: &str =
    "NOPERM creating or dropping an index needs write access to all keys with its prefixes";
const NEEDS_READ_ACCESS: &str = "NOPERM FT.INFO needs read access to all keys with the prefixes of the index";

/// How a command begins.
pub(crate) enum Begun {
    /// Its reply is written.
    Replied,
    Change(StoreRequest),
    Ask(Box<Searching>, Vec<Request>),
}

/// How it goes on once the primaries have answered.
pub(crate) enum Next {
    Reply(Vec<u8>),
    Change(StoreRequest),
    Ask(Vec<Request>),
}

fn refuse(error: &str, meta: &Meta<'_>, out: &mut Vec<u8>) -> Begun {
    Reply::new(out, meta.version).error(error);
    Begun::Replied
}

/// Checks a command; `None` if it has to wait for a map or a lease.
pub(crate) fn begin(
    env: &Env,
    scripts: &mut ScriptRuns,
    call: &Invocation<'_>,
    op: SearchOp,
    out: &mut Vec<u8>,
) -> Option<Begun> {
    let Invocation { command, args, meta, .. } = *call;
    let allowed = meta
        .caller
        .and_then(|caller| FoundKeys::of(&scripts.read_caller(env, caller).user, meta.db, command, args));
    // An index tells about all keys with its prefixes. Only a search can leave out those of other users.
    let is_foreign = |schema: &Schema| {
        allowed
            .as_ref()
            .is_some_and(|it| !schema.prefixes.iter().all(|prefix| it.allows_prefix(prefix.as_bytes())))
    };
    if op == SearchOp::Create
        && allowed.is_some()
        && Schema::parse(args.tail(2)).is_ok_and(|it| is_foreign(&it))
    {
        return Some(refuse(NEEDS_WRITE_ACCESS, meta, out));
    }
    let stores = env.routing.map.stores();
    // Without a lease this node may lack the newest definitions.
    if env.routing.partitions() == 0 || !env.node.may_serve(env.now) {
        return None;
    } else if op == SearchOp::List {
        let is_hidden =
            |id| allowed.is_some() && env.shared.indexes.get(id).is_none_or(|it| is_foreign(&it.schema));
        let shown = stores.indexes().iter().filter(|(id, it)| it.db == meta.db && !is_hidden(**id));
        let names = shown.map(|(_, it)| Value::bulk(it.name.as_bytes()));
        Value::Set(names.collect()).encode(&mut Reply::new(out, meta.version));
        return Some(Begun::Replied);
    } else if op == SearchOp::Create {
        return match definition(meta.db, args.tail(1)) {
            Ok(index) => Some(Begun::Change(StoreRequest::CreateIndex(index))),
            Err(why) => Some(refuse(&format!("ERR {why}"), meta, out)),
        };
    }

    let Some((id, index)) =
        stores.index_named(meta.db, args.at(1)).and_then(|id| Some((id, env.shared.indexes.get(id)?)))
    else {
        return Some(refuse(&commands::search::unknown_index(op, args.at(1)), meta, out));
    };
    if matches!(op, SearchOp::Drop | SearchOp::Info) && is_foreign(&index.schema) {
        return Some(refuse(
            if op == SearchOp::Drop { NEEDS_WRITE_ACCESS } else { NEEDS_READ_ACCESS },
            meta,
            out,
        ));
    }
    begin_search(env, call, op, id, Arc::clone(&index.schema), out)
}

/// Runs a command on the index `id`, which the user may do.
fn begin_search(
    env: &Env,
    call: &Invocation<'_>,
    op: SearchOp,
    id: u64,
    schema: Arc<Schema>,
    out: &mut Vec<u8>,
) -> Option<Begun> {
    let Invocation { args, meta, .. } = *call;
    let parsed = match request_of(op, args.as_slice(), &schema) {
        Ok(parsed) => parsed,
        Err(why) => return Some(refuse(&format!("ERR {why}"), meta, out)),
    };
    let phase = match &parsed {
        None if op == SearchOp::Drop && args.is(2, "dd") => Phase::KeysToDelete,
        None if op == SearchOp::Drop => {
            return Some(Begun::Change(StoreRequest::DropIndexes(vec![id])));
        }
        Some(parsed)
            if parsed.needs_statistics()
                && env.routing.has_partners()
                && env.routing.layout().home(meta.db).is_none() =>
        {
            Phase::Statistics
        }
        _ => Phase::Results,
    };
    let state = Searching {
        request: meta.request(args),
        deadline: meta.deadline,
        index: id,
        schema,
        parsed,
        phase,
        has_more_keys: None,
    };
    let requests = shares(env, &state, &[])?;
    Some(Begun::Ask(Box::new(state), requests))
}

/// The request for each primary in the present phase; `None` if a partition has none.
fn shares(env: &Env, state: &Searching, statistics: &[u8]) -> Option<Vec<Request>> {
    let Searching { ref request, index, phase, .. } = *state;
    let partitions =
        env.routing.layout().home(request.db).map_or_else(|| env.routing.all(), |home| vec![home]);
    let mut arguments: Vec<&[u8]> = request.argv.iter().collect();
    if phase == Phase::KeysToDelete {
        arguments = vec![b"FT.SEARCH", arguments[1], b"*", b"NOCONTENT", b"LIMIT", b"0", DELETED_KEYS];
    }
    let argv =
        SearchShare { arguments: &arguments, phase, index, statistics, caller: request.caller.clone() }
            .encode();
    let share = |partitions| Request {
        scope: Scope::Partitions,
        partitions,
        argv: argv.clone(),
        caller: None,
        scripts: Box::default(),
        ..*request
    };
    Some(shares_of(env, &partitions)?.into_iter().map(share).collect())
}

/// Takes the answers of a phase, for a client with this library. `None` if the command has to begin again.
pub(crate) fn answered(
    env: &Env,
    state: &mut Searching,
    parts: Vec<Vec<u8>>,
    library: &[u8],
) -> Option<Next> {
    let mut bytes = Vec::new();
    let mut reply = Reply::new(&mut bytes, state.request.version);
    match parts.iter().find(|part| part.starts_with(b"-")) {
        Some(error) if error.starts_with(b"-TRYAGAIN") || error.starts_with(b"-INDOUBT") => return None,
        Some(error) => reply.raw(error),
        None if state.has_more_keys.is_some() => return drop_if_empty(state),
        None => match (sum_of(parts), state.phase, &state.parsed) {
            (None, ..) => reply.error("ERR a node has answered a search with something else"),
            (Some(sum), Phase::Statistics, _) => {
                state.phase = Phase::Results;
                return shares(env, state, &sum.encode()).map(Next::Ask);
            }
            (Some(sum), Phase::KeysToDelete, _) => return delete_keys(env, state, &sum),
            (Some(sum), Phase::Results, Some(parsed)) => {
                if let Err(why) =
                    search::reply_found(parsed, sum, result_bytes_max(&env.memory.usage), &mut reply)
                {
                    reply.error(&format!("ERR {why}"));
                }
            }
            (Some(sum), Phase::Results, None) => {
                let name = state.request.argv.iter().nth(1).unwrap_or_default();
                search::reply_info(name, &state.schema, &sum, library, &mut reply);
            }
        },
    }
    Some(Next::Reply(bytes))
}

/// A share that was split on its way has several results.
fn sum_of(parts: Vec<Vec<u8>>) -> Option<Partial> {
    let mut sum = Partial::default();
    for part in parts {
        let (Value::Array(results), _) = protocol::decode(&part).ok()?? else { return None };
        drop(part);
        results.iter().try_for_each(|result| sum.add(result.as_bytes()?))?;
    }
    Some(sum)
}

fn delete_keys(env: &Env, state: &mut Searching, found: &Partial) -> Option<Next> {
    let (keys, has_more) = search::keys_found(found);
    (state.has_more_keys, state.deadline) = (Some(has_more), env.deadline());
    if keys.is_empty() {
        return drop_if_empty(state);
    }
    let argv = Argv::copy_of(&[&[&b"UNLINK"[..]], &keys[..]].concat());
    let unlink = Request { db: state.request.db, ..Request::internal(Scope::Keys, argv) };
    Some(Next::Ask(vec![unlink]))
}

fn drop_if_empty(state: &Searching) -> Option<Next> {
    (state.has_more_keys != Some(true)).then(|| Next::Change(StoreRequest::DropIndexes(vec![state.index])))
}
