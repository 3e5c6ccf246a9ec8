//! A bench: how a first sync grows with the data, and a standby's lag at half of the source's saturation.

use super::{connect, entrance, follow, run};
use harness::Result;
use harness::cluster::{Cluster, Options, peak_resident_bytes};
use harness::context::Context;
use harness::delay::DelayProxy;
use harness::generator::{Generator, words};
use harness::histogram::Histogram;
use harness::report::Report;
use std::time::{Duration, Instant, SystemTime};

const KEYS: u64 = 300_000;
const VALUE_BYTES: u64 = 100;
const ROUND_TRIP: Duration = Duration::from_millis(80);
const MB: f64 = 1_048_576.0;

pub(crate) fn run_all(context: &Context) -> Result<Report> {
    let (mut report, processors) = (Report::default(), super::all_processors()?);
    let cluster = || Cluster::formed(&context.binary, &Options::nodes(3));
    let generator = |it: &Cluster| Generator {
        binary: &context.binary,
        processors: &processors,
        address: entrance(it),
        protocol: "resp",
    };
    let mut syncs = Vec::new();
    for keys in [KEYS, 10 * KEYS] {
        let (source, standby) = (cluster()?, cluster()?);
        generator(&source).fill(keys, VALUE_BYTES, None)?;
        let node = &source.nodes[0];
        // This resets the peak.
        std::fs::write(format!("/proc/{}/clear_refs", node.pid()?), "5")?;
        let (before, began) = (node.resident_bytes()?, Instant::now());
        follow(entrance(&standby), entrance(&source))?;
        let (took, grown) = (
            began.elapsed().as_secs_f64(),
            peak_resident_bytes(node.pid()?)?.saturating_sub(before) as f64 / MB,
        );
        let excess = |it: &harness::cluster::Node| Ok(peak_resident_bytes(it.pid()?)?.saturating_sub(before));
        let excess =
            standby.nodes.iter().map(excess).collect::<Result<Vec<_>>>()?.into_iter().max().unwrap_or(0)
                as f64
                / MB;
        report.note(format!("{keys} keys in {took:.2} s; the source's node grew by {grown:.1} MB, and the standby's largest exceeded its size by {excess:.1} MB"));
        syncs.push(took);
    }
    report.at_most("a first sync of ten times the data takes", syncs[1] / syncs[0], 12.0, "x");

    let (source, standby) = (cluster()?, cluster()?);
    let proxy = DelayProxy::start(entrance(&source), ROUND_TRIP)?;
    follow(entrance(&standby), proxy.address)?;
    // Beside the standby, which has the same processors.
    let rate = generator(&source).run(&words(&["--command", "set", "--duration", "3"]))?.rate / 2.0;
    run(entrance(&source), "SET time 0")?;
    super::expect(entrance(&standby), "MGET time", "[0]")?;
    let (mut writer, mut reader, mut lags) =
        (connect(entrance(&source))?, connect(entrance(&standby))?, Histogram::default());
    let load = generator(&source);
    std::thread::scope(|scope| -> Result<()> {
        let load = scope.spawn(|| load.run(&words(&["--command", "set", "--rate", &format!("{rate:.0}")])));
        while !load.is_finished() {
            writer.command(&["SET", "time", &SystemTime::UNIX_EPOCH.elapsed()?.as_millis().to_string()])?;
            if let written @ 1.. = super::text(&reader.command(&["GET", "time"])?).parse()? {
                lags.record(SystemTime::UNIX_EPOCH.elapsed()?.saturating_sub(Duration::from_millis(written)));
            }
            std::thread::sleep(Duration::from_millis(2));
        }
        load.join().map_err(|_| "the load has panicked")?.map(drop)
    })?;
    report.note(format!("at {rate:.0} writes a second, the lag is {:.0?} at p50", lags.quantile(0.5)));
    report.at_most(
        "lag at p99",
        lags.quantile(0.99).as_secs_f64() * 1e3,
        ROUND_TRIP.as_secs_f64() * 1e3 + 200.0,
        "ms",
    );
    Ok(report)
}
