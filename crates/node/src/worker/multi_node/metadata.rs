//! Commands that change what the cluster agrees on: users and libraries of functions.
//!
//! `ACL SETUSER` or `FUNCTION LOAD` is planned here against the current state, proposed to the cluster, and
//! replanned if another change came first. Once it has committed, the client's reply waits until every
//! reachable node has applied it. So a revoked permission is revoked everywhere, and `AUTH` as a new user, or
//! FCALL of a new function, works on every node.

use super::scatter_gather::{Kind, MultiNodeOp};
use crate::base::proposal::{ProposalOutcome, command_of};
use crate::base::reply_to::{Delivery, Owner, ReplyTo};
use crate::shared::mail::{Answered, Mail};
use crate::wire::frame::{Argv, Request, Scope};
use crate::worker::Worker;
use crate::worker::env::Env;
use crate::worker::queues::Queues;
use crate::worker::route::dispatch::{Meta, Outcome, Routes};
use commands::Args;
use commands::agree::Subject;
use commands::table::PlanFn;
use protocol::{Reply, Version};
use std::sync::Arc;
use stdx::NodeId;

impl Worker {
    /// A proposal was answered.
    pub(crate) fn answered(&mut self, answered: Answered) {
        let Answered { outcome, agreed, request, reply_to, deadline, reply } = answered;
        match outcome {
            ProposalOutcome::Agreed => self.await_followers(agreed, reply_to, reply),
            ProposalOutcome::Stale => {
                self.deferred.defer(&self.env, &mut self.queues, request, reply_to, deadline)
            }
            ProposalOutcome::Failed(reason) => {
                let mut bytes = Vec::new();
                let text = format!("ERR the {} could not be changed: {reason}", name_of(agreed.0));
                Reply::new(&mut bytes, request.version).error(&text);
                self.queues.deliveries.push_back((reply_to, Delivery::Bytes(bytes)));
            }
        }
    }

    /// Waits for every live node to apply this version. A node that fails meanwhile applies it on return.
    fn await_followers(&mut self, (subject, version): (Subject, u64), reply_to: ReplyTo, reply: Vec<u8>) {
        let partners = self.env.routing.map.partners_of(self.env.routing.me);
        let others: Vec<NodeId> = partners.map(|member| member.node).collect();
        let kind = Kind::Followers { reply };
        let op = MultiNodeOp::new(reply_to, Version::Resp2, kind, others.len() + 1);
        let op = self.multi_node_ops.ops.insert(op);
        let command = commands::table::lookup(b"acl|setuser").expect("ACL SETUSER is in the table");
        let request = Request {
            scope: Scope::Follow,
            db: 0,
            version: Version::Resp2,
            touch: false,
            partitions: Vec::new(),
            words: Argv::copy_of(&[version.to_string().as_bytes(), name_of(subject).as_bytes()]),
        };
        let deadline = self.env.deadline();
        self.start_part(op, 0, command, request.clone(), deadline);
        for (part, node) in (1..).zip(others) {
            let reply_to = self.env.reply_to(Owner::MultiNodeOp(op), part);
            match self.peers.link_to(node) {
                Some(link) => self.forward(link, Routes::new(), request.clone(), reply_to, deadline),
                None => self.queues.deliveries.push_back((reply_to, Delivery::Bytes(Vec::new()))),
            }
        }
    }
}

impl Env {
    /// Whether this node has applied the version named in a [`Scope::Follow`] request.
    pub(crate) fn follows(&self, args: Args<'_>) -> bool {
        let wanted = protocol::parse_i64(args.name()).and_then(|version| u64::try_from(version).ok());
        let is_named = |subject: &Subject| args.get(1) == Some(name_of(*subject).as_bytes());
        let subject = [Subject::Users, Subject::Libraries].into_iter().find(is_named);
        wanted.zip(subject).is_some_and(|(version, subject)| self.version_of(subject) >= version)
    }

    fn version_of(&self, subject: Subject) -> u64 {
        match subject {
            Subject::Users => self.shared.users.version(),
            Subject::Libraries => self.shared.libraries.version(),
        }
    }
}

impl Queues {
    /// Plans a change and proposes it.
    pub(crate) fn attempt_agreed(
        &mut self,
        env: &Env,
        plan: PlanFn,
        args: Args<'_>,
        meta: &Meta<'_>,
        reply_to: ReplyTo,
        out: &mut Vec<u8>,
    ) -> Outcome {
        // Read the versions before planning, so that a concurrent change makes the plan stale.
        let versions = [Subject::Users, Subject::Libraries].map(|subject| (subject, env.version_of(subject)));
        let planned = plan(&self.host(env, None), args);
        let plan = match planned {
            Ok(plan) => plan,
            Err(text) => {
                Reply::new(out, meta.version).error(&text);
                return Outcome::Ready;
            }
        };
        let mut bytes = Vec::new();
        plan.answer.write(&mut Reply::new(&mut bytes, meta.version));
        if plan.change.is_none() {
            out.extend_from_slice(&bytes);
            return Outcome::Ready;
        }
        let subject = plan.change.subject;
        let expected = versions.iter().find(|(of, _)| *of == subject).map_or(0, |(_, version)| *version);
        let (shared, worker) = (Arc::clone(&env.shared), env.index);
        let (request, deadline) = (meta.request(args), meta.deadline);
        let answer = Box::new(move |outcome| {
            let agreed = (subject, expected + 1);
            let answered = Answered { outcome, agreed, request, reply_to, deadline, reply: bytes };
            shared.post(worker, Mail::Agreed(Box::new(answered)));
        });
        env.shared.platform.propose(command_of(&plan.change, expected), answer);
        Outcome::Deferred
    }
}

fn name_of(subject: Subject) -> &'static str {
    match subject {
        Subject::Users => "users",
        Subject::Libraries => "libraries",
    }
}
