//! A client's request as part of a transaction: one command, or those of a MULTI with its watched keys.

use crate::admit::standby::{must_not_read, must_not_run};
use crate::base::completion::REPLY_BYTES_MAX;
use crate::base::{Argv, Owner, ReplyTo};
use crate::observation::wire::calls::Calls;
use crate::transaction::locks::Mode;
use crate::transaction::multi::is_publish;
use crate::transaction::plan::{Answer, Plan};
use crate::transaction::round::Slot;
use crate::transaction::timers::{Spent, Timer};
use crate::transaction::worker::joinable::Client;
use crate::transaction::worker::scripts::Script;
use crate::transaction::{Rounds, Watched, decode_transaction};
use crate::users::script_caller::CallerDescription;
use crate::wire::Request;
use crate::wire::Scope;
use crate::worker::env::Env;
use crate::worker::request::{Invocation, Meta};
use commands::generic::sort;
use commands::server::standby::announces_deletions;
use commands::{Args, Command, ConnectionOp, Flags, Merge, Properties, Run};
use protocol::{Reply, Version};
use scripting::Libraries;
use smallvec::SmallVec;
use std::sync::Arc;
use stdx::{Mono, NodeId, planted};

/// A request that watches more keys joins no others: each is compared with all their keys.
const SHARED_WATCHES_MAX: usize = 16;

/// One command of a request.
pub(crate) struct Statement {
    pub(crate) command: &'static Command,
    pub(crate) db: u8,
    pub(crate) argv: Argv,
    /// The user of a script, if that user is restricted.
    pub(crate) caller: Option<Arc<CallerDescription>>,
    /// The script that its digest names, if that has come with the request.
    pub(crate) script: Option<Box<scripting::Script>>,
    /// The functions as earlier commands of its MULTI will leave them, if they change any.
    pub(crate) libraries: Option<Arc<Libraries>>,
    /// These follow what the commands without keys before it have done to its connection.
    pub(crate) version: Version,
    pub(crate) touch: bool,
    /// Its error, if it is no longer allowed.
    pub(crate) refusal: Option<Box<str>>,
    /// Those commands have not run yet.
    pub(crate) follows_pause: bool,
}

/// The id and the routes under which another node has sent a request.
pub(crate) type Forwarded = Box<(crate::base::RequestId, crate::worker::request::Routes)>;

/// A request.
pub(crate) struct Member {
    /// The row that counts it.
    pub(crate) command: &'static Command,
    pub(crate) reply_to: ReplyTo,
    /// The number of its client on a link, or 0.
    pub(crate) client_number: u32,
    pub(crate) forwarded: Option<Forwarded>,
    pub(crate) arrived_at: Mono,
    /// The site's generation then.
    pub(crate) generation: u64,
    /// It has arrived while a standby lacked keys, and so admitted only its link.
    pub(crate) was_syncing: bool,
    /// After this time it is not retried.
    pub(crate) deadline: Mono,
    pub(crate) scope: Scope,
    pub(crate) version: Version,
    pub(crate) touch: bool,
    pub(crate) watches: Vec<Watched>,
    pub(crate) statements: Vec<Statement>,
    /// A participant is at `maxmemory`: the request is treated as a full Redis would treat it.
    pub(crate) is_full: bool,
    /// Commands without keys run between its statements ([`super::keyless`]).
    pub(crate) has_pauses: bool,
    /// The request as it is routed by itself, if it is part of a run of a pipeline ([`super::pipeline`]).
    pub(crate) pipelined: Option<Box<Request>>,
    /// See [`crate::transaction::Operation::orders_events`].
    pub(crate) orders_events: bool,
    /// Other requests of this attempt must not fail with it.
    pub(crate) is_shared: bool,
    /// See [`crate::transaction::Operation::is_in_burst`].
    pub(crate) is_in_burst: bool,
    pub(crate) progress: Progress,
    /// What its scripts have called in this attempt. It is reported with the reply, so not for a restart.
    pub(crate) calls: Option<Box<Calls>>,
}

/// How far a request has come in this attempt.
#[derive(Default)]
pub(crate) struct Progress {
    pub(crate) has_begun: bool,
    /// It is one script that has ended, and has only called commands on keys.
    pub(crate) may_be_kept: bool,
    /// It has done so in the former run of the attempt, and the present one has not come to it.
    pub(crate) is_of_former_run: bool,
    /// The timer of its first statement; those of the others follow.
    pub(crate) first_timer: Timer,
    has_timers: bool,
    /// The nanoseconds of its long steps on other nodes.
    pub(crate) long_steps: Vec<(NodeId, u64)>,
    /// Watched keys are being compared.
    pub(crate) comparisons: Vec<Slot>,
    /// The answers of the statements that are fully planned.
    pub(crate) answers: SmallVec<Answer, 1>,
    /// The next statement, if it has begun.
    pub(crate) plan: Option<Plan>,
    pub(crate) script: Option<Box<Script>>,
    /// The whole reply, where no statement runs.
    pub(crate) refusal: Option<Vec<u8>>,
}

impl Progress {
    /// Gives each statement a timer, once; returns the first.
    pub(crate) fn open_timers(&mut self, rounds: &mut Rounds, statements: usize) -> Timer {
        if !std::mem::replace(&mut self.has_timers, true) {
            self.first_timer = rounds.timers.open(statements);
        }
        self.first_timer
    }
}

impl Statement {
    #[inline(always)]
    pub(crate) fn arguments(&self) -> SmallVec<&[u8], 16> {
        self.argv.slices()
    }

    pub(crate) fn is_script(&self) -> bool {
        matches!(self.command.run, Run::Script(_))
    }
}

impl Member {
    /// A request that arrives now; `None` if it is malformed.
    pub(crate) fn new(env: &Env, call: &Invocation<'_>) -> Option<Member> {
        let Invocation { command, args, meta, reply_to } = *call;
        let (watches, statements) = statements_of(command, args, meta)?;
        Some(Member {
            command,
            reply_to,
            arrived_at: env.now,
            generation: env.routing.site.generation,
            was_syncing: env.routing.site.is_syncing,
            // A peer's request carries no deadline.
            deadline: if matches!(reply_to.owner, Owner::Link(_)) { env.deadline() } else { meta.deadline },
            scope: meta.scope,
            version: meta.version,
            touch: meta.touch,
            watches,
            statements,
            is_full: false,
            has_pauses: false,
            is_shared: false,
            is_in_burst: false,
            orders_events: false,
            pipelined: None,
            client_number: 0,
            forwarded: None,
            progress: Progress::default(),
            calls: None,
        })
    }

    /// Goes back to its start within the attempt. Its watched keys have been compared, and stay locked.
    pub(crate) fn run_again(&mut self) {
        let progress = &mut self.progress;
        (progress.answers, progress.plan, progress.may_be_kept, self.calls) = Default::default();
        if self.watches.is_empty() {
            (progress.has_begun, progress.refusal) = (false, None);
        }
    }

    /// Whether it may write.
    pub(crate) fn writes(&self) -> bool {
        self.statements.iter().any(|it| Mode::of(it.command).writes())
    }

    /// Those of the keys that it names.
    pub(crate) fn partitions(&self, env: &Env) -> Vec<stdx::PartitionId> {
        self.statements
            .iter()
            .flat_map(|it| env.routing.partitions_named(it.db, it.command, Args::new(&it.arguments())))
            .collect()
    }

    pub(crate) fn uses_database(&self, db: u8) -> bool {
        self.statements.iter().any(|it| it.db == db)
    }

    pub(crate) fn has_scripts(&self) -> bool {
        self.statements.iter().any(Statement::is_script)
    }

    /// Whether it is one script, outside a MULTI and a run of a pipeline.
    pub(crate) fn is_script(&self) -> bool {
        self.scope == Scope::Keys && self.pipelined.is_none() && self.has_scripts()
    }

    pub(crate) fn client(&self) -> Client {
        (self.reply_to.owner, self.client_number)
    }

    /// Whether the order of the two matters.
    pub(crate) fn has_client_of(&self, other: &Member) -> bool {
        self.reply_to.is_same_client(other.reply_to)
            || self.client_number > 0 && self.client() == other.client()
    }

    /// Whether it is refused while memory is full.
    pub(crate) fn needs_room(&self) -> bool {
        self.statements.iter().any(|it| it.command.flags.has(Flags::DENYOOM))
            && !self.statements.first().is_some_and(|it| {
                it.command.flags.has(Flags::ADMIN) && announces_deletions(it.command, it.argv.iter())
            })
    }

    /// Its error if an earlier map has admitted it, and the cluster's present role forbids it.
    #[cold]
    pub(crate) fn late_refusal(&self, env: &Env) -> Option<&'static str> {
        let site = &env.routing.site;
        // Within one generation of a standby, only its link was admitted. Another node may have a later map.
        let is_current = if site.source.is_some() {
            self.generation == site.generation
        } else {
            matches!(self.reply_to.owner, Owner::Link(_))
        };
        if !is_current && self.statements.iter().any(|it| must_not_run(site, it.command)) {
            return Some(commands::server::standby::READ_ONLY);
        }
        let is_late_read =
            !self.was_syncing && self.statements.iter().any(|it| must_not_read(site, it.command));
        is_late_read.then_some(crate::admit::LOADING)
    }

    /// Whether it is worth trying without locks: it only reads, and it is cheap to do so twice.
    pub(crate) fn may_go_unlocked(&self) -> bool {
        let is_cheap = |it: &Statement| match it.command.run {
            Run::Partitions { merge, .. } => matches!(merge, Merge::Sum | Merge::AnyOne),
            Run::Script(_) | Run::Scan | Run::Connection(ConnectionOp::Sync) => false,
            // Fetching derived keys takes a second round, which needs locks.
            _ if it.command.derives_keys() => !sort::derives_keys(Args::new(&it.arguments())),
            _ => !it.command.has(Properties::READS_CLOCK) && !is_publish(it.command),
        };
        self.watches.is_empty() && !self.has_pauses && !self.writes() && self.statements.iter().all(is_cheap)
    }

    /// Whether it may share a transaction with other requests.
    pub(crate) fn may_share(&self) -> bool {
        let locks_all = |it: &Statement| it.command.run.is_everywhere() || it.command.is(ConnectionOp::Sync);
        !self.has_pauses && !self.goes_first() && !self.statements.iter().any(locks_all)
    }

    /// Whether it may follow this request in a transaction. That compares all watched keys at its start, so it would miss
    /// their changes by an earlier request. Nor could it run scripts again after a wrong guess.
    pub(crate) fn may_follow(&self, earlier: &Member) -> bool {
        if self.watches.is_empty() {
            return earlier.watches.is_empty() || !self.has_scripts();
        }
        let may_change = |it: &Statement| {
            let argv = it.arguments();
            let mut keys = it.command.key_positions(Args::new(&argv)).filter_map(|at| argv.get(at));
            it.command.run.is_everywhere() || keys.any(|key| self.watches.iter().any(|it| it.key == *key))
        };
        self.watches.len() <= SHARED_WATCHES_MAX
            && !(self.has_scripts() || earlier.has_scripts())
            && (!earlier.statements.iter().any(may_change)
                || planted("miss-a-change-in-the-same-transaction"))
    }

    /// Whether it is the attempt of a client that may have been woken. Other requests may wait for that, so
    /// it neither shares their transaction nor follows it.
    pub(crate) fn goes_first(&self) -> bool {
        self.scope.is_reattempt()
    }

    /// Whether it is one LMOVE or RPOPLPUSH that will run.
    pub(crate) fn is_list_move(&self) -> bool {
        let is_move = matches!(&self.statements[..], [it] if it.command.has(Properties::MOVES_LIST_ELEMENT));
        is_move && self.scope == Scope::Keys && !self.is_full
    }

    /// Whether it is the same move as `other`, with a reply of the same form.
    pub(crate) fn repeats(&self, other: &Member) -> bool {
        let is_same = |(a, b): (&Statement, &Statement)| a.db == b.db && a.argv.bytes == b.argv.bytes;
        self.is_list_move()
            && self.version == other.version
            && self.statements.iter().zip(&other.statements).all(is_same)
    }

    pub(crate) fn len_bytes(&self) -> usize {
        self.statements.iter().map(|it| it.argv.len_bytes()).sum()
    }

    /// Bytes of the answers that it has.
    pub(crate) fn known_reply_bytes(&self) -> usize {
        self.progress
            .answers
            .iter()
            .map(|it| if let Answer::Known(bytes) = it { bytes.len() } else { 0 })
            .sum()
    }

    pub(crate) fn awaits_results(&self) -> bool {
        !self.progress.answers.iter().all(|answer| matches!(answer, Answer::Known(_)))
    }

    /// What [`Member::reply`] will return, once its own operations have run.
    pub(crate) fn early_reply(&mut self, rounds: &mut Rounds) -> Vec<u8> {
        if let Some(refusal) = &self.progress.refusal {
            return refusal.clone();
        }
        let mut bytes = Vec::new();
        if self.scope == Scope::Multi {
            Reply::new(&mut bytes, self.version).array(self.progress.answers.len());
        }
        for (statement, answer) in self.statements.iter().zip(&mut self.progress.answers) {
            let part =
                std::mem::replace(answer, Answer::Known(Vec::new())).resolve(rounds, statement.version);
            // One byte more shows that it is too long to be kept.
            bytes.extend_from_slice(
                &part[..part.len().min((REPLY_BYTES_MAX + 1).saturating_sub(bytes.len()))],
            );
            *answer = Answer::Known(part);
        }
        bytes
    }

    /// Its reply, once all operations have run. `count` is called with each MULTI command, its time
    /// and its reply.
    pub(crate) fn reply(
        &mut self,
        rounds: &mut Rounds,
        mut count: impl FnMut(&Statement, Spent, &[u8]),
    ) -> Vec<u8> {
        let Progress { mut answers, refusal, first_timer, .. } = std::mem::take(&mut self.progress);
        if let Some(refusal) = refusal {
            return refusal;
        }
        if self.scope != Scope::Multi {
            return answers.pop().map(|answer| answer.resolve(rounds, self.version)).unwrap_or_default();
        }
        // Most replies are a status or a number.
        let mut bytes = Vec::with_capacity(16 * (answers.len() + 1));
        let mut reply = Reply::new(&mut bytes, self.version);
        reply.array(answers.len());
        for ((statement, answer), timer) in self.statements.iter().zip(answers).zip(first_timer..) {
            let part = answer.resolve(rounds, statement.version);
            count(statement, rounds.timers.take(timer), &part);
            reply.raw(&part);
        }
        bytes
    }
}

/// The watched keys and the commands of a request of this scope; `None` if it is malformed.
fn statements_of(
    command: &'static Command,
    args: Args<'_>,
    meta: &Meta<'_>,
) -> Option<(Vec<Watched>, Vec<Statement>)> {
    let Meta { scope, db, version, touch, scripts, .. } = *meta;
    let statement = |command, db, argv: &[&[u8]], caller| Statement {
        command,
        db,
        argv: Argv::copy_of(argv),
        caller,
        script: argv
            .get(1)
            .and_then(|digest| scripting::Script::find(scripts, digest))
            .cloned()
            .map(Box::new),
        libraries: None,
        version,
        touch,
        refusal: None,
        follows_pause: false,
    };
    if scope != Scope::Multi {
        return Some((Vec::new(), vec![statement(command, db, args.as_slice(), meta.caller.cloned())]));
    }
    let multi = decode_transaction(args)?;
    let watches =
        multi.watches.iter().map(|(db, key, token)| Watched { db: *db, key: key.to_vec(), token: *token });
    let mut statements = Vec::with_capacity(multi.commands.len());
    for it in &multi.commands {
        statements.push(statement(*it.command.as_ref().ok()?, it.db, it.argv, it.caller.clone()));
    }
    Some((watches.collect(), statements))
}
