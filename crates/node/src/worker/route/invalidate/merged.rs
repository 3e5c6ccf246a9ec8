//! Consecutive TAG.INVALIDATEs of a pipeline run as one with all their tags. That takes effect at one moment, so
//! none overtakes another.

use commands::{Args, Command, Run};

use crate::base::{Delivery, Owner};
use crate::worker::Worker;
use crate::worker::fan_out::then::Then;
use crate::worker::queues::CollectedInvalidations;
use crate::worker::request::{Invocation, Outcome, meta_of};
use crate::worker::route::submit;

/// Whether it is valid and has nothing but tags, none of which could be taken for its option.
pub(crate) fn can_merge(command: &Command, args: Args<'_>) -> bool {
    matches!(command.run, Run::Partitions { validate, .. } if validate(args).is_ok())
        && args.len() <= CollectedInvalidations::TAGS_MAX
        && !(1..args.len()).any(|at| args.is(at, "stale"))
}

/// Keeps an admitted command for [`start`].
pub(crate) fn collect(worker: &mut Worker, call: &Invocation<'_>) -> Outcome {
    let collected = &mut worker.queues.invalidations;
    match &mut collected.request {
        Some(_) if stdx::planted("drop-the-tags-of-a-merged-invalidation") => {}
        Some(request) => call.args.tail(1).iter().for_each(|tag| request.argv.push(tag)),
        None => collected.request = Some(call.meta.request(call.args)),
    }
    collected.clients.push(call.reply_to);
    Outcome::Deferred
}

/// Runs those of the connection that is being served.
#[cold]
pub(crate) fn start(worker: &mut Worker) {
    let CollectedInvalidations { request, clients } = std::mem::take(&mut worker.queues.invalidations);
    let Some(request) = request else { return };
    let operation = worker.fan_outs.begin(clients[0], request.version, Then::ReplyToAll(clients), 1);
    let reply_to = worker.env.reply_to(Owner::FanOut(operation), 0);
    let argv: Vec<&[u8]> = request.argv.iter().collect();
    let args = Args::new(&argv);
    let command = commands::find(args).expect("it has been admitted");
    let meta = meta_of(&request, worker.env.deadline());
    let mut out = Vec::new();
    if submit(worker, &Invocation { command, args, meta: &meta, reply_to }, &mut out) == Outcome::Ready {
        worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(out)));
    }
}
