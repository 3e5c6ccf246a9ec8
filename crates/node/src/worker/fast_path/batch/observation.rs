//! Hands a batch that has run to the [observation](crate::observation::worker).

use crate::observation::worker as observe;
use crate::observation::worker::Batch;
use crate::worker::connection::Connection;
use crate::worker::env::Env;
use crate::worker::fast_path::FastPath;
use crate::worker::parse::{Argv, ParsedBatch, Step};
use commands::{Args, Command};
use std::ops::Range;
use stdx::Mono;

/// The steps that have run; the other fields are those of [`Batch`].
pub(super) struct Ended {
    pub(super) steps: Range<usize>,
    pub(super) waiting: u64,
    pub(super) first_slot: u64,
    pub(super) started: Mono,
}

impl FastPath<'_> {
    /// Observes a batch whose replies have their slots, and updates its session.
    #[inline(always)]
    pub(super) fn end_batch(
        &mut self,
        connection: &mut Connection,
        batch: &ParsedBatch,
        input: &[u8],
        ended: Ended,
    ) {
        let Ended { steps, waiting, first_slot, started } = ended;
        let ran = batch.several(steps.clone());
        let (Some(first), Some(Step { command: Some(last), span, .. })) = (ran.first(), ran.last()) else {
            unreachable!("a batch has commands, and each has a row")
        };
        connection.session.last_command = last.name;
        connection.session.last_interaction = self.env.now;
        connection.session.asking = false;
        let sent = input.get(first.span.start..span.end).unwrap_or_default();
        let observed = Batch { input: sent, commands: ran.len(), waiting, first_slot, started };
        self.queues.observer.ran_batch(self.env, connection.observed(), &observed, |at| {
            command_of(batch, input, steps.start + at)
        });
    }
}

/// Offers the last step of a batch, whose known replies are `replies`, to the logs of large commands.
#[cold]
pub(super) fn large_step(
    env: &Env,
    connection: &mut Connection,
    batch: &ParsedBatch,
    input: &[u8],
    last: usize,
    mut replies: &[u8],
) {
    while replies.len() >= env.limits.large_reply_bytes
        && let Ok(Some(earlier)) = protocol::frame_len(replies)
        && earlier < replies.len()
    {
        replies = &replies[earlier..];
    }
    observe_sizes(env, connection, batch, input, last, replies.len());
}

/// The same for a step whose reply has this size.
pub(super) fn observe_sizes(
    env: &Env,
    connection: &mut Connection,
    batch: &ParsedBatch,
    input: &[u8],
    step: usize,
    reply_bytes: usize,
) {
    let (command, argv) = command_of(batch, input, step);
    let request_bytes = batch.step(step).map_or(0, |step| step.span.len());
    observe::sizes(env, &connection.observed(), command, Args::new(&argv), request_bytes, Some(reply_bytes));
}

#[inline(never)]
fn command_of<'a>(batch: &'a ParsedBatch, input: &'a [u8], step: usize) -> (&'static Command, Argv<'a>) {
    let mut argv = Argv::new();
    batch.argv(step, input, &mut argv);
    (batch.step(step).and_then(|step| step.command).expect("it has run"), argv)
}
