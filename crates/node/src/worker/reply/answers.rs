//! The end of a query: its answers are kept, and what has waited for them goes on.

use crate::base::{Cause, Delivery, ReplyTo};
use crate::wire::Request;
use crate::wire::query::Query;
use crate::worker::Worker;
use crate::worker::connection::Fetch;
use crate::worker::deferred::Deferred;
use crate::worker::env::Env;
use crate::worker::fan_out::operations::Target;
use crate::worker::fan_out::then::AfterQuery;
use crate::worker::route::notes::charge_wait;
use crate::worker::route::pause::end_pause_round;
use crate::worker::session::multi::keyless::run_late;
use commands::other_nodes::Answers;
use protocol::{Reply, Value};
use stdx::Mono;

const PUBLISH_IN_DOUBT: &[u8] =
    b"-INDOUBT No other node answers, so their subscribers may not get the message\r\n";

pub(super) fn take_answers(
    worker: &mut Worker,
    query: &Query,
    targets: &[Target],
    replies: &[Vec<u8>],
    after: AfterQuery,
) {
    let asked = targets.len() as i64;
    let answers = answers_of(&worker.env, targets, replies);
    keep_answers(&worker.env, query, &answers);
    match after {
        AfterQuery::Cursor(reply_to) => {
            let reply = crate::search::worker::route::reply_of_holder(replies);
            worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(reply)));
        }
        AfterQuery::Rerun { conn_id, command, argv, reply_to } => {
            let (reply, _) = run_late(worker, conn_id, command, &argv, Some(answers));
            reply_after_query(worker, reply_to, reply);
        }
        AfterQuery::Script { request, reply_to, deadline } => {
            retry_script(worker, request, reply_to, deadline);
        }
        AfterQuery::Exec(conn_id) => {
            if let Some(transaction) = worker.clients.get_mut(conn_id).and_then(|it| it.transaction.as_mut())
            {
                transaction.fetch = Fetch::Done;
                worker.queues.ready.push(conn_id);
            }
        }
        AfterQuery::Deliver(deliveries) => worker.queues.deliveries.extend(deliveries),
        AfterQuery::Published(keys) => worker.transaction_runner().messages_published(&keys, query, &answers),
        AfterQuery::Republished(recovery) => {
            worker.transaction_runner().messages_republished(&recovery, query, &answers);
        }
        AfterQuery::Publish { reply_to, reply } => {
            // No node could report the gap if this node failed.
            let is_alone = answers.replies.is_empty() && !answers.silent.is_empty();
            let reply = if is_alone { PUBLISH_IN_DOUBT.to_vec() } else { reply };
            worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(reply)));
        }
        AfterQuery::Invalidated { client, target } => match answers.replies[..] {
            [(_, Value::Integer(1))] => {}
            [(_, Value::Integer(0))] => {
                worker.clients.break_redirect(&worker.env, &mut worker.queues, client, target);
            }
            // The target may be open and have missed it. A client drops its cache with its connection.
            _ => worker.clients.kill(&worker.env, &mut worker.queues, client),
        },
        AfterQuery::Usage => {
            let reports = answers.replies.iter().filter_map(|(_, value)| value.as_bytes());
            worker.env.memory.store_limits.end_usage_round(
                &worker.env.memory.compression,
                reports,
                !answers.silent.is_empty(),
            );
        }
        AfterQuery::Pause { requested_at } => end_pause_round(worker, requested_at, &answers),
        AfterQuery::Wait(reply_to) => {
            worker.clients.advance_wait(&worker.env, &mut worker.queues, reply_to, answers.sum() == asked);
        }
    }
}

fn retry_script(worker: &mut Worker, request: Request, reply_to: ReplyTo, deadline: Mono) {
    let argv: Vec<&[u8]> = request.argv.iter().take(2).collect();
    if worker.env.shared.scripts.get(worker.env.index, argv[1]).is_some() {
        // Later commands of its connection may have been deferred before it.
        worker
            .deferred
            .take_back(Deferred { message: request.into(), reply_to, deadline, blocker: None }, true);
        worker.queues.should_retry = true;
        return;
    }

    let mut reply = Vec::new();
    Reply::new(&mut reply, request.version).error(scripting::Refusal::NoScript.text());
    reply_after_query(worker, reply_to, reply);
}

fn reply_after_query(worker: &mut Worker, reply_to: ReplyTo, reply: Vec<u8>) {
    charge_wait(worker, reply_to, Cause::CLUSTER);
    worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(reply)));
}

fn answers_of(env: &Env, targets: &[Target], replies: &[Vec<u8>]) -> Answers {
    let mut answers = Answers::default();
    for (target, reply) in targets.iter().zip(replies).filter(|(target, _)| !target.is_gone()) {
        match protocol::decode(reply) {
            Ok(Some((value, _))) => answers.replies.push((target.node, value)),
            Ok(None) | Err(_) => {
                answers.silent.extend(env.routing.map.member(target.node).map(|it| it.name.clone()));
            }
        }
    }
    answers
}

/// What runs next reads these from the node, not from the answers.
fn keep_answers(env: &Env, query: &Query, answers: &Answers) {
    let values = answers.replies.iter().map(|(_, value)| value);
    match query {
        Query::KeyCounts => env.shared.telemetry.take_key_counts(values),
        Query::StoreFigures { db } => env.shared.telemetry.take_store_figures(*db, &answers.replies),
        Query::Scripts { .. } => values.for_each(|value| cache_scripts(env, value)),
        Query::Indexed => {
            let all = answers.replies.iter().filter_map(|(node, value)| Some((*node, value.as_bytes()?)));
            all.for_each(|(node, indexed)| env.shared.indexes.handovers.note(node, indexed, env.now));
        }
        _ => {}
    }
}

fn cache_scripts(env: &Env, answer: &Value) {
    let Value::Array(bodies) = answer else { return };
    let scripts = &env.shared.scripts;
    for body in bodies.iter().filter_map(Value::as_bytes) {
        if scripts.find(env.index, body).is_none()
            && let Err(error) = scripts.add(body)
        {
            tracing::warn!(error = %error.text().escape_ascii(), "a script of another node is refused");
        }
    }
}
