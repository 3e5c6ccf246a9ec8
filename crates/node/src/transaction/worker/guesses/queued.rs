//! Guessed calls that take several rounds, such as RENAME, and all calls behind them. They are queued until the
//! script stops, and then planned like the commands of a MULTI.

use commands::{Args, Properties};

use super::{Call, Guesses};
use crate::transaction::plan::{Answer, Next, Plan};
use crate::transaction::round::Rounds;
use crate::transaction::worker::execution::{Context, planner, resume_timed};
use crate::transaction::worker::read_ahead::NamedKeys;
use crate::worker::env::Env;

/// A call whose last operations have not been added to a round.
pub(super) struct Queued {
    context: Context,
    plan: Option<Plan>,
}

impl Guesses {
    pub(in super::super) fn has_queued(&self) -> bool {
        !self.queued.is_empty()
    }

    /// Queues a call, and guesses its reply.
    pub(in super::super) fn queue(&mut self, call: Call, context: Context, rounds: &mut Rounds) -> Vec<u8> {
        self.queued.push_back(Queued { context, plan: None });
        self.open_guess(call, None, rounds.timers.open(1))
    }

    /// Plans queued calls until one waits for results. A round must follow if any are left.
    pub(in super::super) fn plan_queued(&mut self, env: &Env, rounds: &mut Rounds) {
        while let Some(Queued { context, plan }) = self.queued.pop_front() {
            let at = self.open.len() - self.queued.len() - 1;
            let open = &mut self.open[at];
            let call = &self.log[open.at].call;
            let may_lead =
                call.command.has(Properties::MOVES_LIST_ELEMENT) && rounds.next_elements.is_empty();
            let later = self.log[open.at + 1..].iter().map(|it| &it.call);
            let repeats =
                later.take_while(|it| may_lead && it.db == call.db && it.called == call.called).count();

            rounds.timers.current = open.timer;
            let argv = call.called.argv.slices();
            let mut planner =
                planner(env, rounds, call.command, Args::new(&argv), Context { repeats, ..context });
            let next = match plan {
                Some(plan) => resume_timed(env, &mut planner, plan),
                None => planner.begin(),
            };
            drop(argv);
            match next {
                Next::Done(answer) => {
                    if !matches!(answer, Answer::Known(_)) {
                        self.awaited_round = rounds.sent + 1;
                    }
                    open.answer = Some(answer);
                }
                Next::Wait(plan) => {
                    self.queued.push_front(Queued { context, plan: Some(plan) });
                    return self.read_ahead(env, rounds);
                }
            }
        }
    }

    fn read_ahead(&mut self, env: &Env, rounds: &mut Rounds) {
        let Some(mut named) = NamedKeys::new(env, rounds) else { return };
        let first = self.open.len() - self.queued.len();
        for (queued, open) in self.queued.iter_mut().zip(&self.open[first..]) {
            let call = &self.log[open.at].call;
            let argv = call.called.argv.slices();
            let args = Args::new(&argv);
            let Some(may_read) = named.add(env, call.command, args) else { return };
            if may_read && queued.plan.is_none() {
                rounds.timers.current = open.timer;
                queued.plan = planner(env, rounds, call.command, args, queued.context).begin_reads();
            }
        }
    }
}
