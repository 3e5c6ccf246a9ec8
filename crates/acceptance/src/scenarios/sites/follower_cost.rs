//! A bench: the CPU time that a follower adds to a pipelined SET at its source, beside Valkey with a replica.

use super::{expect, follow, run};
use harness::Result;
use harness::context::Context;
use harness::generator::{Generator, words};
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
    let (ours, mut report) = (Target::hypercache(&context.binary)?, Report::default());
    let mut added_us = |source: &Target, follower: &Target| -> Result<f64> {
        let [alone, followed] = measure(context, source, follower)?;
        let (source, follower) = (source.name, follower.name);
        report.note(format!("{source}: {alone:.3} us alone, and {followed:.3} us when {follower} follows"));
        Ok(followed - alone)
    };
    let (theirs, standby, replica) =
        (added_us(&valkey, &valkey)?, added_us(&ours, &ours)?, added_us(&ours, &valkey)?);
    report.at_most("a standby adds, of what a replica adds to Valkey", standby / theirs, 1.0, "x");
    report.at_most("a Valkey replica adds, of the same", replica / theirs, 1.0, "x");
    Ok(report)
}

/// The median CPU time of a SET at a source without a follower, and at one with. They take turns.
fn measure(context: &Context, source: &Target, follower: &Target) -> Result<[f64; 2]> {
    let start = || Running::start(source, SOURCE_PROCESSOR, 1);
    let (alone, followed, follower) = (start()?, start()?, Running::start(follower, OTHER_PROCESSOR, 1)?);
    let load = |server| Generator { processors: OTHER_PROCESSOR, ..Generator::new(&context.binary, server) };
    for server in [&alone, &followed] {
        load(server).fill(KEYS, VALUE_BYTES, None)?;
    }
    follow(follower.address, followed.address)?;
    let mut arguments =
        words(&["--command", "set", "--pipeline", "16", "--warmup", "0", "--requests", REQUESTS]);
    arguments.extend(words(&["--keys", &KEYS.to_string(), "--value-size", &VALUE_BYTES.to_string()]));
    let mut samples = [Vec::new(), Vec::new()];
    for round in 0..context.rounds(7, 3) {
        for ((server, last), samples) in
            [(&alone, &alone), (&followed, &follower)].into_iter().zip(&mut samples)
        {
            let before = cpu_of(server.pid())?;
            let requests = load(server).run(&arguments)?.operations_with_warmup;
            // The source's work ends only when the follower has all.
            run(server.address, &format!("SET round ended{round}"))?;
            expect(last.address, "GET round", &format!("ended{round}"))?;
            samples.push((cpu_of(server.pid())? - before).as_secs_f64() * 1e6 / requests as f64);
        }
    }
    Ok(samples.map(|mut it| {
        it.sort_by(f64::total_cmp);
        it[it.len() / 2]
    }))
}
