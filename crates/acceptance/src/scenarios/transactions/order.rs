//! A connection's pipelined commands all take effect, in order.

use super::{Count, NODES, Scene, number, read_pair, transfer};
use harness::Result;
use harness::multi_key::{execute, first_error, send, show};
use harness::resp_client::encode;
use std::thread::sleep;
use std::time::{Duration, Instant};

const RESULT_BYTES: usize = 1 << 20;
const REQUESTS_PER_PACKET: usize = 20;
/// Longest wait for requests whose client has gone.
const EXECUTION_TIMEOUT: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(10);

/// A client sets a large value and notifies another in the same pipeline, which must then find the value.
pub(super) fn notify_after_write(scene: &mut Scene<'_>) -> Result<Count> {
    let (rounds, value) = (scene.rounds(600, 60), "x".repeat(RESULT_BYTES));
    let (mut writers, mut readers, mut missing) = (scene.connect_all()?, scene.connect_all()?, [0, 0]);
    for round in 0..rounds {
        let (node, is_push) = (round % NODES, round % 2 == 1);
        let (result, done) = (scene.tags.key(node + 1), scene.tags.key(node));
        let mut listener = scene.connect(node)?;
        match is_push {
            true => send(&mut listener, &[format!("BLPOP {done} 0")])?,
            false => drop(execute(&mut listener, &[format!("SUBSCRIBE {done}")])?),
        }
        let notify = if is_push { "RPUSH" } else { "PUBLISH" };
        let writer = &mut writers[node];
        send(writer, &[format!("SET {result} {value}"), format!("{notify} {done} x")])?;
        let notification = listener.receive()?;
        let found = number(&execute(&mut readers[(node + 1) % NODES], &[format!("EXISTS {result}")])?)?;
        missing[usize::from(is_push)] += u64::from(found == 0);
        if let Some(error) = first_error(&[notification, writer.receive()?, writer.receive()?]) {
            return Err(format!("SET and {notify}: {error}").into());
        }
        execute(writer, &[format!("DEL {result}")])?;
    }
    let [published, pushed] = missing;
    Ok(Count {
        wrong: published + pushed,
        detail: format!("of {rounds}: {published} after PUBLISH, {pushed} after RPUSH"),
    })
}

/// A client sends many scripts or MULTIs in one packet and closes its connection. All must run.
pub(super) fn close_without_reading(scene: &mut Scene<'_>) -> Result<Count> {
    let mut pairs = Vec::new();
    for (node, is_script) in (0..NODES).flat_map(|node| [(node, false), (node, true)]) {
        let keys = [0, 1].map(|primary| scene.tags.key(primary));
        send(&mut scene.connect(node)?, &vec![transfer(&keys, is_script); REQUESTS_PER_PACKET].concat())?;
        pairs.push(keys);
    }
    let (mut reader, started) = (scene.connect(0)?, Instant::now());
    loop {
        let mut missing = 0;
        for keys in &pairs {
            let [a, b] = read_pair(&mut reader, keys)?;
            missing += b.min(-a).abs_diff(REQUESTS_PER_PACKET as i64);
        }
        if missing == 0 || started.elapsed() > EXECUTION_TIMEOUT {
            return Ok(Count { wrong: missing, detail: format!("of {}", pairs.len() * REQUESTS_PER_PACKET) });
        }
        sleep(POLL);
    }
}

/// A function can be called in the MULTI that loads it, whichever node has its key.
pub(super) fn load_inside_multi(scene: &mut Scene<'_>) -> Result<Count> {
    let mut failures = Vec::new();
    for (node, mut client) in scene.connect_all()?.into_iter().enumerate() {
        for primary in 0..NODES {
            let (name, mut request) = (format!("count_{node}_{primary}"), Vec::new());
            let library = format!(
                "#!lua name={name}\nredis.register_function('{name}', function(keys) return redis.call('INCR', keys[1]) end)"
            );
            let key = scene.tags.key(primary);
            let commands: [&[&str]; 4] =
                [&["MULTI"], &["FUNCTION", "LOAD", &library], &["FCALL", &name, "1", &key], &["EXEC"]];
            commands.iter().for_each(|command| encode(command, &mut request));
            client.send(&request)?;
            let replies = commands.iter().map(|_| Ok(show(&client.receive()?)));
            let replies = replies.collect::<Result<Vec<_>>>()?.join(" ");
            if replies != format!("OK QUEUED QUEUED [{name} 1]") {
                failures.push(replies);
            }
        }
    }
    let first = failures.first().map(|replies| format!(", first: {replies}")).unwrap_or_default();
    Ok(Count { wrong: failures.len() as u64, detail: format!("of {}{first}", NODES * NODES) })
}
