//! What a save of 5 GB costs while writes continue: memory, and the slowest command.

use super::{Servers, Settings, order, persistence_figure};
use harness::Result;
use harness::generator::{Generator, words};
use harness::report::Report;
use harness::servers::{Running, SERVER_PROCESSOR, Target};
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// About 5 GB with this value size.
const KEYS: u64 = 4_700_000;
const VALUE_BYTES: u64 = 1_024;
/// Writes per second, and the number of connections.
const RATE: &str = "20000";
const CONNECTIONS: &str = "50";
const PERIOD: Duration = Duration::from_secs(10);
/// A save begins once the load has run for this share of a period, so that its start is in the result.
const DELAY_DIVISOR: u32 = 10;
const POLL: Duration = Duration::from_millis(20);
const WAIT_MAX: Duration = Duration::from_secs(600);
const MEMORY_LIMIT: f64 = 5.0;
const MIB: f64 = 1024.0 * 1024.0;

/// The results of one period of writes.
pub(crate) struct Phase {
    p999_ms: f64,
    pub(crate) max_ms: f64,
    peak_bytes: u64,
}

/// Writes before and during one save.
pub(crate) struct Save {
    pub(crate) quiet: Phase,
    pub(crate) during: Phase,
    /// Rounded up to whole periods.
    took: Duration,
    resident_before: u64,
    /// Bytes that the child of a server that forks has copied.
    copied: Option<u64>,
}

/// Writes at a fixed rate, in periods.
pub(crate) struct Writes<'a> {
    pub(crate) binary: &'a Path,
    pub(crate) keys: u64,
    pub(crate) period: Duration,
}

/// Saves under writes, on every server. The one that does nothing shows the machine's own stalls.
pub(super) fn run(settings: &Settings, servers: &Servers, report: &mut Report) -> Result<()> {
    let writes = Writes { binary: &settings.binary, keys: settings.keys(KEYS), period: PERIOD };
    for target in servers.all().chain([&Target::floor(false)?]) {
        let Save { quiet, during, took, resident_before, copied } = writes.around_save(target)?;
        let info = format!("save of {} of {:.0} MiB", target.name, resident_before as f64 / MIB);
        let extra = during.peak_bytes.saturating_sub(resident_before) as f64 / resident_before as f64 * 100.0;
        report.note(format!(
            "{info}: {took:.1?}, slowest write {:.2} ms (p99.9 {:.2}), without a save {:.2} ms (p99.9 {:.2})",
            during.max_ms, during.p999_ms, quiet.max_ms, quiet.p999_ms
        ));
        if target.is_hypercache() {
            report.at_most("save of 5 GB: memory above that before", extra, MEMORY_LIMIT, "%");
        }
        if let Some(copied) = copied.map(|bytes| bytes as f64 / MIB) {
            report.note(format!(
                "{info}: {extra:.1} % above that before, and {copied:.0} MiB copied by its child"
            ));
        }
    }
    Ok(())
}

impl Writes<'_> {
    /// Starts and fills a server, writes for one period, then writes until a save is over.
    pub(crate) fn around_save(&self, target: &Target) -> Result<Save> {
        let log = ["--appendonly", "yes", "--appendfsync", "everysec", "--auto-aof-rewrite-percentage", "0"];
        let has_data = !target.is_floor();
        let server =
            Running::start_with(target, SERVER_PROCESSOR, 1, &words(if has_data { &log } else { &[] }))?;
        if has_data {
            Generator::new(self.binary, &server).fill(self.keys, VALUE_BYTES, None)?;
            server.come_to_rest(target.name)?;
        }
        let quiet = self.phase(&server, false)?;
        let resident_before = server.resident()?;
        let began = Instant::now();
        let mut during = self.phase(&server, true)?;
        while has_data && persistence_figure(server.address, "rdb_bgsave_in_progress")? != 0 {
            let phase = self.phase(&server, false)?;
            during.p999_ms = during.p999_ms.max(phase.p999_ms);
            during.max_ms = during.max_ms.max(phase.max_ms);
            during.peak_bytes = during.peak_bytes.max(phase.peak_bytes);
            if began.elapsed() > WAIT_MAX {
                return Err(format!("{} does not end its save", target.name).into());
            }
        }
        let forks = has_data && !target.is_hypercache();
        let copied = forks.then(|| persistence_figure(server.address, "rdb_last_cow_size")).transpose()?;
        Ok(Save { quiet, during, took: began.elapsed(), resident_before, copied })
    }

    /// Writes for one period, and samples the server's memory meanwhile.
    fn phase(&self, server: &Running, starts_save: bool) -> Result<Phase> {
        let mut arguments = words(&["--command", "set", "--connections", CONNECTIONS, "--rate", RATE]);
        arguments.extend(words(&[
            "--keys",
            &self.keys.to_string(),
            "--value-size",
            &VALUE_BYTES.to_string(),
        ]));
        arguments.extend(words(&["--warmup", "0", "--duration", &self.period.as_secs_f64().to_string()]));
        std::thread::scope(|scope| {
            let load = scope.spawn(|| Generator::new(self.binary, server).run(&arguments));
            if starts_save {
                sleep(self.period / DELAY_DIVISOR);
                order(server.address, &["BGSAVE"])?;
            }
            let mut peak_bytes = 0;
            while !load.is_finished() {
                peak_bytes = peak_bytes.max(server.resident()?);
                sleep(POLL);
            }
            let latency = load.join().map_err(|_| "the thread of the load panicked")??.latency_us;
            Ok(Phase { p999_ms: latency.p999 / 1e3, max_ms: latency.max / 1e3, peak_bytes })
        })
    }
}
