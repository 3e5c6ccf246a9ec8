//! The reference load: real values with a TTL, several times as many as fit uncompressed, read by Zipf 0.9.

use super::Settings;
use harness::Result;
use harness::resp_client::{Reply, RespClient, encode};
use harness::values::{self, Values};
use stdx::Random;

/// The memory for one copy of the data.
pub(super) const MEGABYTES: u64 = 60;
pub(super) const GETS_PER_SET: u64 = 9;
const KEYS: u64 = 400_000;
const PIPELINE: usize = 100;
const SKEW: f64 = 0.9;
const TTL_SECONDS: &[u8] = b"86400";
/// A prime. It spreads the ranks over the keys, so that the order of the first writes tells nothing.
const STRIDE: u64 = 1_000_003;

/// Numbered keys and their values.
pub(super) struct Reference {
    values: Values,
    /// By rank: the sum of the weights up to it.
    weights: Vec<f64>,
}

impl Reference {
    /// With `scale` times as many keys.
    pub(super) fn new(settings: &Settings, scale: u64) -> Result<Reference> {
        let values = values::mixed(values::all(&settings.root)?.ok_or(values::MISSING)?.iter());
        let weights = (1..=settings.keys(KEYS * scale)).scan(0.0, |sum, rank| {
            *sum += (rank as f64).powf(-SKEW);
            Some(*sum)
        });
        Ok(Reference { values, weights: weights.collect() })
    }

    pub(super) fn keys(&self) -> u64 {
        self.weights.len() as u64
    }

    /// The number of a key that is read.
    pub(super) fn draw(&self, random: &mut Random) -> u64 {
        let point = random.next_u64() as f64 / u64::MAX as f64 * self.weights.last().unwrap_or(&0.0);
        self.weights.partition_point(|sum| *sum < point) as u64 * STRIDE % self.keys()
    }

    pub(super) fn encode_set(&self, number: u64, out: &mut Vec<u8>) {
        encode(&[b"SET", key(number).as_bytes(), self.value(number), b"EX", TTL_SECONDS], out);
    }

    pub(super) fn encode_get(number: u64, out: &mut Vec<u8>) {
        encode(&["GET", &key(number)], out);
    }

    /// Writes every key once.
    pub(super) fn fill(&self, client: &mut RespClient) -> Result<()> {
        self.set(client, &(0..self.keys()).collect::<Vec<_>>())
    }

    pub(super) fn set(&self, client: &mut RespClient, numbers: &[u64]) -> Result<()> {
        let mut requests = Vec::new();
        for batch in numbers.chunks(PIPELINE) {
            requests.clear();
            batch.iter().for_each(|number| self.encode_set(*number, &mut requests));
            client.pipeline(&requests, batch.len())?;
        }
        Ok(())
    }

    /// Returns the keys that were missing. Fails on a wrong value.
    pub(super) fn get(&self, client: &mut RespClient, numbers: &[u64]) -> Result<Vec<u64>> {
        let (mut requests, mut missed) = (Vec::new(), Vec::new());
        for batch in numbers.chunks(PIPELINE) {
            requests.clear();
            batch.iter().for_each(|number| Reference::encode_get(*number, &mut requests));
            for (reply, number) in client.pipeline(&requests, batch.len())?.into_iter().zip(batch) {
                match reply {
                    Reply::Nil => missed.push(*number),
                    Reply::Bulk(value) if value == self.value(*number) => {}
                    _ => return Err(format!("{} has a wrong value", key(*number)).into()),
                }
            }
        }
        Ok(missed)
    }

    fn value(&self, number: u64) -> &[u8] {
        &self.values[number as usize % self.values.len()]
    }
}

fn key(number: u64) -> String {
    format!("cache:{number:010}")
}
