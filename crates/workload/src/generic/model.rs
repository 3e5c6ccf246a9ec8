//! The sequential store: the real command handlers on one plain partition, one command after the other.
//!
//! The differential test checks the handlers against Redis; here they only define what a command does in
//! isolation. A state is the partition's content as encoded effects, so the search can keep and compare many.

use crate::operation::{Form, Outcome, row, with_args};
use crate::request::code;
use crate::{CommandLine, Operation};
use commands::table::Group;
use commands::{Access, Args, ReadCtx, Run, WriteCtx};
use effect::RecordBuilder;
use protocol::{Reply, Value, Version};
use stdx::{PartitionId, Wall};
use store::Partition;

/// Time stands still: the workload sets no expiry.
const NOW: Wall = Wall(1_700_000_000_000);

/// All keys with their values; empty at first.
pub(crate) type State = Vec<u8>;

pub(crate) struct Model {
    store: Partition,
}

impl Model {
    pub(crate) fn restore(state: &State) -> Model {
        let mut store = Partition::new(0);
        for effect in effect::decode(state) {
            let effect = effect.expect("a state is encoded effects");
            let hash = effect.key().map_or(0, |key| store.hash(key));
            store.apply(&effect, hash, NOW);
        }
        Model { store }
    }

    pub(super) fn state(&self) -> State {
        let mut record = RecordBuilder::new();
        self.store.for_each(&mut |effect| record.push(&effect));
        record.take()
    }

    /// Executes the commands of an operation, and returns the replies of those that ran.
    pub(super) fn execute(&mut self, operation: &Operation) -> Vec<Value> {
        let mut replies = Vec::new();
        for line in &operation.commands {
            replies.push(self.call(line));
            if stops_at_error(operation) && replies.last().is_some_and(Value::is_error) {
                break;
            }
        }
        replies
    }

    pub(crate) fn call(&mut self, line: &CommandLine) -> Value {
        let mut out = Vec::new();
        with_args(line, |command, args| self.run(&command.run, args, &mut out));
        protocol::decode(&out).expect("a valid reply").expect("a whole reply").0
    }

    fn run(&mut self, run: &Run, args: Args<'_>, out: &mut Vec<u8>) {
        let record = &mut RecordBuilder::new();
        let touched = &mut Vec::new();
        let mut access = [Access { id: PartitionId(0), store: &mut self.store, record, touched, log: true }];
        let reply = &mut Reply::new(out, Version::Resp2);
        match run {
            Run::Read(read) => read(&mut ReadCtx::new(0, NOW, 1, &mut access), args, reply),
            Run::Write(write) => write(&mut WriteCtx::new(0, NOW, 1, &mut access), args, reply),
            Run::Fanout { local, .. } => self.run(local, args, out),
            // A blocking command takes effect when it finds data. If it timed out, it found none at some
            // moment.
            Run::Blocking(blocking) => {
                self.run(&blocking.attempt, args, out);
                if out.is_empty() {
                    (blocking.nothing)(&mut Reply::new(out, Version::Resp2), false);
                }
            }
            _ => panic!("{args:?} does not work on the data of its keys"),
        }
    }
}

fn stops_at_error(operation: &Operation) -> bool {
    matches!(operation.form, Form::Script(script) if script.stops_at_error)
}

/// Whether the client saw what the model replies, as far as it saw anything.
pub(super) fn explains(expected: &[Value], operation: &Operation) -> bool {
    let stopped_by = expected.last().filter(|last| stops_at_error(operation) && last.is_error());
    match (&operation.outcome, stopped_by) {
        (Outcome::Stopped(error), Some(expected)) => is_same(expected, &Value::Error(error.clone().into())),
        (Outcome::Stopped(_), None) | (Outcome::Committed, Some(_)) => false,
        _ => {
            operation.replies.iter().zip(expected).zip(&operation.commands).all(|((seen, expected), line)| {
                match (seen, expected) {
                    // The members of a set come in no particular order.
                    (Value::Array(seen), Value::Array(expected)) if row(line).group == Group::Set => {
                        seen.len() == expected.len() && expected.iter().all(|member| seen.contains(member))
                    }
                    _ => is_same(seen, expected),
                }
            })
        }
    }
}

/// Equality up to what a script changes in a reply: the kind of nil, and an error's text after its code.
fn is_same(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Null | Value::NullArray, Value::Null | Value::NullArray) => true,
        (Value::Error(one), Value::Error(other)) => {
            code(&String::from_utf8_lossy(one)) == code(&String::from_utf8_lossy(other))
        }
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| is_same(one, other))
        }
        _ => one == other,
    }
}
