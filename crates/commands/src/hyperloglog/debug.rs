//! PFDEBUG and PFSELFTEST: a look at what a sketch is made of.

use super::sketch::{Encoding, Sketch, body, encoding_of};
use super::sparse::Runs;
use super::write::{Former, store};
use super::{ROW, dense, selftest, sketch_of};
use crate::error::{CommandError, Outcome, answer};
use crate::session::SessionCtx;
use crate::table::{EventRule, KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, Run, WriteCtx};
use protocol::Reply;

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "pfdebug",
        arity: 3,
        flags: Flags::WRITE.with(Flags::DENYOOM).with(Flags::ADMIN),
        keys: Keys(&[KeySpec::at(2, KeyFlags::RW.with(KeyFlags::ACCESS))]),
        complexity: "N/A",
        summary: "Internal commands for debugging HyperLogLog values.",
        event: EventRule::SILENT,
        run: Run::Write(|ctx, args, reply| answer(debug(ctx, args, reply), reply)),
        ..ROW
    },
    Command {
        name: "pfselftest",
        arity: 1,
        flags: Flags::ADMIN,
        complexity: "N/A",
        summary: "An internal command for testing HyperLogLog values.",
        run: Run::Session(pfselftest),
        ..ROW
    },
];

const NO_SUCH_KEY: CommandError = CommandError::Other("The specified key does not exist");
const NOT_SPARSE: CommandError = CommandError::Other("HLL encoding is not sparse");
/// Arbitrary but fixed, so that a failure can be reproduced.
const SELFTEST_SEED: u64 = 1;

fn debug(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    let key = args.at(2);
    let former = {
        let entry = ctx.get(key).ok_or(NO_SUCH_KEY)?;
        let bytes = &sketch_of(&entry)?;
        Former { sketch: Sketch::of(bytes), expire_at: entry.expire_at() }
    };
    let encoding = encoding_of(former.sketch.as_bytes())?;
    if args.is(1, "getreg") {
        let sketch = make_dense(ctx, key, &former)?;
        let mut registers = Vec::new();
        dense::for_each(body(sketch.as_bytes()), |value| registers.push(value));
        reply.array(registers.len());
        registers.iter().for_each(|value| reply.integer(i64::from(*value)));
    } else if args.is(1, "decode") {
        if encoding == Encoding::Dense {
            return Err(NOT_SPARSE);
        }
        reply.bulk(decode(body(former.sketch.as_bytes()))?.as_bytes());
    } else if args.is(1, "encoding") {
        reply.simple(if encoding == Encoding::Dense { "dense" } else { "sparse" });
    } else if args.is(1, "todense") {
        make_dense(ctx, key, &former)?;
        reply.integer(i64::from(encoding == Encoding::Sparse));
    } else {
        let name = String::from_utf8_lossy(args.at(1));
        return Err(CommandError::Echo(format!("Unknown PFDEBUG subcommand '{name}'")));
    }
    Ok(())
}

/// Converts the key to the dense encoding and returns the sketch.
fn make_dense(ctx: &mut WriteCtx<'_>, key: &[u8], former: &Former) -> Outcome<Sketch> {
    let mut sketch = former.sketch.clone();
    if !sketch.is_dense() {
        sketch.make_dense()?;
        store(ctx, key, Some(former), &sketch);
    }
    Ok(sketch)
}

/// The runs as text, each with its length: `z` and `Z` for one- and two-byte zero runs, `v` for a value.
fn decode(runs: &[u8]) -> Outcome<String> {
    let mut words = Vec::new();
    for run in Runs::of(runs) {
        let run = run?;
        words.push(match (run.value, run.bytes) {
            (0, 1) => format!("z:{}", run.len),
            (0, _) => format!("Z:{}", run.len),
            (value, _) => format!("v:{value},{}", run.len),
        });
    }
    Ok(words.join(" "))
}

fn pfselftest(_ctx: &mut SessionCtx<'_>, _args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = selftest::run(SELFTEST_SEED).map(|()| reply.ok());
    answer(outcome.map_err(CommandError::Echo), reply);
}
