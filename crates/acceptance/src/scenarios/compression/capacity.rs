//! How many keys a full cache holds, beside Valkey.

use super::corpus::{Corpus, connect, settle};
use harness::Result;
use harness::cluster::peak_resident_bytes;
use harness::context::Context;
use harness::generator::words;
use harness::report::Report;
use harness::resp_client::RespClient;
use harness::servers::{DEFAULT_THREADS, LOAD_PROCESSOR, Running, SERVER_PROCESSOR, Target};
use std::time::{Duration, Instant};

const LIMIT_BYTES: u64 = 200 << 20;
const EACH_MIN: f64 = 2.0;
const MEAN_MIN: f64 = 3.0;
const MIXED_MIN: f64 = 2.5;
const AFTER_DRIFT_PERCENT_MIN: f64 = 85.0;
const RESIDENT_PERCENT_MAX: f64 = 125.0;
/// Two runs without compression differ by about as much.
const RANDOM_PERCENT_MIN: f64 = 99.8;
const SETTLING_MAX: Duration = Duration::from_secs(30);

struct Cache {
    server: Running,
    client: RespClient,
    written: u64,
    is_peer: bool,
}

impl Cache {
    fn start(target: &Target, flags: &[&str]) -> Result<Cache> {
        let limit = LIMIT_BYTES.to_string();
        let flags = words(&[&["--maxmemory", &limit, "--maxmemory-policy", "allkeys-lru"], flags].concat());
        let server = Running::start_with(
            target,
            &format!("{SERVER_PROCESSOR},{LOAD_PROCESSOR}"),
            DEFAULT_THREADS,
            &flags,
        )?;
        Ok(Cache { client: connect(server.address)?, server, written: 0, is_peer: !target.is_hypercache() })
    }

    /// Writes without a pause until all older keys, and then a new one, are evicted. Returns how many it holds.
    fn fill(&mut self, corpus: &Corpus) -> Result<f64> {
        let (older, step) = (self.written, corpus.count_for(LIMIT_BYTES / 50));
        while self.client.figure("stats", "evicted_keys")? <= older {
            match corpus.write(&mut self.client, self.written..self.written + step) {
                // Redis 8.8 refuses a few writes as it begins to evict.
                Err(error) if self.is_peer && error.to_string().starts_with("OOM") => {
                    self.client = connect(self.server.address)?;
                }
                outcome => outcome?,
            }
            self.written += step;
        }
        Ok(self.client.count(&["DBSIZE"])? as f64)
    }

    /// Waits until it has evicted for its overhead, which it takes at least a second to tell from what is in transit.
    fn await_limit(&mut self) -> Result<()> {
        let started = Instant::now();
        while let used = self.client.figure("memory", "used_memory")?
            && used > LIMIT_BYTES + LIMIT_BYTES / 1_000
        {
            if started.elapsed() > SETTLING_MAX {
                return Err(format!("{used} bytes are still in use after {SETTLING_MAX:?}").into());
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    fn ratio(&mut self) -> Result<f64> {
        settle(&mut self.client)?;
        Ok(self.client.figure("memory", "used_memory_dataset_plain")? as f64
            / self.client.figure("memory", "used_memory_dataset")? as f64)
    }
}

pub(super) fn check(context: &Context, corpora: &[Corpus], report: &mut Report) -> Result<()> {
    let (ours, valkey) = (Target::hypercache(&context.binary)?, Target::valkey(&context.root)?);
    let redis = Target::redis_8(&context.root)?;
    let (mixed, mut product, mut ratios) = (Corpus::mixed(corpora), 1.0, Vec::new());
    for (index, corpus) in corpora.iter().chain([&mixed]).enumerate() {
        let (name, is_mixed) = (corpus.name, index == corpora.len());
        let mut cache = Cache::start(&ours, &["--compression", "auto"])?;
        let keys = [
            cache.fill(corpus)?,
            Cache::start(&valkey, &[])?.fill(corpus)?,
            Cache::start(&redis, &[])?.fill(corpus)?,
        ];
        // From here on it evicts quickly, and so uses the faster codec.
        let replaced = cache.fill(corpus)?;
        let (times, least) = (keys[0] / keys[1], if is_mixed { MIXED_MIN } else { EACH_MIN });
        report.at_least(&format!("{name}: keys, of Valkey's"), times, least, "x");
        report.at_least(&format!("{name}: the same once all are replaced"), replaced / keys[1], least, "x");
        let [own, of_valkey, of_redis, replaced] =
            [keys[0], keys[1], keys[2], replaced].map(|keys| keys * 1e3 / LIMIT_BYTES as f64);
        let repeats = corpus.gain_by_repeats()?;
        report.note(format!("{name}: million keys per GB: {own:.2}, once replaced {replaced:.2}, Valkey {of_valkey:.2}, Redis {of_redis:.2}; repeated values add {repeats:.1}% to the ratio"));
        product *= if is_mixed { 1.0 } else { times };
        ratios.push(cache.ratio()?);

        if !is_mixed && index > 0 && (!context.short || index == 1) {
            let next = &corpora[index - 1];
            cache.fill(next)?;
            let percent = 100.0 * cache.ratio()? / ratios[index - 1];
            report.at_least(
                &format!("then {}: of its own ratio", next.name),
                percent,
                AFTER_DRIFT_PERCENT_MIN,
                "%",
            );
        }
        let resident = 100.0 * peak_resident_bytes(cache.server.pid())? as f64 / LIMIT_BYTES as f64;
        report.at_most(&format!("{name}: resident"), resident, RESIDENT_PERCENT_MAX, "%");
    }
    report.at_least("geometric mean", f64::powf(product, 1.0 / corpora.len() as f64), MEAN_MIN, "x");

    let random = Corpus::random();
    let keys_with = |mode| -> Result<f64> {
        let mut cache = Cache::start(&ours, &["--compression", mode])?;
        cache.fill(&random)?;
        cache.await_limit()?;
        // It may have evicted for memory that is free again.
        random.write(&mut cache.client, cache.written..cache.written + random.count_for(LIMIT_BYTES / 50))?;
        cache.await_limit()?;
        Ok(cache.client.count(&["DBSIZE"])? as f64)
    };
    report.at_least(
        "random bytes: keys, of those with `no`",
        100.0 * keys_with("auto")? / keys_with("no")?,
        RANDOM_PERCENT_MIN,
        "%",
    );
    Ok(())
}
