//! The values in `shared/values`, and writing and reading them as numbered keys.

use harness::Result;
use harness::context::Context;
use harness::resp_client::{Reply, RespClient, encode};
use harness::values::{self, NAMES};
use std::net::SocketAddr;
use std::ops::Range;
use std::time::{Duration, Instant};
use stdx::Random;

pub(super) use harness::values::MISSING;

pub(super) const TIMEOUT: Duration = Duration::from_secs(120);
const PIPELINE: u64 = 500;

/// Values that are repeated as often as needed.
pub(super) struct Corpus {
    pub(super) name: &'static str,
    values: Vec<Vec<u8>>,
}

impl Corpus {
    pub(super) fn all(context: &Context) -> Result<Option<Vec<Corpus>>> {
        let named = |all| NAMES.into_iter().zip(all).map(|(name, values)| Corpus { name, values }).collect();
        Ok(values::all(&context.root)?.map(named))
    }

    /// Their keys do not tell them apart.
    pub(super) fn mixed(all: &[Corpus]) -> Corpus {
        Corpus { name: "all five mixed", values: values::mixed(all.iter().map(|it| &it.values)) }
    }

    pub(super) fn random() -> Corpus {
        let mut values = vec![vec![0; 1_000]; 10_000];
        let mut random = Random::seeded(1);
        values.iter_mut().for_each(|value| random.fill(value));
        Corpus { name: "random bytes", values }
    }

    fn value(&self, number: u64) -> &[u8] {
        &self.values[number as usize % self.values.len()]
    }

    /// How many values have so many bytes.
    pub(super) fn count_for(&self, bytes: u64) -> u64 {
        bytes * self.values.len() as u64 / self.values.iter().map(Vec::len).sum::<usize>() as u64
    }

    /// How much smaller all values get with a dictionary than those that it was not trained on, in percent.
    pub(super) fn gain_by_repeats(&self) -> Result<f64> {
        const SAMPLE_BYTES: u64 = 640 << 10;
        const DICTIONARY_BYTES: usize = 64 << 10;
        let (seen, unseen) = self.values.split_at(self.count_for(SAMPLE_BYTES) as usize);
        let mut compressor =
            zstd::bulk::Compressor::with_dictionary(3, &zstd::dict::from_samples(seen, DICTIONARY_BYTES)?)?;
        let mut ratio = |values: &[Vec<u8>]| -> Result<f64> {
            let stored = values.iter().map(|it| Ok(compressor.compress(it)?.len())).sum::<Result<usize>>()?;
            Ok(values.iter().map(Vec::len).sum::<usize>() as f64 / stored as f64)
        };
        Ok(100.0 * (ratio(&self.values)? / ratio(unseen)? - 1.0))
    }

    /// As fast as the server takes them. Fails if it refuses one.
    pub(super) fn write(&self, client: &mut RespClient, numbers: Range<u64>) -> Result<()> {
        for batch in batches(numbers) {
            let mut requests = Vec::new();
            batch.clone().for_each(|number| {
                encode(&[b"SET", key(number).as_bytes(), self.value(number)], &mut requests);
            });
            client.pipeline(&requests, batch.count())?;
        }
        Ok(())
    }

    /// How many of these keys lack their value.
    pub(super) fn count_wrong(&self, client: &mut RespClient, numbers: Range<u64>) -> Result<u64> {
        let mut wrong = 0;
        for batch in batches(numbers) {
            let mut requests = Vec::new();
            batch.clone().for_each(|number| encode(&["GET", &key(number)], &mut requests));
            for (reply, number) in client.pipeline(&requests, batch.clone().count())?.iter().zip(batch) {
                wrong += u64::from(!matches!(reply, Reply::Bulk(value) if value == self.value(number)));
            }
        }
        Ok(wrong)
    }
}

/// As `hypercache bench` names them.
fn key(number: u64) -> String {
    format!("{number:016x}")
}

fn batches(numbers: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    numbers.clone().step_by(PIPELINE as usize).map(move |first| first..numbers.end.min(first + PIPELINE))
}

pub(super) fn connect(address: SocketAddr) -> Result<RespClient> {
    Ok(RespClient::connect(address, TIMEOUT)?)
}

/// Waits until the node has nothing left to train or to compress.
pub(super) fn settle(client: &mut RespClient) -> Result<()> {
    let began = Instant::now();
    while began.elapsed() < TIMEOUT {
        std::thread::sleep(Duration::from_millis(250));
        if client.optional_figure("memory", "compression_running")? != Some(1) {
            return Ok(());
        }
    }
    Err("compression does not come to rest".into())
}
