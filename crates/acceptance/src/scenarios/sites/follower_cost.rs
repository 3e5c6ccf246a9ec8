//! A bench: the CPU time that a follower adds to a pipelined SET at its source, beside Valkey with a replica.

use super::{expect, follow, run};
use harness::Result;
use harness::context::Context;
use harness::generator::{Generator, words};
use harness::histogram::median;
use harness::report::Report;
use harness::servers::{Running, Target, cpu_of};

/// Few enough for the changes to fit the backlog, however slow the follower is.
const REQUESTS: &str = "1000000";
/// So many that a batch seldom has two writes of one key, of which the source would send only one.
const KEYS: u64 = 1_000_000;
const VALUE_BYTES: u64 = 64;
/// The source has a processor of its own. The load and the follower share the other.
const SOURCE_PROCESSOR: &str = "0";
const OTHER_PROCESSOR: &str = "1";

pub(crate) fn run_all(context: &Context) -> Result<Report> {
    let Ok(valkey) = Target::valkey(&context.root) else {
        return Ok(Report::skipped("Valkey is not installed"));
    };
    let ours = Target::hypercache(&context.binary)?;
    let start = |source: &Target, follower: Option<&Target>| Source::start(context, source, follower);
    let sources = [
        start(&valkey, None)?,
        start(&valkey, Some(&valkey))?,
        start(&ours, None)?,
        start(&ours, Some(&ours))?,
        start(&ours, Some(&valkey))?,
    ];
    // All take turns, so that a slow stretch of the machine affects them all.
    let mut samples: [Vec<f64>; 5] = Default::default();
    for round in 0..context.rounds(7, 3) {
        for (source, samples) in sources.iter().zip(&mut samples) {
            samples.push(source.cpu_us(context, &format!("ended{round}"))?);
        }
    }
    let mut report = Report::default();
    let mut added_us = |what: &str, alone: &[f64], followed: &[f64]| {
        let added = median(&Vec::from_iter(followed.iter().zip(alone).map(|(with, without)| with - without)));
        let (alone, followed) = (median(alone), median(followed));
        report.note(format!("{what}: {alone:.3} us alone, {followed:.3} us followed, {added:.3} us added"));
        added
    };
    let theirs = added_us("Valkey with a replica", &samples[0], &samples[1]);
    let standby = added_us("HyperCache with a standby", &samples[2], &samples[3]);
    let replica = added_us("HyperCache with a Valkey replica", &samples[2], &samples[4]);
    // No ratios: on a noisy machine the limit may be negative, and any figure would then pass.
    report.at_most("a standby adds, beside what a replica adds to Valkey", standby, theirs, "us");
    report.at_most("a Valkey replica adds, beside the same", replica, theirs, "us");
    Ok(report)
}

/// A filled server, and its follower if it has one.
struct Source {
    server: Running,
    follower: Option<Running>,
}

impl Source {
    fn start(context: &Context, source: &Target, follower: Option<&Target>) -> Result<Source> {
        let server = Running::start(source, SOURCE_PROCESSOR, 1)?;
        load(context, &server).fill(KEYS, VALUE_BYTES, None)?;
        let follower = follower.map(|it| Running::start(it, OTHER_PROCESSOR, 1)).transpose()?;
        follower.iter().try_for_each(|follower| follow(follower.address, server.address))?;
        Ok(Source { server, follower })
    }

    /// The CPU time of a SET in one turn, which ends with a write of `marker`.
    fn cpu_us(&self, context: &Context, marker: &str) -> Result<f64> {
        let mut arguments =
            words(&["--command", "set", "--pipeline", "16", "--warmup", "0", "--requests", REQUESTS]);
        arguments.extend(words(&["--keys", &KEYS.to_string(), "--value-size", &VALUE_BYTES.to_string()]));
        let before = cpu_of(self.server.pid())?;
        let requests = load(context, &self.server).run(&arguments)?.operations_with_warmup;
        // The source's work ends only when the follower has all.
        run(self.server.address, &format!("SET round {marker}"))?;
        expect(self.follower.as_ref().unwrap_or(&self.server).address, "GET round", marker)?;
        Ok((cpu_of(self.server.pid())? - before).as_secs_f64() * 1e6 / requests as f64)
    }
}

fn load<'a>(context: &'a Context, server: &'a Running) -> Generator<'a> {
    Generator { processors: OTHER_PROCESSOR, ..Generator::new(&context.binary, server) }
}
