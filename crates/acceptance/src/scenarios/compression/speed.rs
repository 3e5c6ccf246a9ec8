//! What compression costs: reads beside Valkey on plain data, writes of random bytes, and stalls.

use super::corpus::{Corpus, MISSING, connect, settle};
use harness::Result;
use harness::context::Context;
use harness::generator::{Generator, words};
use harness::report::Report;
use harness::servers::{Running, SERVER_PROCESSOR, Target, cpu_of};
use std::time::Instant;

/// About what fills 200 MB once it is compressed.
const DATA_BYTES: u64 = 700 << 20;
const CACHE: [&str; 4] = ["--maxmemory", "200mb", "--maxmemory-policy", "allkeys-lru"];
/// The servers take turns, and the median counts.
const TURNS: usize = 5;

pub(crate) fn run(context: &Context) -> Result<Report> {
    let Some(corpora) = Corpus::all(context)? else { return Ok(Report::skipped(MISSING)) };
    let (ours, corpus) = (Target::hypercache(&context.binary)?, Corpus::mixed(&corpora));
    let start =
        |target: &Target, flags: &[&str]| Running::start_with(target, SERVER_PROCESSOR, 1, &words(flags));
    let compressing = [&CACHE[..], &["--compression", "auto"]].concat();
    let mut report = Report::default();

    let servers = [start(&ours, &compressing)?, start(&Target::valkey(&context.root)?, &[])?];
    let keys = corpus.count_for(DATA_BYTES);
    let [own, theirs] = medians(&servers, 1, |server| cpu_us_of_writes(server, &corpus, 0..keys))?;
    report.note(format!("CPU per write: {own:.2} us, Valkey {theirs:.2} us"));
    settle(&mut connect(servers[0].address)?)?;
    for (distribution, least) in [("uniform", 0.7), ("zipf", 1.5)] {
        let load = words(&[
            "--command",
            "get",
            "--pipeline",
            "16",
            "--distribution",
            distribution,
            "--keys",
            &keys.to_string(),
            "--requests",
            "1500000",
            "--warmup",
            "0",
        ]);
        let [own, theirs] = medians(&servers, TURNS, |server| {
            let sample = Generator::new(&context.binary, server).sample(&[server.pid()], &load)?;
            if sample.found.misses == 0 { Ok(sample.cpu_us) } else { Err("keys are missing".into()) }
        })?;
        report.note(format!("CPU per {distribution} read: {own:.2} us, Valkey {theirs:.2} us"));
        report.at_least(
            &format!("{distribution} reads per CPU second, of Valkey's"),
            theirs / own,
            least,
            "x",
        );
    }

    let servers = [start(&ours, &compressing)?, start(&ours, &CACHE)?];
    let random = Corpus::random();
    let [with, without] =
        medians(&servers, 3 * TURNS, |server| cpu_us_of_writes(server, &random, 0..400_000))?;
    report.at_most("more CPU for writes of random bytes", 100.0 * (with / without - 1.0), 3.0, "%");
    time_pings_during_a_pass(&start(&ours, &[])?, &corpus, &mut report)?;
    Ok(report)
}

fn medians(
    servers: &[Running; 2],
    turns: usize,
    measure: impl Fn(&Running) -> Result<f64>,
) -> Result<[f64; 2]> {
    let mut all = [Vec::new(), Vec::new()];
    for turn in 0..2 * turns {
        all[turn % 2].push(measure(&servers[turn % 2])?);
    }
    Ok(all.map(|mut figures| *figures.select_nth_unstable_by(turns / 2, f64::total_cmp).1))
}

fn cpu_us_of_writes(server: &Running, corpus: &Corpus, numbers: std::ops::Range<u64>) -> Result<f64> {
    let before = cpu_of(server.pid())?;
    corpus.write(&mut connect(server.address)?, numbers.clone())?;
    Ok((cpu_of(server.pid())? - before).as_secs_f64() * 1e6 / numbers.count() as f64)
}

fn time_pings_during_a_pass(server: &Running, corpus: &Corpus, report: &mut Report) -> Result<()> {
    let mut client = connect(server.address)?;
    corpus.write(&mut client, 0..corpus.count_for(DATA_BYTES / 4))?;
    client.command(&["CONFIG", "SET", "compression", "always"])?;
    let mut times = Vec::new();
    while times.len() % 5_000 != 4_999 || client.figure("memory", "compression_running")? == 1 {
        let began = Instant::now();
        client.command(&["PING"])?;
        times.push(began.elapsed().as_secs_f64() * 1e3);
    }
    times.sort_by(f64::total_cmp);
    report.at_most("p99.9 of PING during a pass", times[times.len() * 999 / 1_000], 1.0, "ms");
    report.note(format!("the longest of {} took {:.1} ms", times.len(), times[times.len() - 1]));
    Ok(())
}
