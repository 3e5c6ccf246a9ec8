//! `hypercache import` from redis-server and Valkey under writes: the target must end up identical.
//!
//! Clients of the source add to values of every type, in transactions, scripts and beside blocking pops, and
//! renew locks that would expire while the snapshot loads. They continue for a while after the import has
//! caught up. Then they stop, the import is interrupted as an operator would, and all databases are compared.

use crate::differential::link::Link;
use crate::differential::servers::{RedisProcess, installed};
use crate::differential::state::require_same;
use crate::differential::value::Value;
use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::context::Context;
use harness::report::Report;
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead, BufReader, Read};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};
use stdx::Random;

/// Keys of the source before the import begins.
const KEYS: usize = 20_000;
const WRITERS: u64 = 3;
const LOCKS: usize = 50;
/// Shorter than the snapshot takes.
const LOCK_MS: &str = "2000";
/// With this the source writes its snapshot for some three seconds: microseconds a key.
const SLOW_SNAPSHOT: [&str; 2] = ["--rdb-key-save-delay", "150"];
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);
/// Between the writes of a client: the target has to keep up on the same processors.
const PAUSE: Duration = Duration::from_millis(10);
const AFTERWARDS: Duration = Duration::from_secs(1);

/// Values of every type, in the encodings of small ones and, once the limits are lowered, of large ones.
const VALUES: &[&str] = &[
    "SET text hello",
    "SET number -70000",
    "SET expiring value PX 100000000",
    "RPUSH list:% a 1 -70000 xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx",
    "SADD numbers:% 1 -2 70000",
    "SADD set:% a b c",
    "HSET hash:% f v g 12 h xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx",
    "ZADD zset:% 1.5 a -inf b inf c",
    "PFADD sketch:% a b c",
    "XADD stream:% 1-1 f v",
    "XADD stream:% 2-1 g w h x",
    "XGROUP CREATE stream:% group 0",
    "XREADGROUP GROUP group one COUNT 1 STREAMS stream:% >",
];
const LOWERED: &[&str] = &[
    "hash-max-listpack-entries",
    "zset-max-listpack-entries",
    "set-max-intset-entries",
    "stream-node-max-entries",
];

/// What a writer does, again and again, with keys (`%`) and numbers (`#`) of its own choice.
const WRITES: &[&str] = &[
    "INCR counter:%",
    "RPUSH list:% # #",
    "LPOP list:%",
    "HSET hash:% # #",
    "SADD set:% #",
    "SPOP set:%",
    "ZINCRBY zset:% 0.5 #",
    "XADD stream:% MAXLEN 20 * f #",
    "SET text:% # EX 10000",
    "GETEX text:% PX 20000000",
    "APPEND text:% #",
    "EXPIRE hash:% 10000",
    "PERSIST hash:%",
    "DEL list:%",
    "RENAME counter:% renamed:%",
    "COPY text:% copied:% REPLACE",
];
const SCRIPT: &str = "redis.call('INCR', KEYS[1]) redis.call('RPUSH', KEYS[2], redis.call('TIME')[2]) return redis.call('EXPIRE', KEYS[2], 10000)";
const LIBRARY: &str = "#!lua name=lib\nredis.register_function('answer', function() return 42 end)";

/// From each source into one node and into a cluster of three; short, into one of both.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let mut report = Report::default();
    for (at, name) in ["Redis", "Valkey"].into_iter().enumerate() {
        let program = match installed(context, name) {
            Ok(program) => program,
            Err(reason) => {
                report.skip(reason);
                continue;
            }
        };
        for (nth, nodes) in [3, 1].into_iter().enumerate() {
            if !context.short || nth == at {
                let keys = import(context, &program, nodes)
                    .map_err(|error| format!("from {name} into {nodes} nodes: {error}"))?;
                report.at_least(
                    &format!("keys from {name}, nodes: {nodes}"),
                    keys as f64,
                    KEYS as f64,
                    "equal",
                );
            }
        }
    }
    Ok(report)
}

/// Runs one import and checks that all keys match; returns their number.
fn import(context: &Context, program: &Path, nodes: usize) -> Result<u64> {
    let began = Instant::now();
    let copies = nodes.min(2).to_string();
    let cluster =
        Cluster::formed(&context.binary, &Options::nodes(nodes).flag("--replication-factor", &copies))?;
    let target = cluster.nodes[nodes - 1].address.resp;
    let source = RedisProcess::start(program, &SLOW_SNAPSHOT)?;
    fill(source.address)?;
    let (stop, seed) = (AtomicBool::new(false), context.seed);
    let mut import = Import::start(&context.binary, source.address, target)?;
    scope(|scope| {
        let (stop, address) = (&stop, source.address);
        let mut clients: Vec<_> =
            (0..WRITERS).map(|nth| scope.spawn(move || write(address, seed + nth, stop))).collect();
        clients.push(scope.spawn(move || pop(address, stop)));
        clients.push(scope.spawn(move || hold_locks(address, stop)));
        let caught_up = import.wait_until_level();
        sleep(AFTERWARDS);
        stop.store(true, Ordering::Relaxed);
        for client in clients {
            client.join().map_err(|_| "a client of the source has panicked")??;
        }
        caught_up
    })?;
    import.interrupt()?;
    let (mut theirs, mut ours) = (Link::connect(source.address)?, Link::connect(target)?);
    let answer = ours.ask(&["FCALL", "answer", "0"])?;
    if answer != theirs.ask(&["FCALL", "answer", "0"])? {
        return Err(format!("the function answers {answer}").into());
    }
    require_same(&mut theirs, &mut ours, began)
}

fn fill(source: SocketAddr) -> Result<()> {
    let mut link = Link::connect(source)?;
    link.ask(&["FUNCTION", "LOAD", LIBRARY])?;
    for db in ["0", "15"] {
        link.ask(&["SELECT", db])?;
        for limit in ["small", "large"] {
            for line in VALUES {
                let line = line.replace('%', limit);
                let reply = link.ask(&line.split(' ').collect::<Vec<_>>())?;
                if let Some(error) = reply.error() {
                    return Err(format!("{line}: {}", error.escape_ascii()).into());
                }
            }
            for name in LOWERED {
                link.ask(&["CONFIG", "SET", name, "1"])?;
            }
        }
    }
    link.ask(&["SELECT", "1"])?;
    let text = "x".repeat(300);
    for key in 0..KEYS {
        link.push(&["SET", &format!("key:{key}"), &text[..key % 300]]);
    }
    link.flush()?;
    (0..KEYS).try_for_each(|_| link.receive().map(drop))
}

/// Writes at random, a third of it in transactions.
fn write(source: SocketAddr, seed: u64, stop: &AtomicBool) -> Result<()> {
    let (mut link, mut random) = (Link::connect(source)?, Random::seeded(seed));
    link.ask(&["SELECT", &(seed % 3).to_string()])?;
    while !stop.load(Ordering::Relaxed) {
        let mut replies = 10;
        let in_transaction = random.chance(0.3);
        if in_transaction {
            link.push(&["MULTI"]);
        }
        for _ in 0..replies {
            let line = WRITES[random.below(WRITES.len() as u64) as usize];
            let line = line
                .replace('%', &random.below(500).to_string())
                .replace('#', &random.below(100).to_string());
            link.push(&line.split(' ').collect::<Vec<_>>());
        }
        if in_transaction {
            link.push(&["EXEC"]);
            replies += 2;
        }
        let key = random.below(100);
        link.push(&["EVAL", SCRIPT, "2", &format!("script:{key}"), &format!("times:{key}")]);
        link.flush()?;
        // Errors are answers, too: a key that is renamed may not be there.
        for _ in 0..=replies {
            link.receive()?;
        }
        sleep(PAUSE);
    }
    Ok(())
}

/// Waits for elements that others push.
fn pop(source: SocketAddr, stop: &AtomicBool) -> Result<()> {
    let (mut waiting, mut pushing) = (Link::connect(source)?, Link::connect(source)?);
    let mut number = 0;
    while !stop.load(Ordering::Relaxed) {
        waiting.push(&["BLMOVE", "queue", "done", "LEFT", "RIGHT", "5"]);
        waiting.flush()?;
        number += 1;
        pushing.ask(&["RPUSH", "queue", &number.to_string(), "rest"])?;
        waiting.receive()?;
        sleep(PAUSE);
    }
    Ok(())
}

/// Renews locks in time; at the end with a TTL long enough for the comparison.
fn hold_locks(source: SocketAddr, stop: &AtomicBool) -> Result<()> {
    let mut link = Link::connect(source)?;
    let names: Vec<String> = (0..LOCKS).map(|lock| format!("lock:{lock}")).collect();
    for name in &names {
        link.ask(&["SET", name, "held", "PX", LOCK_MS])?;
    }
    loop {
        let is_last = stop.load(Ordering::Relaxed);
        let time = if is_last { "10000000" } else { LOCK_MS };
        for name in &names {
            if link.ask(&["PEXPIRE", name, time])? != Value::Integer(1) {
                return Err("this machine is too slow: a lock has expired at the source".into());
            }
        }
        if is_last {
            return Ok(());
        }
        sleep(Duration::from_millis(100));
    }
}

/// The process under test.
struct Import {
    child: Child,
    lines: mpsc::Receiver<String>,
    /// Its progress and errors.
    messages: mpsc::Receiver<String>,
}

impl Import {
    fn start(binary: &Path, source: SocketAddr, target: SocketAddr) -> Result<Import> {
        let mut child = Command::new(binary)
            .args(["import", &format!("redis://{source}"), "--to", &target.to_string()])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let lines = lines_of(child.stdout.take().ok_or("it has a standard output")?);
        let messages = lines_of(child.stderr.take().ok_or("it has a standard error")?);
        Ok(Import { child, lines, messages })
    }

    fn wait_until_level(&self) -> Result<()> {
        let line = self.lines.recv_timeout(CATCH_UP_TIMEOUT).map_err(|error| {
            let (what, messages): (_, Vec<String>) = match error {
                mpsc::RecvTimeoutError::Timeout => ("does not catch up", self.messages.try_iter().collect()),
                mpsc::RecvTimeoutError::Disconnected => ("has ended", self.messages.iter().collect()),
            };
            format!("it {what}:\n{}", messages.join("\n"))
        })?;
        if line.starts_with("caught up") { Ok(()) } else { Err(line.into()) }
    }

    /// Interrupts the import as Ctrl-C does; it must report success.
    fn interrupt(&mut self) -> Result<()> {
        kill_process(Pid::from_child(&self.child), Signal::INT)?;
        let status = self.child.wait()?;
        let report: Vec<String> = self.lines.iter().chain(&self.messages).collect();
        if status.success() { Ok(()) } else { Err(format!("{status}: {}", report.join("; ")).into()) }
    }
}

fn lines_of(pipe: impl Read + Send + 'static) -> mpsc::Receiver<String> {
    let (sender, lines) = mpsc::channel();
    std::thread::spawn(move || {
        BufReader::new(pipe).lines().map_while(std::io::Result::ok).try_for_each(|line| sender.send(line))
    });
    lines
}

impl Drop for Import {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
