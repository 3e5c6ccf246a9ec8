//! Commands that change what the cluster agrees on: users and libraries of functions.
//!
//! `ACL SETUSER` or `FUNCTION LOAD` is planned here against the current state, proposed to the cluster, and
//! replanned if another change came first. Once it has committed, the client's reply waits until every
//! reachable node has applied it. So a revoked permission is revoked everywhere, and `AUTH` as a new user, or
//! FCALL of a new function, works on every node.

use crate::base::errors::TOO_NEW;
use crate::base::proposal::command_of;
use crate::base::{Delivery, ProposalOutcome, ReplyTo};
use crate::shared::{Answered, Mail};
use crate::wire::Message;
use crate::wire::message::subject_name;
use crate::worker::Worker;
use crate::worker::env::Env;
use crate::worker::fan_out::queries::all_nodes;
use crate::worker::fan_out::then::Then;
use crate::worker::fan_out::{FanOut, Parts};
use crate::worker::request::{Invocation, Outcome};
use crate::worker::route::fan_out::start_fan_out;
use crate::worker::route::redirect::connection_of;
use crate::worker::route::site::Waiter;
use crate::worker::route::stores::change_stores;
use cluster::FeatureLevel;
use commands::acl::{has_inner_parenthesis, names_new_command};
use commands::agree::{Answer, Subject};
use commands::table::PlanFn;
use protocol::{Reply, Version};
use std::sync::Arc;

/// Plans a change and proposes it.
pub(super) fn attempt_agreed(
    worker: &mut Worker,
    call: &Invocation<'_>,
    plan: PlanFn,
    out: &mut Vec<u8>,
) -> Option<Outcome> {
    let Invocation { args, meta, reply_to, .. } = *call;
    // Read the versions before planning, so that a concurrent change makes the plan stale.
    let versions = [Subject::Users, Subject::Libraries, Subject::Site]
        .map(|subject| (subject, version_of(&worker.env, subject)));
    let client = connection_of(worker, reply_to);
    let planned = plan(&worker.queues.host(&worker.env, client), args);
    let plan = match planned {
        Ok(plan) => plan,
        Err(text) => {
            Reply::new(out, meta.version).error(&text);
            return Some(Outcome::Ready);
        }
    };
    if let Some(request) = plan.store {
        return change_stores(worker, reply_to, request);
    }
    let mut bytes = Vec::new();
    plan.answer.write(&mut Reply::new(&mut bytes, meta.version));
    if plan.change.is_none() {
        if !worker.env.routing.map.is_bootstrapped() {
            // It cannot know yet that there is nothing to change.
            return None;
        }
        out.extend_from_slice(&bytes);
        return Some(Outcome::Ready);
    }
    let subject = plan.change.subject;
    let level = worker.env.routing.map.feature_level();
    let is_too_new = |rules: &[u8]| {
        level < FeatureLevel::V0_2 && has_inner_parenthesis(rules)
            || level < FeatureLevel::V0_3 && names_new_command(rules)
    };
    if subject == Subject::Users
        && plan.change.entries.iter().any(|(_, rules)| rules.as_deref().is_some_and(is_too_new))
    {
        Reply::new(out, meta.version).error(TOO_NEW);
        return Some(Outcome::Ready);
    }
    let expected = versions.iter().find(|(of, _)| *of == subject).map_or(0, |(_, version)| *version);
    let shared = Arc::clone(&worker.env.shared);
    let index = worker.env.index;
    let request = meta.request(args);
    let deadline = meta.deadline;
    let awaited = if let Answer::OkAfter(awaited) = plan.answer { Some(awaited) } else { None };
    let answer = Box::new(move |outcome| {
        let agreed = (subject, expected + 1);
        let answered = Answered { outcome, agreed, request, reply_to, deadline, reply: bytes, awaited };
        shared.node.post(index, Mail::Agreed(Box::new(answered)));
    });
    worker.env.node.platform.propose(command_of(&plan.change, expected), answer);
    Some(Outcome::Deferred)
}

/// A proposal was answered.
pub(crate) fn take_agreement(worker: &mut Worker, answered: Answered) {
    let Answered { outcome, agreed: (subject, version), request, reply_to, deadline, reply, awaited } =
        answered;
    match outcome {
        ProposalOutcome::Agreed if let Some(awaited) = awaited => {
            worker.site_waiters.push(Waiter { awaited, version, reply_to });
        }
        ProposalOutcome::Agreed => await_followers(worker, subject, version, reply_to, reply),
        ProposalOutcome::Stale => {
            worker.deferred.defer(&worker.env, &mut worker.queues, request, reply_to, deadline);
        }
        ProposalOutcome::Failed(reason) => {
            let mut bytes = Vec::new();
            let text = format!("ERR the {} could not be changed: {reason}", subject_name(subject));
            Reply::new(&mut bytes, request.version).error(&text);
            worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(bytes)));
        }
    }
}

/// Waits for every live node to apply this version. A node that fails meanwhile applies it on return.
pub(super) fn await_followers(
    worker: &mut Worker,
    subject: Subject,
    version: u64,
    reply_to: ReplyTo,
    reply: Vec<u8>,
) {
    start_fan_out(
        worker,
        FanOut {
            parts: Parts::Nodes {
                nodes: all_nodes(&worker.env),
                message: Message::Follow { subject, version },
            },
            deadline: worker.env.deadline(),
            then: Then::Reply(reply),
            reply_to,
            version: Version::Resp2,
        },
    );
}

/// Answers a [`Message::Follow`], if this node has applied the version.
pub(super) fn answer_follow(env: &Env, subject: Subject, version: u64, out: &mut Vec<u8>) -> Option<Outcome> {
    if version_of(env, subject) < version {
        return None;
    }
    Reply::new(out, Version::Resp2).ok();
    Some(Outcome::Ready)
}

fn version_of(env: &Env, subject: Subject) -> u64 {
    match subject {
        Subject::Users => env.shared.users.version(),
        Subject::Libraries => env.shared.libraries.version(),
        Subject::Site => env.node.map().site.version,
        Subject::Stores => env.shared.store_progress.obeyed(),
    }
}
