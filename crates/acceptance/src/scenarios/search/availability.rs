//! A client searches all the time, while nodes die, restart and join.

use super::model::{call, exchange, text, words};
use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::context::Context;
use harness::report::Report;
use harness::resp_client::RespClient;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use stdx::Random;

const TIMEOUT: Duration = Duration::from_secs(300);
const DIMENSIONS: usize = 128;
const PIPELINE: u64 = 200;
/// It leaves the two processors of a small machine to the nodes.
const PAUSE: Duration = Duration::from_millis(5);

/// What the client has seen since it was last asked.
#[derive(Default)]
struct Seen {
    searches: u64,
    wrong: Vec<String>,
    longest: Duration,
}

pub(crate) fn run(context: &Context) -> Result<Report> {
    let len = if context.short { 20_000 } else { 100_000 };
    let mut cluster = Cluster::formed(&context.binary, &Options::nodes(3))?;
    let client = &mut RespClient::connect(cluster.nodes[0].address.resp, TIMEOUT)?;
    call(
        client,
        &format!(
            "FT.CREATE i SCHEMA t TEXT v VECTOR HNSW 6 TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC COSINE"
        ),
    )?;
    for first in (0..len).step_by(PIPELINE as usize) {
        let write = |key| [words(&format!("HSET {key} t all,w{key} v")), vec![vector(key)]].concat();
        exchange(client, &(first..first + PIPELINE).map(write).collect::<Vec<_>>())?;
    }

    // The client keeps to a node that stays. It moves between two searches.
    let (address, seen, has_ended) =
        (Mutex::new(cluster.nodes[0].address.resp), Mutex::default(), AtomicBool::new(false));
    let mut report = Report::default();
    std::thread::scope(|scope| {
        let searcher =
            scope.spawn(|| search(len, &address, &seen, &has_ended).map_err(|error| error.to_string()));
        let mut judge = |name: &str| {
            let Seen { searches, wrong, longest } = std::mem::take(&mut *seen.lock().expect("no panic"));
            let first = wrong.first().map_or("", String::as_str);
            let what = format!("{} of {searches} {first}; the longest took {longest:.1?}", wrong.len());
            report.require(
                &format!("{name}: no search fails or misses a key"),
                wrong.is_empty() && searches > 0,
                what,
            );
        };
        let faults = faults(&mut cluster, &address, &mut judge);
        has_ended.store(true, Relaxed);
        searcher.join().expect("no panic")?;
        faults
    })?;
    Ok(report)
}

fn faults(cluster: &mut Cluster, address: &Mutex<SocketAddr>, judge: &mut dyn FnMut(&str)) -> Result<()> {
    cluster.nodes[2].kill()?;
    std::thread::sleep(Duration::from_secs(5));
    cluster.nodes[2].start()?;
    cluster.wait_settled(3, TIMEOUT)?;
    judge("a kill and the node's return");
    for node in 0..3 {
        *address.lock().expect("no panic") = cluster.nodes[(node + 1) % 3].address.resp;
        cluster.nodes[node].terminate()?;
        cluster.nodes[node].start()?;
        cluster.wait_settled(3, TIMEOUT)?;
    }
    judge("a rolling restart");
    cluster.add_node()?;
    cluster.wait_settled(4, TIMEOUT)?;
    judge("a join");
    Ok(())
}

fn search(len: u64, address: &Mutex<SocketAddr>, seen: &Mutex<Seen>, has_ended: &AtomicBool) -> Result<()> {
    let (mut random, mut connected) = (Random::seeded(1), None);
    while !has_ended.load(Relaxed) {
        let (address, key, began) = (address.lock().expect("no panic"), random.below(len), Instant::now());
        connected.take_if(|(at, _)| *at != *address);
        let (_, client) = match &mut connected {
            Some(connected) => connected,
            None => connected.insert((*address, RespClient::connect(*address, TIMEOUT)?)),
        };
        let options = words("LIMIT 0 0 DIALECT 2 PARAMS 2 v");
        let nearest =
            [words("FT.SEARCH i"), vec![b"*=>[KNN 10 @v $v]".into()], options, vec![vector(key)]].concat();
        let commands =
            [nearest, words("FT.SEARCH i all LIMIT 0 0"), words(&format!("FT.SEARCH i w{key} NOCONTENT"))];
        let replies = exchange(client, &commands)?.iter().map(text).collect::<Vec<_>>().join(", ");
        drop(address);
        let mut seen = seen.lock().expect("no panic");
        (seen.searches, seen.longest) = (seen.searches + 1, seen.longest.max(began.elapsed()));
        seen.wrong.extend(Some(replies).filter(|it| *it != format!("10, {len}, 1 {key}")));
        drop(seen);
        std::thread::sleep(PAUSE);
    }
    Ok(())
}

/// Near one of a hundred centres.
fn vector(key: u64) -> Vec<u8> {
    let (mut centre, mut own) = (Random::seeded(key % 100), Random::seeded(key + 100));
    (0..DIMENSIONS)
        .flat_map(|_| (centre.below(200) as f32 + own.below(100) as f32 - 150.0).to_le_bytes())
        .collect()
}
