//! Scripts that touch many undeclared keys, and commands with one large operand.

use super::{Count, NODES, Scene, TIMEOUT, beside, number};
use harness::Result;
use harness::http_client::HttpClient;
use harness::multi_key::{execute, show};
use harness::resp_client::{Reply, RespClient};
use std::ops::Range;
use std::sync::Mutex;
use std::thread::sleep;
use std::time::{Duration, Instant};

const TAGGED_KEYS: u64 = 1_500;
/// Arguments of one command that writes or counts many keys.
const BATCH: u64 = 2_000;
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(300);
const BYSTANDER_PACE: Duration = Duration::from_millis(10);
/// Most bytes between nodes for one SINTER: far above its needs, and far below the size of the large set.
const INTERSECTION_BYTES_MAX: u64 = 100_000;

const DELETE_BY_TAG: &str = "
    local members = redis.call('SMEMBERS', KEYS[1])
    redis.call('DEL', KEYS[1])
    for _, key in ipairs(members) do redis.call('DEL', key) end
    return #members";
const SET_MANY: &str = "
    for number = 0, ARGV[1] - 1 do redis.call('SET', 'many:' .. number, 'x') end
    return 'done'";

/// A script reads a set of key names, deletes the set, and then deletes those keys.
pub(super) fn delete_by_tag(scene: &mut Scene<'_>) -> Result<Count> {
    let (mut left, mut replies) = (0, Vec::new());
    for mut client in scene.connect_all()? {
        let tag = scene.tags.key(0);
        let (prefix, members) = ("tagged:", 0..TAGGED_KEYS);
        let sets: Vec<String> = members.clone().map(|number| format!("SET {prefix}{number} x")).collect();
        execute(&mut client, &sets)?;
        execute(&mut client, &[format!("SADD {tag} {}", names(prefix, members))])?;
        let reply = client.command(&["EVAL", DELETE_BY_TAG, "1", &tag])?;
        left += sum_over_batches(&mut client, "EXISTS", prefix, TAGGED_KEYS)?;
        left += number(&execute(&mut client, &[format!("EXISTS {tag}")])?)?.unsigned_abs();
        left += u64::from(reply != Reply::Integer(TAGGED_KEYS as i64));
        replies.push(show(&reply));
    }
    replies.dedup();
    Ok(Count { wrong: left, detail: format!("of {}; replies {replies:?}", TAGGED_KEYS * NODES as u64) })
}

/// A script sets very many undeclared keys. It must set all; other clients may get no error but BUSY.
pub(super) fn long_script(scene: &mut Scene<'_>) -> Result<Count> {
    let keys = scene.context.operations(500_000, 100_000);
    let connect = |node: usize| RespClient::connect(scene.cluster.nodes[node].address.resp, SCRIPT_TIMEOUT);
    let (errors, mut bystanders) = (Mutex::new(Vec::new()), Vec::new());
    for (node, primary) in (0..NODES).flat_map(|node| (0..NODES).map(move |primary| (node, primary))) {
        let (mut client, key, errors) = (connect(node)?, scene.tags.key(primary), &errors);
        bystanders.push(move || {
            match client.command(&["INCR", &key])? {
                Reply::Error(error) if !error.starts_with("BUSY") => {
                    errors.lock().expect("no thread panics while it holds this lock").push(error);
                }
                _ => {}
            }
            sleep(BYSTANDER_PACE);
            Ok(())
        });
    }
    let mut client = connect(0)?;
    let reply =
        show(&beside(bystanders, || Ok(client.command(&["EVAL", SET_MANY, "0", &keys.to_string()])?))?);
    let missing = keys - sum_over_batches(&mut client, "EXISTS", "many:", keys)?;
    let errors = errors.into_inner()?;
    let first = errors.first().map(|error| format!(", first: {error}")).unwrap_or_default();
    Ok(Count {
        wrong: missing + errors.len() as u64 + u64::from(reply != "done"),
        detail: format!(
            "= {missing} of {keys} keys, {} errors of others{first}; reply: {reply}",
            errors.len()
        ),
    })
}

/// The small set must travel to the large one. Measured in bytes between nodes, which load does not affect.
pub(super) fn intersect_small_with_large(scene: &mut Scene<'_>) -> Result<Count> {
    let members = if scene.context.short { 200_000 } else { 1_000_000 };
    let (small, large, mut clients) = (scene.tags.key(0), scene.tags.key(1), scene.connect_all()?);
    execute(&mut clients[0], &[format!("SADD {small} member:7 other")])?;
    sum_over_batches(&mut clients[1], &format!("SADD {large}"), "member:", members)?;
    let (mut wrong, mut bytes_max, mut slowest) = (0, 0, Duration::ZERO);
    for client in &mut clients {
        for command in [format!("SINTER {small} {large}"), format!("SINTER {large} {small}")] {
            let (before, started) = (link_bytes_when_quiet(scene)?, Instant::now());
            let reply = show(&execute(client, &[command])?);
            slowest = slowest.max(started.elapsed());
            let bytes = link_bytes(scene)? - before;
            wrong += u64::from(bytes > INTERSECTION_BYTES_MAX || reply != "[member:7]");
            bytes_max = bytes_max.max(bytes);
        }
    }
    let detail =
        format!("of {} with {members} members; at most {bytes_max} bytes and {slowest:.1?}", 2 * NODES);
    Ok(Count { wrong, detail })
}

/// Like [`link_bytes`], once no other traffic would be taken for that of the next command.
fn link_bytes_when_quiet(scene: &Scene<'_>) -> Result<u64> {
    const QUIET: Duration = Duration::from_millis(30);
    let (mut before, began) = (link_bytes(scene)?, Instant::now());
    while began.elapsed() < TIMEOUT {
        std::thread::sleep(QUIET);
        let bytes = link_bytes(scene)?;
        if bytes - std::mem::replace(&mut before, bytes) < INTERSECTION_BYTES_MAX / 10 {
            return Ok(bytes);
        }
    }
    Err("the links do not become quiet".into())
}

/// Bytes that all nodes have received from each other so far.
fn link_bytes(scene: &Scene<'_>) -> Result<u64> {
    let mut bytes = 0;
    for node in &scene.cluster.nodes {
        let metrics = String::from_utf8(
            HttpClient::new(node.address.http, TIMEOUT).request("GET", "/metrics", b"")?.body,
        )?;
        let line = metrics.lines().find(|line| line.starts_with("hypercache_link_input_bytes_total"));
        bytes +=
            line.and_then(|line| line.rsplit(' ').next()).ok_or("no metric of link bytes")?.parse::<u64>()?;
    }
    Ok(bytes)
}

/// Sends `command` with `count` numbered names as arguments, in batches, and adds up the replies.
fn sum_over_batches(client: &mut RespClient, command: &str, prefix: &str, count: u64) -> Result<u64> {
    let mut sum = 0;
    for first in (0..count).step_by(BATCH as usize) {
        let batch = names(prefix, first..count.min(first + BATCH));
        sum += number(&execute(client, &[format!("{command} {batch}")])?)?.unsigned_abs();
    }
    Ok(sum)
}

fn names(prefix: &str, numbers: Range<u64>) -> String {
    numbers.map(|number| format!("{prefix}{number}")).collect::<Vec<_>>().join(" ")
}
