//! Two participants without workers or links, and coordinators whose every message a test delivers by hand.

use crate::base::{ArgvIter, Limits, Owner, ReplyTo, TransactionId};
use crate::execute::{Executor, Stop};
use crate::shared::{Shared, testing};
use crate::transaction::coordinator::{Coordinator, Decision};
use crate::transaction::locks::Mode;
use crate::transaction::message::{Action, Header, Response};
use crate::transaction::participant::Step;
use crate::transaction::{Operation, Rounds};
use crate::wire::{Route, Scope};
use cluster::{ClusterMap, MapCommand, Member, MemberState};
use commands::Args;
use std::sync::Arc;
use std::time::Duration;
use stdx::{NodeId, PartitionId};

/// One is the primary of the key `a`. The other is that of `b` and `c`, which are in two partitions.
pub(super) struct Nodes(pub(super) [Arc<Shared>; 2]);

impl Nodes {
    /// With `has_replicas`, each is the other's replica. No record ever reaches it.
    pub(super) fn new(has_replicas: bool) -> Nodes {
        let mut map = ClusterMap::default();
        map.apply(&MapCommand::bootstrap(1, 4, 1 + u8::from(has_replicas)));
        for id in [1, 2] {
            let address = ([127, 0, 0, 1], id).into();
            let member = Member {
                node: NodeId(id.into()),
                incarnation: 1,
                name: id.to_string(),
                zone: None,
                weight: 1,
                resp: address,
                http: address,
                gossip: address,
                state: MemberState::Up,
                recovered: Vec::new(),
                restart: Default::default(),
            };
            map.apply(&MapCommand::Register { member });
        }
        for (held, primary) in map.assignments.iter_mut().zip([1, 1, 2, 2]) {
            held.primary = Some(NodeId(primary));
            held.in_sync = [primary, 3 - primary].map(NodeId)[..=usize::from(has_replicas)].to_vec();
        }
        Nodes([1, 2].map(|id| {
            let shared = testing::node(id);
            shared.apply_map(Arc::new(map.clone()));
            shared.lease().extend(shared.clock().mono() + Duration::from_secs(60));
            shared
        }))
    }

    pub(super) fn pass(&self, time: Duration) {
        self.0.iter().for_each(|shared| shared.clock().advance(time));
    }

    /// A transaction that is younger than those with lower numbers.
    pub(super) fn begin(&self, sequence: u64, commands: &[&str]) -> Transaction<'_> {
        let id = TransactionId { coordinator: 1, sequence };
        let mut transaction = Transaction {
            nodes: self,
            id,
            rounds: Rounds::new(id, false, None),
            coordinator: Coordinator::default(),
            steps: Vec::new(),
            gates: 0,
        };
        commands.iter().for_each(|command| transaction.plan(command));
        transaction
    }

    /// The values of `a` and `b` outside of transactions.
    pub(super) fn values(&self) -> [String; 2] {
        [b"a", b"b"].map(|key| {
            let (routing, mut out) = (self.0[0].node.routing(), Vec::new());
            let partition = PartitionId::of_key(key, 4);
            let ran = self.at(routing.primary(partition).unwrap(), |executor| {
                let (get, reply) = (
                    commands::table::lookup(b"get").unwrap(),
                    &mut protocol::Reply::new(&mut out, protocol::Version::Resp2),
                );
                executor.keys(
                    get,
                    &get.run,
                    Args::new(&[b"GET", key]),
                    &[],
                    &[routing.route(partition)],
                    reply,
                )
            });
            if ran.is_ok() { str::from_utf8(&out).unwrap().lines().nth(1).unwrap_or("nil") } else { "locked" }
                .to_owned()
        })
    }

    fn at<T>(&self, node: NodeId, run: impl FnOnce(&mut Executor<'_>) -> T) -> T {
        let shared = &self.0[node.0 as usize - 1];
        let (routing, limits) = (shared.node.routing(), Limits::default());
        run(&mut Executor {
            shared,
            partition_locks: &shared.node.partition_locks(),
            layout: routing.layout(),
            routing: &routing,
            db: 0,
            touch: true,
            stores: routing.map.stores(),
            scope: Scope::Keys,
            now: shared.clock().mono(),
            wall: shared.clock().wall(),
            reply_to: ReplyTo { worker: 0, owner: Owner::Retry, slot: 0 },
            client_tag: 0,
            to_replicate: &mut Vec::new(),
            defers_replication: false,
            waits_for_replicas: true,
            notes_events: false,
            encodes: false,
            origin: None,
            parts: None,
            unlocked: &mut Vec::new(),
            events: &mut Vec::new(),
            engine: &mut None,
            outgoing: &mut Default::default(),
            published: &mut Default::default(),
            refused: &mut Vec::new(),
            reply_room: &mut Default::default(),
            request_id: &mut None,
            woken: &mut Vec::new(),
            counts_lookups: true,
            held_lookups: None,
            idempotence: limits.idempotence,
            limits: &limits,
            calls: &mut Default::default(),
            stats: shared.stats().of(0),
        })
    }
}

/// Its participants are numbered in the order of its commands.
pub(super) struct Transaction<'a> {
    nodes: &'a Nodes,
    id: TransactionId,
    rounds: Rounds,
    pub(super) coordinator: Coordinator,
    /// Those of the round under way, each with its participant and its body.
    steps: Vec<(NodeId, Step, Vec<u8>)>,
    /// The confirmations that the responses so far would have waited for.
    pub(super) gates: u32,
}

impl Transaction<'_> {
    pub(super) fn plan(&mut self, command: &str) {
        let words: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
        let mode = Mode::of(commands::table::lookup(words[0]).unwrap());
        let operation = Operation {
            action: Action::Run,
            db: 0,
            mode,
            version: protocol::Version::Resp2,
            touch: true,
            is_uncounted: false,
            is_in_script: false,
            has_no_script: true,
            orders_events: false,
            is_in_burst: false,
            member: 0,
        };
        let participant =
            self.rounds.include(&self.nodes.0[0].node.routing(), PartitionId::of_key(words[1], 4));
        self.rounds.push(participant, operation, &words);
        self.rounds.has_writes |= mode == Mode::Exclusive;
        self.rounds.takes_locks = true;
    }

    /// Makes the steps of the next round, and delivers none.
    pub(super) fn send(&mut self, is_complete: bool) {
        let Decision::Send(end) = self.coordinator.planned(&self.rounds, is_complete, NodeId(0)) else {
            panic!("no round is due")
        };
        let header =
            Header { age_us: self.id.sequence, ..self.coordinator.header(&self.rounds, end, self.id) };
        self.steps.clear();
        for &at in &self.coordinator.addressed {
            let (message, participant) = (self.rounds.step(at, header), &self.rounds.participants[at]);
            let mut body = ArgvIter { bytes: &message.bytes };
            let header = body.next().and_then(Header::decode).unwrap();
            self.steps.push((
                participant.node,
                Step::new(header, participant.routes.clone(), None),
                body.bytes.to_vec(),
            ));
        }
        self.rounds.round_sent();
    }

    /// The response to one step; `None` while it waits.
    pub(super) fn deliver(&mut self, step: usize) -> Option<Vec<u8>> {
        let (node, step, body) = &mut self.steps[step];
        match self.nodes.at(*node, |executor| executor.step(step, body, &[])) {
            Ok(gates) => self.gates += gates,
            Err(Stop::Refused(refused)) => return Some(Response::refusal(refused)),
            Err(Stop::Wait(_)) => return None,
        }
        Some(step.out.clone())
    }

    pub(super) fn receive(&mut self, responses: &[Vec<u8>]) -> Decision {
        self.coordinator.responded(&mut self.rounds, responses, Duration::from_millis(1), |_, _, _| {})
    }

    /// A whole round without faults.
    pub(super) fn round(&mut self, is_complete: bool) -> Decision {
        self.send(is_complete);
        let responses: Vec<_> =
            (0..self.steps.len()).map(|step| self.deliver(step).expect("it does not wait")).collect();
        self.receive(&responses)
    }

    pub(super) fn commit(&self, participant: usize) {
        self.at(participant, |executor, routes| executor.commit(self.id, routes, false)).unwrap();
    }

    /// With `is_timeout`, the participant has given up on the coordinator.
    pub(super) fn abort(&self, participant: usize, is_timeout: bool) {
        self.at(participant, |executor, routes| executor.abort(self.id, routes, is_timeout));
    }

    pub(super) fn vote(&self, participant: usize) -> Vec<u8> {
        self.at(participant, |executor, routes| executor.vote(self.id, routes)).unwrap().0
    }

    fn at<T>(&self, participant: usize, run: impl FnOnce(&mut Executor<'_>, &[Route]) -> T) -> T {
        let participant = &self.rounds.participants[participant];
        self.nodes.at(participant.node, |executor| run(executor, &participant.routes))
    }
}
