//! Slow is not failed: one node runs a long command, another is killed meanwhile, and nothing is lost.

use crate::models::registers::Registers;
use harness::Result;
use harness::cluster::{Cluster, FORM_TIMEOUT, NodeAddress, Options};
use harness::context::Context;
use harness::placement::keys_by_primary;
use harness::report::Report;
use harness::resp_client::{Reply, RespClient, encode};
use std::sync::atomic::Ordering::Relaxed;
use std::thread::sleep;
use std::time::{Duration, Instant};
use stdx::Random;

const NODES: usize = 3;
const WRITERS: usize = 8;
const REGISTERS_PER_WRITER: usize = 64;
const PACE: Duration = Duration::from_micros(300);
/// Keys that are written once, before all rounds.
const OLD_KEYS: u64 = 10_000;
const BUSY: Duration = Duration::from_millis(3_500);
/// The kill comes when primaries have long noticed that the busy node acknowledges nothing.
const KILL_AFTER: Duration = Duration::from_millis(2_500);
const SORTED_ELEMENTS: u64 = 200_000;
/// Redis takes 0.3 s, and Lua's own hash 15 s.
const SIMILAR_SECONDS_MAX: f64 = 3.0;
/// Ends when TIME has advanced by the given number of microseconds, which as in Redis takes at least 5 s.
const WAIT_SCRIPT: &str = "local function now() local t = redis.call('TIME') return t[1] * 1e6 + t[2] end \
                           local start = now() while now() - start < tonumber(ARGV[1]) do end return 1";

/// What keeps a node busy.
#[derive(Clone, Copy, Debug)]
enum Long {
    /// Holds its partition, and the thread.
    Sort,
    /// Holds the thread.
    Sleep,
    Script,
}

pub(crate) fn run(context: &Context) -> Result<Report> {
    let options = Options::nodes(NODES).flag("--enable-debug-command", "local").flag("--io-threads", "1");
    let mut cluster = Cluster::formed(&context.binary, &options)?;
    let nodes = cluster.addresses();
    let old_keys: Vec<String> = (0..OLD_KEYS).map(|number| format!("old:{number}")).collect();
    let pairs = old_keys.iter().flat_map(|key| [key.as_str(), "v"]);
    connect(&nodes[0])?.command(&["MSET"].into_iter().chain(pairs).collect::<Vec<_>>())?;
    let registers = Registers::new("slow", WRITERS * REGISTERS_PER_WRITER);
    let mut random = Random::seeded(context.seed);
    let rounds = [Long::Sort, Long::Sleep, Long::Script].into_iter().cycle();
    let played = registers.under_writes(&nodes, WRITERS, PACE, &mut random, |random| {
        if let Reply::Error(error) = keep_busy(&nodes[0], Long::Sort)?.receive()? {
            return Err(format!("with no failure, a long SORT was answered {error}").into());
        }
        rounds.take(context.rounds(30, 3) as usize).try_for_each(|long| -> Result<()> {
            let busy = random.below(NODES as u64) as usize;
            let victim = (busy + 1 + random.below(NODES as u64 - 1) as usize) % NODES;
            let mut client = keep_busy(&nodes[busy], long)?;
            sleep(KILL_AFTER);
            cluster.nodes[victim].kill()?;
            let reply = client.receive();
            cluster.nodes[victim].start()?;
            cluster.wait_settled(NODES, FORM_TIMEOUT)?;
            // The failure of a node may cost the command its reply.
            reply?;
            registers.verify_closed(&nodes);
            Ok(())
        })
    });
    registers.verify_all(&nodes);
    let mut report = Report::default();
    report.note(format!("seed {}; acknowledged {}", context.seed, registers.acknowledged.load(Relaxed)));
    registers.samples().into_iter().for_each(|sample| report.note(sample));
    report.require_ok("every round ends whole", played);
    report.exactly("acknowledged writes lost", registers.lost.load(Relaxed), 0);
    let exists: Vec<&str> = ["EXISTS"].into_iter().chain(old_keys.iter().map(String::as_str)).collect();
    report.exactly("old keys that are there", connect(&nodes[0])?.count(&exists)?, OLD_KEYS);
    let lost = nodes.iter().map(|node| connect(node)?.figure("hypercache", "last_copies_lost"));
    report.exactly("last copies lost", lost.sum::<Result<u64>>()?, 0);
    report.at_most(
        "a script reads 40,000 strings that differ in the middle",
        read_similar_strings(&nodes[0])?,
        SIMILAR_SECONDS_MAX,
        "s",
    );
    Ok(report)
}

/// How long that takes: if Lua hashed only some bytes of each, it would compare each string with all before.
fn read_similar_strings(node: &NodeAddress) -> Result<f64> {
    // Of 289 bytes, Lua 5.1 looks at every tenth from the end.
    let strings = (0..40_000).map(|number| format!("{}{number:05}{}", "a".repeat(140), "z".repeat(144)));
    let mut client = connect(node)?;
    let length = client
        .count(&["RPUSH", "similar"].map(str::to_owned).into_iter().chain(strings).collect::<Vec<_>>())?;
    let started = Instant::now();
    match client.count(&["EVAL", "return #redis.call('LRANGE', KEYS[1], 0, -1)", "1", "similar"])? {
        read if read == length => Ok(started.elapsed().as_secs_f64()),
        read => Err(format!("the script has read {read} strings of {length}").into()),
    }
}

/// Starts something at this node that takes [`BUSY`]; the next reply of the client is its end.
fn keep_busy(node: &NodeAddress, long: Long) -> Result<RespClient> {
    let key = keys_by_primary(node, &node.name, 1)?.there.remove(0);
    let (mut client, mut request) = (connect(node)?, Vec::new());
    match long {
        Long::Sleep => encode(&["DEBUG", "SLEEP", &BUSY.as_secs_f64().to_string()], &mut request),
        Long::Script => {
            encode(&["EVAL", WAIT_SCRIPT, "1", &key, &BUSY.as_micros().to_string()], &mut request);
        }
        Long::Sort => {
            let elements = (0..SORTED_ELEMENTS).map(|number| stdx::hash::mix64(number).to_string());
            client.count(&["DEL", &key])?;
            client
                .count(&["RPUSH".to_owned(), key.clone()].into_iter().chain(elements).collect::<Vec<_>>())?;
            let sort = ["SORT", &key, "ALPHA", "LIMIT", "0", "1"];
            let started = Instant::now();
            client.command(&sort)?;
            let sorts = BUSY.div_duration_f64(started.elapsed()).ceil() as usize;
            client.command(&["MULTI"])?;
            (0..sorts).try_for_each(|_| client.command(&sort).map(drop))?;
            encode(&["EXEC"], &mut request);
        }
    }
    client.send(&request)?;
    Ok(client)
}

fn connect(node: &NodeAddress) -> Result<RespClient> {
    Ok(RespClient::connect(node.resp, FORM_TIMEOUT)?)
}
