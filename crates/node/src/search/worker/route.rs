//! The `FT.*` commands at the client's node: it asks every primary for its share, and merges the answers.

use crate::base::argv::Argv;
use crate::base::{Owner, ReplyTo};
use crate::worker::route::fan_out::start_fan_out;
use crate::worker::route::scatter::shares_of;
use crate::worker::route::stores::change_stores;

use crate::base::reply_to::Delivery;
use crate::search::execute::result_bytes_max;
use crate::search::wire::{Phase, SearchShare};
use crate::wire::{Request, Scope};
use crate::worker::Worker;
use crate::worker::fan_out::then::{Searching, Then};
use crate::worker::fan_out::{FanOut, Parts};
use crate::worker::request::{Invocation, Outcome, refuse};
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

pub(crate) fn attempt_search(
    worker: &mut Worker,
    call: &Invocation<'_>,
    op: SearchOp,
    out: &mut Vec<u8>,
) -> Option<Outcome> {
    let Invocation { command, args, meta, reply_to, .. } = *call;
    let allowed = meta.caller.and_then(|caller| {
        FoundKeys::of(&worker.scripts.read_caller(&worker.env, caller).user, meta.db, command, args)
    });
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
    let (env, stores) = (&worker.env, worker.env.routing.map.stores());
    // Without a lease this node may lack the newest definitions.
    if env.routing.partitions() == 0 || !env.node.may_serve(env.now) {
        return None;
    } else if op == SearchOp::List {
        let is_hidden =
            |id| allowed.is_some() && env.shared.indexes.get(id).is_none_or(|it| is_foreign(&it.schema));
        let shown = stores.indexes().iter().filter(|(id, it)| it.db == meta.db && !is_hidden(**id));
        let names = shown.map(|(_, it)| Value::bulk(it.name.as_bytes()));
        Value::Set(names.collect()).encode(&mut Reply::new(out, meta.version));
        return Some(Outcome::Ready);
    } else if op == SearchOp::Create {
        return match definition(meta.db, args.tail(1)) {
            Ok(index) => change_stores(worker, reply_to, StoreRequest::CreateIndex(index)),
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
    begin_search(worker, call, op, id, Arc::clone(&index.schema), out)
}

/// Runs a command on the index `id`, which the user may do.
fn begin_search(
    worker: &mut Worker,
    call: &Invocation<'_>,
    op: SearchOp,
    id: u64,
    schema: Arc<Schema>,
    out: &mut Vec<u8>,
) -> Option<Outcome> {
    let (Invocation { args, meta, reply_to, .. }, env) = (*call, &worker.env);
    let parsed = match request_of(op, args.as_slice(), &schema) {
        Ok(parsed) => parsed,
        Err(why) => return Some(refuse(&format!("ERR {why}"), meta, out)),
    };
    let phase = match &parsed {
        None if op == SearchOp::Drop && args.is(2, "dd") => Phase::KeysToDelete,
        None if op == SearchOp::Drop => {
            return change_stores(worker, reply_to, StoreRequest::DropIndexes(vec![id]));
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
    let shares = shares(worker, meta.db)?;
    ask_primaries(worker, Box::new(state), shares, &[], reply_to);
    // It may be sent again, so the client's later commands wait for its end.
    Some(Outcome::Deferred)
}

fn shares(worker: &Worker, db: u8) -> Option<Vec<Vec<stdx::PartitionId>>> {
    let routing = &worker.env.routing;
    shares_of(&worker.env, &routing.layout().home(db).map_or_else(|| routing.all(), |home| vec![home]))
}

fn ask_primaries(
    worker: &mut Worker,
    state: Box<Searching>,
    shares: Vec<Vec<stdx::PartitionId>>,
    statistics: &[u8],
    reply_to: ReplyTo,
) {
    let Searching { ref request, index, phase, .. } = *state;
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
        ..*request
    };
    let requests = shares.into_iter().map(share).collect();
    send(worker, state, requests, reply_to);
}

fn send(worker: &mut Worker, state: Box<Searching>, requests: Vec<Request>, reply_to: ReplyTo) {
    let command = requests[0].command().expect("it is in the table");
    let (deadline, version) = (state.deadline, state.request.version);
    start_fan_out(
        worker,
        FanOut {
            parts: Parts::Routed { command, requests },
            deadline,
            then: Then::Search(state),
            reply_to,
            version,
        },
    );
}

/// Replies, or begins the next phase.
pub(crate) fn search_answered(
    worker: &mut Worker,
    mut state: Box<Searching>,
    reply_to: ReplyTo,
    parts: Vec<Vec<u8>>,
) {
    let mut bytes = Vec::new();
    let mut reply = Reply::new(&mut bytes, state.request.version);
    match parts.iter().find(|part| part.starts_with(b"-")) {
        Some(error) if error.starts_with(b"-TRYAGAIN") || error.starts_with(b"-INDOUBT") => {
            return begin_again(worker, *state, reply_to);
        }
        Some(error) => reply.raw(error),
        None if state.has_more_keys.is_some() => return go_on_dropping(worker, *state, reply_to),
        None => match (sum_of(parts), state.phase, &state.parsed) {
            (None, ..) => reply.error("ERR a node has answered a search with something else"),
            (Some(sum), Phase::Statistics, _) => {
                let Some(shares) = shares(worker, state.request.db) else {
                    return begin_again(worker, *state, reply_to);
                };
                state.phase = Phase::Results;
                return ask_primaries(worker, state, shares, &sum.encode(), reply_to);
            }
            (Some(sum), Phase::KeysToDelete, _) => return delete_keys(worker, state, &sum, reply_to),
            (Some(sum), Phase::Results, Some(parsed)) => {
                if let Err(why) =
                    search::reply_found(parsed, sum, result_bytes_max(&worker.env.memory.usage), &mut reply)
                {
                    reply.error(&format!("ERR {why}"));
                }
            }
            (Some(sum), Phase::Results, None) => {
                let client =
                    if let Owner::Connection(id) = reply_to.owner { worker.clients.get(id) } else { None };
                search::reply_info(
                    state.request.argv.iter().nth(1).unwrap_or_default(),
                    &state.schema,
                    &sum,
                    client.map_or(&[], |it| &it.session.lib_name),
                    &mut reply,
                );
            }
        },
    }
    worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(bytes)));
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

fn delete_keys(worker: &mut Worker, mut state: Box<Searching>, found: &Partial, reply_to: ReplyTo) {
    let (keys, has_more) = search::keys_found(found);
    (state.has_more_keys, state.deadline) = (Some(has_more), worker.env.deadline());
    if keys.is_empty() {
        return go_on_dropping(worker, *state, reply_to);
    }
    let argv = Argv::copy_of(&[&[&b"UNLINK"[..]], &keys[..]].concat());
    let unlink = Request { db: state.request.db, ..Request::internal(Scope::Keys, argv) };
    send(worker, state, vec![unlink], reply_to);
}

fn go_on_dropping(worker: &mut Worker, state: Searching, reply_to: ReplyTo) {
    if state.has_more_keys == Some(true)
        || change_stores(worker, reply_to, StoreRequest::DropIndexes(vec![state.index])).is_none()
    {
        begin_again(worker, state, reply_to);
    }
}

fn begin_again(worker: &mut Worker, state: Searching, reply_to: ReplyTo) {
    worker.deferred.defer(&worker.env, &mut worker.queues, state.request, reply_to, state.deadline);
}
