//! Atomicity: the coordinator is killed, or a participant has no memory left.

use super::{Count, NODES, Scene, number, read_pair, transfer};
use harness::Result;
use harness::cluster::FORM_TIMEOUT;
use harness::multi_key::{CASES, Prepared, Tags, Verdict, execute, first_error, pipeline};
use harness::resp_client::{Reply, RespClient};
use std::thread::sleep;
use std::time::Duration;

const CLIENTS: usize = 24;
const LOAD_BEFORE_KILL: Duration = Duration::from_millis(200);
/// The node that is given a `maxmemory`.
const FULL: usize = 1;
const TAGS_TRIED_MAX: usize = 1_000;
const MAXMEMORY_BYTES: usize = 16 << 20;
const FILLER_BYTES: usize = 1 << 20;
/// Far enough above the limit that freed buffers do not bring the node below it.
const FILLERS: usize = 24;

/// Clients of one node make transfers until it is killed. Each client's two counters must then sum to 0 and
/// show every acknowledged transfer.
pub(super) fn kill_during_transfers(scene: &mut Scene<'_>) -> Result<Count> {
    let (kills, mut wrong, mut transfers) = (scene.rounds(24, 3), 0, 0);
    for victim in (0..NODES).cycle().take(kills) {
        let pair = |client: usize| [client, client + 1].map(|primary| scene.tags.key(primary));
        let pairs: Vec<[String; 2]> = (0..CLIENTS).map(pair).collect();
        let clients: Vec<RespClient> = pairs.iter().map(|_| scene.connect(victim)).collect::<Result<_>>()?;
        let acknowledged: Vec<i64> = std::thread::scope(|scope| {
            let mut threads = Vec::new();
            for (index, (client, pair)) in clients.into_iter().zip(&pairs).enumerate() {
                threads
                    .push(scope.spawn(move || repeat_until_cut_off(client, &transfer(pair, index % 2 == 0))));
            }
            sleep(LOAD_BEFORE_KILL);
            scene.cluster.nodes[victim].kill()?;
            let joined =
                threads.into_iter().map(|thread| thread.join().map_err(|_| "a client thread panicked")?);
            joined.collect::<Result<_>>()
        })?;
        scene.cluster.nodes[victim].start()?;
        scene.cluster.wait_settled(NODES, FORM_TIMEOUT)?;
        let mut reader = scene.connect(victim + 1)?;
        for (pair, acknowledged) in pairs.iter().zip(acknowledged) {
            let [a, b] = read_pair(&mut reader, pair)?;
            wrong += u64::from(a + b != 0 || !(acknowledged..=acknowledged + 1).contains(&b));
            transfers += acknowledged;
        }
        scene.tags = Tags::find(&scene.cluster.addresses())?;
    }
    if transfers == 0 {
        return Err("no transfer was acknowledged before a kill".into());
    }
    Ok(Count {
        wrong,
        detail: format!("in {kills} kills under {CLIENTS} clients, after {transfers} transfers"),
    })
}

/// How often `commands` were acknowledged before the connection broke, which the kill makes it do.
fn repeat_until_cut_off(mut client: RespClient, commands: &[String]) -> Result<i64> {
    let mut acknowledged = 0;
    while let Ok(replies) = pipeline(&mut client, commands) {
        if let Some(error) = first_error(&replies) {
            return Err(format!("a transfer failed before the kill: {error}").into());
        }
        acknowledged += 1;
    }
    Ok(acknowledged)
}

/// The second key's primary is above `maxmemory`, and no holder of the first is. What Redis refuses at
/// `maxmemory` must be refused with nothing written; other commands may also succeed, atomically.
pub(super) fn participant_at_maxmemory(scene: &mut Scene<'_>) -> Result<Count> {
    let (mut clients, mut requests) = (scene.connect_all()?, Vec::new());
    let roomy = tag_without_copy_at(&mut clients[0], scene.cluster.nodes[FULL].address.resp.port())?;
    for (node, client) in clients.iter_mut().enumerate() {
        for case in CASES {
            let keys = [format!("{}{roomy}", requests.len()), scene.tags.key(FULL)];
            requests.push((node, Prepared::new(case, keys, client)?));
        }
    }
    for _ in 0..FILLERS {
        execute(&mut clients[FULL], &[format!("SET {} {}", scene.tags.key(FULL), "x".repeat(FILLER_BYTES))])?;
    }
    let limit =
        format!("CONFIG SET config-scope node maxmemory-policy noeviction maxmemory {MAXMEMORY_BYTES}");
    execute(&mut clients[FULL], &[limit])?;
    let probes = pipeline(&mut clients[0], &[roomy, scene.tags.key(FULL)].map(|key| format!("SET {key} x")))?;
    if !matches!(&probes[..], [Reply::Simple(_), Reply::Error(error)] if error.starts_with("OOM")) {
        return Err(format!("only the second of two SETs should have been refused: {probes:?}").into());
    }
    let mut wrong = Vec::new();
    for (node, request) in &requests {
        match request.run(&mut clients[*node])? {
            Verdict::Refused(error) if error.contains("OOM") => {}
            Verdict::Executed if !request.case.needs_memory => {}
            verdict => wrong.push(format!("; {} through node {}: {verdict:?}", request.case.name, node + 1)),
        }
    }
    execute(&mut clients[FULL], &["CONFIG SET config-scope node maxmemory 0"])?;
    Ok(Count { wrong: wrong.len() as u64, detail: format!("of {}{}", requests.len(), wrong.concat()) })
}

/// A hash tag, with its braces, whose keys have neither their primary nor a replica at the node with this
/// port. A primary also refuses writes when its replica is full.
fn tag_without_copy_at(client: &mut RespClient, port: u16) -> Result<String> {
    let Reply::Array(ranges) = execute(client, &["CLUSTER SLOTS"])? else {
        return Err("CLUSTER SLOTS was not answered with an array".into());
    };
    let port = Reply::Integer(port.into());
    let is_there = |holder: &Reply| matches!(holder, Reply::Array(address) if address.get(1) == Some(&port));
    for tag in (0..TAGS_TRIED_MAX).map(|number| format!("{{roomy:{number}}}")) {
        let slot = number(&execute(client, &[format!("CLUSTER KEYSLOT {tag}")])?)?;
        for range in &ranges {
            if let Reply::Array(range) = range
                && let [Reply::Integer(first), Reply::Integer(last), holders @ ..] = &range[..]
                && (*first..=*last).contains(&slot)
                && !holders.iter().any(is_there)
            {
                return Ok(tag);
            }
        }
    }
    Err("the node that is to be full has a copy of every slot tried".into())
}
