//! Commands that change what the cluster agrees on: users and libraries of functions.
//!
//! `ACL SETUSER` or `FUNCTION LOAD` is planned here against the current state, proposed to the cluster, and
//! replanned if another change came first. Once it has committed, the client's reply waits until every
//! reachable node has applied it. So a revoked permission is revoked everywhere, and `AUTH` as a new user, or
//! FCALL of a new function, works on every node.

use super::queries::all_nodes;
use super::{FanOut, Parts, Then};
use crate::base::errors::TOO_NEW;
use crate::base::proposal::command_of;
use crate::base::{Delivery, ProposalOutcome, ReplyTo};
use crate::shared::{Answered, Mail};
use crate::wire::Message;
use crate::wire::message::subject_name;
use crate::worker::{Env, Invocation, Outcome, Worker};
use cluster::FeatureLevel;
use commands::acl::has_inner_parenthesis;
use commands::agree::Subject;
use commands::table::PlanFn;
use protocol::{Reply, Version};
use std::sync::Arc;

impl Worker {
    /// Plans a change and proposes it.
    pub(crate) fn attempt_agreed(
        &mut self,
        call: &Invocation<'_>,
        plan: PlanFn,
        out: &mut Vec<u8>,
    ) -> Option<Outcome> {
        let Invocation { args, meta, reply_to, .. } = *call;
        // Read the versions before planning, so that a concurrent change makes the plan stale.
        let versions =
            [Subject::Users, Subject::Libraries].map(|subject| (subject, self.env.version_of(subject)));
        let client = self.client_of(reply_to);
        let planned = plan(&self.queues.host(&self.env, client), args);
        let plan = match planned {
            Ok(plan) => plan,
            Err(text) => {
                Reply::new(out, meta.version).error(&text);
                return Some(Outcome::Ready);
            }
        };
        if let Some(request) = plan.store {
            return self.change_stores(call, request);
        }
        let mut bytes = Vec::new();
        plan.answer.write(&mut Reply::new(&mut bytes, meta.version));
        if plan.change.is_none() {
            out.extend_from_slice(&bytes);
            return Some(Outcome::Ready);
        }
        let subject = plan.change.subject;
        if subject == Subject::Users
            && self.env.routing.map.feature_level() < FeatureLevel::V0_2
            && plan
                .change
                .entries
                .iter()
                .any(|(_, rules)| rules.as_deref().is_some_and(has_inner_parenthesis))
        {
            Reply::new(out, meta.version).error(TOO_NEW);
            return Some(Outcome::Ready);
        }
        let expected = versions.iter().find(|(of, _)| *of == subject).map_or(0, |(_, version)| *version);
        let shared = Arc::clone(&self.env.shared);
        let worker = self.env.index;
        let request = meta.request(args);
        let deadline = meta.deadline;
        let answer = Box::new(move |outcome| {
            let agreed = (subject, expected + 1);
            let answered = Answered { outcome, agreed, request, reply_to, deadline, reply: bytes };
            shared.post(worker, Mail::Agreed(Box::new(answered)));
        });
        self.env.shared.platform.propose(command_of(&plan.change, expected), answer);
        Some(Outcome::Deferred)
    }

    /// A proposal was answered.
    pub(crate) fn answered(&mut self, answered: Answered) {
        let Answered { outcome, agreed: (subject, version), request, reply_to, deadline, reply } = answered;
        match outcome {
            ProposalOutcome::Agreed => self.await_followers(subject, version, reply_to, reply),
            ProposalOutcome::Stale => {
                self.deferred.defer(&self.env, &mut self.queues, request, reply_to, deadline);
            }
            ProposalOutcome::Failed(reason) => {
                let mut bytes = Vec::new();
                let text = format!("ERR the {} could not be changed: {reason}", subject_name(subject));
                Reply::new(&mut bytes, request.version).error(&text);
                self.queues.deliveries.push_back((reply_to, Delivery::Bytes(bytes)));
            }
        }
    }

    /// Waits for every live node to apply this version. A node that fails meanwhile applies it on return.
    pub(crate) fn await_followers(
        &mut self,
        subject: Subject,
        version: u64,
        reply_to: ReplyTo,
        reply: Vec<u8>,
    ) {
        self.start_fan_out(FanOut {
            parts: Parts::Nodes {
                nodes: all_nodes(&self.env),
                message: Message::Follow { subject, version },
            },
            deadline: self.env.deadline(),
            then: Then::Reply(reply),
            reply_to,
            version: Version::Resp2,
        });
    }
}

impl Env {
    /// Answers a [`Message::Follow`], if this node has applied the version.
    pub(crate) fn answer_follow(&self, subject: Subject, version: u64, out: &mut Vec<u8>) -> Option<Outcome> {
        if self.version_of(subject) < version {
            return None;
        }
        Reply::new(out, Version::Resp2).ok();
        Some(Outcome::Ready)
    }

    fn version_of(&self, subject: Subject) -> u64 {
        match subject {
            Subject::Users => self.shared.users.version(),
            Subject::Libraries => self.shared.libraries.version(),
            Subject::Stores => self.shared.store_progress.obeyed(),
        }
    }
}
