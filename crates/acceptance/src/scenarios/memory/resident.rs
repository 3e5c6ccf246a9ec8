//! `maxmemory` bounds resident memory while the sizes of values shift and one key in fifty stays in use.
//!
//! Those keys are spread evenly over the memory of their time, so without compaction none of it is returned.

use super::cache::{Cache, MEGABYTE, connect};
use harness::Result;
use harness::context::Context;
use harness::report::Report;
use harness::resp_client::{Reply, RespClient, encode};

const LIMIT_MB: usize = 200;
const RESIDENT_PERCENT_MAX: f64 = 125.0;
/// The bound must not be kept by evicting more.
const USED_PERCENT_MIN: f64 = 95.0;
/// Nor by losing the keys in use.
const KEPT_PERCENT_MIN: f64 = 100.0;
const KEPT_SHARE: usize = 50;
/// Each size is written in so many rounds, of a tenth of the capacity each. Kept keys are used after each.
const ROUNDS: usize = 12;
const PIPELINE_BYTES: usize = MEGABYTE;
/// Values are cut from a text of this size.
const TEXT_BYTES: usize = 8 * MEGABYTE;
/// Elements of a collection.
const ELEMENTS: usize = 8;
/// About what a key takes beside its value.
const KEY_BYTES: usize = 40;

#[derive(Clone, Copy)]
enum Kind {
    String,
    Expiring,
    Hash,
    List,
    SortedSet,
    Stream,
}

/// What is written for a while: values of a kind, and the bytes of each.
type Phase = (Kind, usize);

pub(crate) fn run(context: &Context) -> Result<Report> {
    let of = |kind, sizes: &[usize]| -> Vec<Phase> { sizes.iter().map(|bytes| (kind, *bytes)).collect() };
    let growing = of(Kind::String, &[1_500, 3_000, 6_000, 12_000]);
    let kinds = [Kind::Hash, Kind::List, Kind::SortedSet, Kind::Stream, Kind::String];
    let mut cases = vec![
        ("growing strings", 1, growing.clone()),
        ("one type after another", 1, kinds.map(|kind| (kind, 20_000)).to_vec()),
    ];
    if !context.short {
        let shrinking: Vec<Phase> = growing.iter().rev().copied().collect();
        cases.extend([
            ("shrinking strings", 1, shrinking.clone()),
            ("small, then large, with a TTL", 1, of(Kind::Expiring, &[100, 20_000])),
            ("strings above 64 KB", 1, of(Kind::String, &[1_500, 70_000, 300_000, 600_000, 100_000])),
            ("growing hashes", 1, of(Kind::Hash, &[3_000, 12_000, 100_000])),
            ("growing lists", 1, of(Kind::List, &[6_000, 12_000, 48_000, 200_000])),
            ("three nodes, growing strings", 3, growing),
            ("three nodes, shrinking strings", 3, shrinking),
        ]);
    }
    let mut report = Report::default();
    for (name, nodes, phases) in cases {
        let cache = Cache::start(context, nodes, LIMIT_MB as u64)?;
        let mut client = connect(&cache.cluster.nodes[0].address)?;
        let capacity = LIMIT_MB * MEGABYTE * nodes / nodes.min(2);
        let mut kept = Vec::new();
        let peaks = cache.watch(|| shift(&mut client, &phases, capacity, &mut kept))?;
        report.at_most(
            &format!("{name}: resident"),
            cache.percent(peaks.released_resident),
            RESIDENT_PERCENT_MAX,
            "%",
        );
        let used = cache.percent(client.figure("memory", "used_memory")?);
        report.at_least(&format!("{name}: used_memory at the end"), used, USED_PERCENT_MIN, "%");
        let left = touch(&mut client, &kept)? as f64 * 100.0 / kept.len() as f64;
        report.at_least(&format!("{name}: keys in use that were kept"), left, KEPT_PERCENT_MIN, "%");
    }
    Ok(report)
}

fn shift(client: &mut RespClient, phases: &[Phase], capacity: usize, kept: &mut Vec<String>) -> Result<()> {
    let mut written = 0usize;
    // Compression takes a third off random letters, and no dictionary holds much of them.
    let mut random = stdx::Random::seeded(1);
    let text: String = (0..TEXT_BYTES).map(|_| char::from(b'a' + random.below(26) as u8)).collect();
    for &(kind, bytes) in phases {
        for _ in 0..ROUNDS {
            let (mut requests, mut count) = (Vec::new(), 0);
            for left in (0..capacity / 10 / (bytes + KEY_BYTES)).rev() {
                let key = format!("key:{written:012}");
                let value = &text[random.below((TEXT_BYTES - bytes) as u64) as usize..][..bytes];
                encode_write(kind, &key, value, &mut requests);
                kept.extend(written.is_multiple_of(KEPT_SHARE).then_some(key));
                (written, count) = (written + 1, count + 1);
                if left == 0 || requests.len() >= PIPELINE_BYTES {
                    client.send(&requests)?;
                    requests.clear();
                    receive(client, std::mem::take(&mut count))?;
                }
            }
            touch(client, kept)?;
        }
    }
    Ok(())
}

fn receive(client: &mut RespClient, count: usize) -> Result<()> {
    (0..count).try_for_each(|_| match client.receive()? {
        Reply::Error(text) => Err(format!("a write was refused: {text}").into()),
        _ => Ok(()),
    })
}

/// Uses the keys; how many of them exist.
fn touch(client: &mut RespClient, keys: &[String]) -> Result<u64> {
    keys.chunks(500).map(|keys| client.count(&[&["TOUCH".to_owned()], keys].concat())).sum()
}

fn encode_write(kind: Kind, key: &str, value: &str, out: &mut Vec<u8>) {
    const NUMBERS: [&str; ELEMENTS] = ["0", "1", "2", "3", "4", "5", "6", "7"];
    let mut words = match kind {
        Kind::String => return encode(&["SET", key, value], out),
        Kind::Expiring => return encode(&["SET", key, value, "EX", "3600"], out),
        Kind::Hash => vec!["HSET", key],
        Kind::List => vec!["RPUSH", key],
        Kind::SortedSet => vec!["ZADD", key],
        Kind::Stream => vec!["XADD", key, "*"],
    };
    // The elements differ by their lengths.
    words.extend((0..ELEMENTS).flat_map(|nth| [NUMBERS[nth], &value[..value.len() / ELEMENTS + nth]]));
    encode(&words, out);
}
