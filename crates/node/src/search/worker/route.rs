//! The `FT.*` commands at the client's node: it asks every primary for its share, and merges the answers.

mod cursors;
mod definitions;

pub(crate) use self::cursors::{for_own_cursor, reply_of_holder};
use super::MergeJob;
use super::execute::DROPPED;
use crate::base::argv::Argv;
use crate::base::{CLUSTER_DOWN, TransactionId};
use crate::search::cursors::OpenCursor;
use crate::search::execute::{BEING_BUILT, result_bytes_max};
use crate::search::wire::{Phase, Room, SearchShare, announced_bytes};
use crate::wire::{Request, Scope};
use crate::worker::env::Env;
use crate::worker::fan_out::FanOut;
use crate::worker::fan_out::then::Searching;
use crate::worker::request::Invocation;
use crate::worker::scripts::ScriptRuns;
use commands::acl::FoundKeys;
use commands::search::{request_of, unknown_index};
use commands::table::SearchOp;
use protocol::{Reply, Value};
use search::{Context, Merge, Pace, Partial, Schema};
use std::sync::Arc;
use std::time::Duration;
use stdx::stores::StoreRequest;

/// How many keys of each primary `FT.DROPINDEX ... DD` deletes at a time.
const DELETED_KEYS: &[u8] = b"4096";
/// How long a search without a `TIMEOUT` waits for an index that is being built.
const BUILDING_WAIT_MAX: Duration = Duration::from_secs(60);
/// JavaScript holds no larger integer exactly.
const CURSOR_ID_MAX: u64 = (1 << 53) - 1;
/// A primary may always send so much. An ordinary page must not need two attempts just when a node has the most searches.
const ROOM_BYTES_MIN: u64 = 32 * 1024;
/// The results of the primaries are in memory three times: as they came, as rows, and as the reply.
const RESULT_COPIES: u64 = 3;
const MALFORMED: &str = "a node has answered a search with something else";

/// How a command begins.
pub(crate) enum Begun {
    /// Its reply is written.
    Replied,
    Change(StoreRequest),
    Ask(Box<Searching>, Vec<Request>),
    /// Its cursor has the rows.
    Merge(MergeJob),
    /// Another node may have its cursor.
    AskHolder(Box<FanOut>),
}

/// How it goes on once the primaries have answered.
pub(crate) enum Next {
    Reply(Vec<u8>),
    Merge(MergeJob),
    Change(StoreRequest),
    Ask(Vec<Request>),
    /// They are asked again once so many bytes are reserved for their results.
    Reserve(u64),
}

/// What the client's worker knows of a command beside its arguments.
#[derive(Clone, Copy)]
pub(crate) struct Origin {
    /// That of its MULTI, which pauses for it.
    pub(crate) transaction: Option<TransactionId>,
    pub(crate) room: Room,
}

/// `None` if it has to wait. The error is the whole text of the reply.
type Beginning = Result<Option<Begun>, String>;

/// Checks a command. `None` if it has to wait for a map or a lease.
pub(crate) fn begin(
    env: &mut Env,
    scripts: &mut ScriptRuns,
    call: &Invocation<'_>,
    op: SearchOp,
    origin: Origin,
    out: &mut Vec<u8>,
) -> Option<Begun> {
    let Invocation { command, args, meta, .. } = *call;
    let user = meta.caller.map(|caller| scripts.read_caller(env, caller).user);
    let allowed = user.and_then(|user| FoundKeys::of(&user, meta.db, command, args));
    let reply = &mut Reply::new(out, meta.version);
    let beginning = definitions::check_access(env, call, op, allowed.as_ref()).and_then(|()| match op {
        // Without a lease this node may lack the newest definitions.
        _ if env.routing.partitions() == 0 || !env.node.may_serve(env.now) => Ok(None),
        _ if is_behind(env) => Ok(None),
        SearchOp::CursorRead | SearchOp::CursorDelete => cursors::begin(env, call, op, origin, reply),
        _ => match definitions::begin(env, call, op, allowed.as_ref(), reply)? {
            None => begin_search(env, call, op, origin, reply),
            begun => Ok(begun),
        },
    });
    beginning.unwrap_or_else(|error| {
        reply.error(&error);
        Some(Begun::Replied)
    })
}

/// The node's indexes follow a map before this worker does, and `FT.ALTER` gives one another id.
fn is_behind(env: &Env) -> bool {
    env.shared.indexes.version() > env.routing.map.stores().version()
        && !stdx::planted("route-a-search-by-an-older-map")
}

fn with_code(why: String) -> String {
    format!("ERR {why}")
}

/// The id and the schema of an index.
fn index_named(env: &Env, db: u8, name: &[u8]) -> Option<(u64, Arc<Schema>)> {
    let id = env.routing.map.stores().index_named(db, name)?;
    Some((id, Arc::clone(&env.shared.indexes.get(id)?.schema)))
}

fn begin_search(
    env: &mut Env,
    call: &Invocation<'_>,
    op: SearchOp,
    origin: Origin,
    reply: &mut Reply<'_>,
) -> Beginning {
    let Invocation { args, meta, .. } = *call;
    let Some((index, schema)) = index_named(env, meta.db, args.at(1)) else {
        return if is_behind(env) { Ok(None) } else { Err(unknown_index(op, args.at(1))) };
    };
    let mut parsed = request_of(op, args.as_slice(), &schema).map_err(with_code)?;
    if let (SearchOp::Explain | SearchOp::ExplainLines, Some(parsed)) = (op, &parsed) {
        search::reply_explained(parsed, &schema, op == SearchOp::ExplainLines, reply);
        return Ok(Some(Begun::Replied));
    } else if op == SearchOp::Drop && !args.is(2, "dd") {
        return Ok(Some(Begun::Change(StoreRequest::DropIndexes(vec![index]))));
    }
    let cursor = parsed.as_mut().and_then(|it| it.cursor.take()).map(|cursor| {
        let (id, request) = (1 + env.random.below(CURSOR_ID_MAX), Arc::new(meta.request(args)));
        OpenCursor { id, cursor, request, index, last_read: 0 }
    });
    let searching = searching(env, call, origin, index, schema, parsed);
    let mut state = Searching { transaction: origin.transaction, cursor, ..searching };
    if op == SearchOp::Drop {
        state.phase = Phase::KeysToDelete;
    }
    Ok(shares(env, &state).map(|requests| Begun::Ask(Box::new(state), requests)))
}

/// Before its first phase.
fn searching(
    env: &Env,
    call: &Invocation<'_>,
    origin: Origin,
    index: u64,
    schema: Arc<Schema>,
    parsed: Option<search::Request>,
) -> Searching {
    let is_spread = env.routing.has_partners() && env.routing.layout().home(call.meta.db).is_none();
    let needs_statistics = is_spread && parsed.as_ref().is_some_and(search::Request::needs_statistics);
    Searching {
        request: call.meta.request(call.args),
        began: env.node.clock.mono(),
        deadline: call.meta.deadline,
        map_version: env.routing.map.version,
        index,
        schema,
        parsed: parsed.map(Arc::new),
        cursor: None,
        transaction: None,
        room: if definitions::is_upgraded(env) { origin.room } else { Room::Any },
        statistics: Partial::default(),
        phase: if needs_statistics { Phase::Statistics } else { Phase::Results },
        has_more_keys: None,
    }
}

/// The request for each primary in the present phase; `None` if a partition has none.
pub(crate) fn shares(env: &Env, state: &Searching) -> Option<Vec<Request>> {
    let Searching { ref request, index, phase, .. } = *state;
    let asked = state.cursor.as_ref().map_or(request, |it| &it.request);
    let shares = match env.routing.layout().home(asked.db) {
        Some(home) => env.routing.shares_of(&[home])?,
        None => env.routing.whole_shares()?.iter().map(|share| share.partitions.clone()).collect(),
    };
    let mut arguments: Vec<&[u8]> = Vec::with_capacity(asked.argv.count as usize);
    arguments.extend(asked.argv.iter());
    if phase == Phase::KeysToDelete {
        arguments = vec![b"FT.SEARCH", arguments[1], b"*", b"NOCONTENT", b"LIMIT", b"0", DELETED_KEYS];
    }
    let mut context: Context = state.cursor.as_ref().and_then(|it| it.cursor.context()).unwrap_or_default();
    // A node of release 0.2.0 would take these rows for statistics.
    context.transaction =
        state.transaction.filter(|_| definitions::is_upgraded(env)).map(|id| id.to_bytes().into());
    let told = Some(context.appended_to(state.statistics.clone())).filter(|it| *it != Partial::default());
    let statistics = &told.map_or_else(Vec::new, |it| search::finish(it.encode(&mut Pace::default())).0);
    let caller = request.caller.clone();
    let has_rows = phase == Phase::Results && state.parsed.is_some();
    let room = match state.room {
        Room::UpTo(all) if has_rows => Room::UpTo((all / shares.len() as u64).max(ROOM_BYTES_MIN)),
        Room::UpTo(_) => Room::Any,
        other => other,
    };
    let argv = SearchShare { arguments: &arguments, phase, index, room, statistics, caller }.encode();
    let copies = std::iter::repeat_n(argv, shares.len());
    let share = |(partitions, argv)| Request {
        scope: Scope::Partitions,
        partitions,
        argv,
        caller: None,
        scripts: Box::default(),
        ..*asked
    };
    Some(shares.into_iter().zip(copies).map(share).collect())
}

/// Takes the answers of a phase, for a client with this library. `None` if the command has to begin again.
pub(crate) fn answered(
    env: &mut Env,
    state: &mut Searching,
    parts: Vec<Vec<u8>>,
    library: &[u8],
) -> Option<Next> {
    let says = |error: &[u8], words: &str| String::from_utf8_lossy(error).contains(words);
    match parts.iter().find(|part| part.starts_with(b"-") && announced_bytes(part).is_none()) {
        Some(error)
            if (says(error, BEING_BUILT) || is_due_to_moves(env, state, error)) && may_wait(env, state) =>
        {
            (state.deadline, state.map_version) = (env.deadline(), env.routing.map.version);
            return shares(env, state).map(Next::Ask);
        }
        Some(error) if asks_to_repeat(error) => return None,
        // It may only have been altered.
        Some(error) if says(error, DROPPED) && !stdx::planted("miss-an-altered-index") => {
            // Only the time between attempts counts, since this one may have waited long for its turn.
            state.deadline = state.deadline + env.now.since(state.began);
            return (env.now >= state.deadline).then(|| Next::Reply(error.clone()));
        }
        Some(error) => return Some(Next::Reply(error.clone())),
        None if parts.iter().any(|part| part.starts_with(b"-")) => {
            let bytes: u64 =
                parts.iter().map(|part| announced_bytes(part).unwrap_or(part.len() as u64)).sum();
            (state.room, state.deadline) = (Room::Reserved, env.deadline());
            return Some(Next::Reserve(bytes * RESULT_COPIES));
        }
        None if state.has_more_keys.is_some() => return drop_if_empty(state),
        None if state.phase == Phase::Results && state.parsed.is_some() => {
            return merge(env, state, parts).map(Next::Merge);
        }
        None => {}
    }
    let mut bytes = Vec::new();
    let mut reply = Reply::new(&mut bytes, state.request.version);
    match (search::finish(sum_of(parts, &mut Pace::default())).0, state.phase) {
        (None, _) => reply.error(&with_code(MALFORMED.to_owned())),
        (Some(sum), Phase::Statistics) => {
            (state.phase, state.statistics, state.deadline) = (Phase::Results, sum, env.deadline());
            return shares(env, state).map(Next::Ask);
        }
        (Some(sum), Phase::KeysToDelete) => return delete_keys(env, state, &sum),
        (Some(sum), Phase::Results) => {
            // It may have been asked for by an alias.
            let name = env.routing.map.stores().indexes().get(&state.index)?.name.as_bytes();
            search::reply_info(name, &state.schema, &sum, library, &mut reply);
        }
    }
    Some(Next::Reply(bytes))
}

fn asks_to_repeat(error: &[u8]) -> bool {
    error.starts_with(b"-TRYAGAIN") || error.starts_with(b"-INDOUBT")
}

/// A share begins again whenever one of its partitions moves, so it may miss its deadline although all are served.
fn is_due_to_moves(env: &Env, state: &Searching, error: &[u8]) -> bool {
    (error == CLUSTER_DOWN || asks_to_repeat(error))
        && state.has_more_keys.is_none()
        && state.map_version != env.routing.map.version
        && shares(env, state).is_some()
        && !stdx::planted("give-a-search-up-amid-moves")
}

/// Not while its transaction holds locks.
fn may_wait(env: &Env, state: &Searching) -> bool {
    let time_max = state.parsed.as_ref().and_then(|it| it.timeout).unwrap_or(BUILDING_WAIT_MAX);
    state.transaction.is_none() && env.now.since(state.began) < time_max
}

/// The job that makes the reply of the primaries' results; `None` without a query.
fn merge(env: &mut Env, state: &mut Searching, parts: Vec<Vec<u8>>) -> Option<MergeJob> {
    let (request, schema, mut open) = (state.parsed.take()?, Arc::clone(&state.schema), state.cursor.take());
    let (version, began, clock) = (state.request.version, state.began, env.node.clock.clone());
    let (bytes_max, seed) = (result_bytes_max(&env.memory.usage), env.random.next_u64());
    let cursors = Arc::clone(&env.shared.indexes.cursors);
    let held_bytes = parts.iter().map(|part| part.capacity() as i64).sum();
    let running = search::job(move || async move {
        let (mut bytes, pace) = (Vec::with_capacity(search::SMALL_RESULT_BYTES), &mut Pace::default());
        let reply = &mut Reply::new(&mut bytes, version);
        let outcome = async {
            let found = sum_of(parts, pace).await.ok_or(MALFORMED)?;
            let merge = Merge {
                request: &request,
                schema: &schema,
                bytes_max,
                seed,
                elapsed: clock.mono().since(began),
            };
            merge.reply(found, open.as_mut().map(|it| (&mut it.cursor, it.id)), reply, pace).await?;
            open.map_or(Ok(()), |open| cursors.keep(open, bytes_max, clock.mono()))
        };
        if let Err(why) = outcome.await {
            reply.truncate(0);
            reply.error(&with_code(why));
        }
        bytes
    });
    Some(MergeJob { running, held_bytes })
}

/// A share that was split on its way has several results.
async fn sum_of(parts: Vec<Vec<u8>>, pace: &mut Pace) -> Option<Partial> {
    let mut sum = Partial::default();
    for part in parts {
        let (Value::Array(results), _) = protocol::decode(&part).ok()?? else { return None };
        drop(part);
        for result in results {
            sum.add(result.as_bytes()?, pace).await?;
        }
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
