//! The end of a query: its answers are kept, and what has waited for them goes on.

use super::AfterQuery;
use super::operations::Target;
use crate::base::Cause;
use crate::base::{Delivery, ReplyTo};
use crate::wire::Request;
use crate::wire::query::Query;
use crate::worker::client::connection::Fetch;
use crate::worker::{Deferred, Env, Worker};
use commands::other_nodes::Answers;
use protocol::{Reply, Value};
use stdx::Mono;

const PUBLISH_IN_DOUBT: &[u8] =
    b"-INDOUBT No other node answers, so their subscribers may not get the message\r\n";

impl Worker {
    pub(super) fn take_answers(
        &mut self,
        query: &Query,
        targets: &[Target],
        replies: &[Vec<u8>],
        after: AfterQuery,
    ) {
        let asked = targets.len() as i64;
        let answers = answers_of(&self.env, targets, replies);
        let values = answers.replies.iter().map(|(_, value)| value);
        // What runs next reads these from the node, not from the answers.
        match query {
            Query::KeyCounts => self.env.shared.take_key_counts(values),
            Query::StoreFigures { db } => self.env.shared.take_store_figures(*db, &answers.replies),
            Query::Scripts { .. } => values.for_each(|value| cache_scripts(&self.env, value)),
            _ => {}
        }
        match after {
            AfterQuery::Rerun { conn_id, command, argv, reply_to } => {
                let (reply, _) = self.run_late(conn_id, command, &argv, Some(answers));
                self.reply_after_query(reply_to, reply);
            }
            AfterQuery::Script { request, reply_to, deadline } => {
                self.retry_script(request, reply_to, deadline)
            }
            AfterQuery::Exec(conn_id) => {
                if let Some(transaction) =
                    self.clients.get_mut(conn_id).and_then(|it| it.transaction.as_mut())
                {
                    transaction.fetch = Fetch::Done;
                    self.queues.ready.push(conn_id);
                }
            }
            AfterQuery::Deliver(deliveries) => self.queues.deliveries.extend(deliveries),
            AfterQuery::Publish { reply_to, reply } => {
                // No node could report the gap if this node failed.
                let is_alone = answers.replies.is_empty() && !answers.silent.is_empty();
                let reply = if is_alone { PUBLISH_IN_DOUBT.to_vec() } else { reply };
                self.queues.deliveries.push_back((reply_to, Delivery::Bytes(reply)));
            }
            AfterQuery::Invalidated { client, target } => match answers.replies[..] {
                [(_, Value::Integer(1))] => {}
                [(_, Value::Integer(0))] => {
                    self.clients.break_redirect(&self.env, &mut self.queues, client, target);
                }
                // The target may be open and have missed it. A client drops its cache with its connection.
                _ => self.clients.kill(&self.env, &mut self.queues, client),
            },
            AfterQuery::Usage => {
                let reports = answers.replies.iter().filter_map(|(_, value)| value.as_bytes());
                self.env.shared.end_usage_round(reports, !answers.silent.is_empty());
            }
            AfterQuery::Pause { requested_at } => self.end_pause_round(requested_at, &answers),
            AfterQuery::Wait(reply_to) => {
                self.clients.advance_wait(&self.env, &mut self.queues, reply_to, answers.sum() == asked);
            }
        }
    }

    fn retry_script(&mut self, request: Request, reply_to: ReplyTo, deadline: Mono) {
        let argv: Vec<&[u8]> = request.argv.iter().take(2).collect();
        if self.env.shared.scripts.get(self.env.index, argv[1]).is_some() {
            // Later commands of its connection may have been deferred before it.
            self.deferred
                .take_back(Deferred { message: request.into(), reply_to, deadline, blocker: None }, true);
            self.queues.should_retry = true;
            return;
        }

        let mut reply = Vec::new();
        Reply::new(&mut reply, request.version).error(scripting::Refusal::NoScript.text());
        self.reply_after_query(reply_to, reply);
    }

    fn reply_after_query(&mut self, reply_to: ReplyTo, reply: Vec<u8>) {
        self.charge(reply_to, Cause::CLUSTER);
        self.queues.deliveries.push_back((reply_to, Delivery::Bytes(reply)));
    }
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
