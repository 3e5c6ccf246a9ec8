//! The cost of collections: memory per element, and latency while million-element values come and go.

use super::memory::{scale, settled_resident};
use super::results::{Bound, Grid, Results};
use super::{BASELINE, OURS, Settings, names};
use harness::Result;
use harness::load::pin_to;
use harness::resp_client::{Reply, RespClient, encode};
use harness::servers::{LOAD_PROCESSOR, Running, SERVER_PROCESSOR, Target};
use std::thread::sleep;
use std::time::{Duration, Instant};

const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// Elements that one command adds to a large collection.
const ELEMENTS_AT_ONCE: u64 = 100;
/// Commands that are sent before their replies are read.
const COMMANDS_AT_ONCE: usize = 50;
/// Commands that are refused before memory is measured.
const REFUSED_COMMANDS: usize = 100_000;
const MANY: u64 = 1_000_000;
/// Longest that any client may wait beside a value of a million elements.
const SLOWEST_LIMIT_MS: f64 = 2.0;
/// How often a value comes and goes.
const REPEATS: usize = 3;
/// Reads beside a value that is being freed, and the pause after each.
const READS_AFTER: usize = 1_000;
const READ_PAUSE: Duration = Duration::from_micros(200);

/// Collections of one kind.
struct Shape {
    title: &'static str,
    keys: u64,
    elements: u64,
    add: &'static str,
    /// What makes element number `n`, as the command takes it.
    words: fn(n: u64) -> Vec<String>,
    /// Reads a hundred elements, or fewer.
    read: &'static str,
}

const SHAPES: &[Shape] = &[
    Shape {
        title: "hashes of 10 fields",
        keys: MANY,
        elements: 10,
        add: "HSET",
        words: |n| vec![format!("field{}", n % 10), format!("{n}")],
        read: "HGETALL K",
    },
    Shape {
        title: "sets of 10 integers",
        keys: MANY,
        elements: 10,
        add: "SADD",
        words: |n| vec![n.to_string()],
        read: "SMEMBERS K",
    },
    Shape {
        title: "a list",
        keys: 1,
        elements: MANY,
        add: "RPUSH",
        words: |n| vec![format!("element:{n}")],
        read: "LRANGE K 500000 500099",
    },
    Shape {
        title: "a set",
        keys: 1,
        elements: MANY,
        add: "SADD",
        words: |n| vec![format!("member:{n}")],
        read: "SRANDMEMBER K 100",
    },
    Shape {
        title: "a sorted set",
        keys: 1,
        elements: MANY,
        add: "ZADD",
        words: |n| vec![(n * 7_919 % MANY).to_string(), format!("member:{n}")],
        read: "ZRANGE K 500000 500099 WITHSCORES",
    },
    Shape {
        title: "a hash",
        keys: 1,
        elements: MANY,
        add: "HSET",
        words: |n| vec![format!("field:{n}"), n.to_string()],
        read: "HRANDFIELD K 100 WITHVALUES",
    },
    Shape {
        title: "a stream",
        keys: 1,
        elements: MANY,
        add: "XADD",
        words: |n| vec!["*".to_owned(), "field".to_owned(), n.to_string()],
        read: "XRANGE K - + COUNT 100",
    },
];

impl Shape {
    /// Elements that a command can add.
    fn at_once(&self) -> u64 {
        if self.add == "XADD" { 1 } else { self.elements.min(ELEMENTS_AT_ONCE) }
    }

    /// The commands that make everything, each with the name of its key.
    fn commands(&self, scale: u64) -> impl Iterator<Item = Vec<String>> {
        let (keys, elements) =
            if self.keys > 1 { (self.keys / scale, self.elements) } else { (1, self.elements / scale) };
        let at_once = self.at_once();
        let add = self.add;
        let words = self.words;
        (0..keys * elements).step_by(at_once as usize).map(move |first| {
            let key = format!("key:{}", first / elements);
            let added = (first..first + at_once).flat_map(words);
            [add.to_owned(), key].into_iter().chain(added).collect()
        })
    }
}

/// Resident memory per element of each shape.
pub(super) fn memory(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    let title = "Memory of collections in bytes per element, names and values included";
    let mut grid = Grid::new(title, "a million", names(targets));
    for shape in SHAPES {
        let mut row = Vec::new();
        for target in targets {
            row.push(bytes_per_element(settings, target, shape)?);
        }
        let shown: Vec<String> = row.iter().map(|bytes| format!("{bytes:.1}")).collect();
        results.limit(
            &format!("memory per element of {}", shape.title),
            row[OURS],
            Bound::AtMost(row[BASELINE]),
        );
        grid.push(shape.title, shown);
    }
    results.grids.push(grid);
    Ok(())
}

fn bytes_per_element(settings: &Settings, target: &Target, shape: &Shape) -> Result<f64> {
    let server = Running::start(target, SERVER_PROCESSOR, 1)?;
    let mut client = RespClient::connect(server.address, REPLY_TIMEOUT)?;
    client.command(&["SET", "string", "1"])?;
    // Warm the buffers with commands that a string key rejects, so that later growth is only the elements.
    let refused = shape.commands(scale(settings)).take(REFUSED_COMMANDS).map(|mut command| {
        command[1] = "string".to_owned();
        command
    });
    send_all(&mut client, refused, |reply| match reply {
        Reply::Error(error) if error.starts_with("WRONGTYPE") => Ok(()),
        other => Err(format!("{}: a string has taken an element: {other:?}", target.name).into()),
    })?;
    let empty = settled_resident(settings, &server)?;
    let commands = shape.commands(scale(settings));
    let sent = send_all(&mut client, commands, |reply| expect_added(reply, target))?;
    Ok(settled_resident(settings, &server)?.saturating_sub(empty) as f64 / (sent * shape.at_once()) as f64)
}

/// Sends the commands, many at a time, and checks each reply; returns their number.
fn send_all(
    client: &mut RespClient,
    commands: impl Iterator<Item = Vec<String>>,
    look: impl Fn(&Reply) -> Result<()>,
) -> Result<u64> {
    let mut total = 0;
    let mut commands = commands.peekable();
    while commands.peek().is_some() {
        let mut request = Vec::new();
        let mut sent = 0;
        for command in commands.by_ref().take(COMMANDS_AT_ONCE) {
            encode(&command, &mut request);
            sent += 1;
        }
        client.send(&request)?;
        for _ in 0..sent {
            look(&client.receive()?)?;
        }
        total += sent;
    }
    Ok(total)
}

fn expect_added(reply: &Reply, target: &Target) -> Result<()> {
    match reply {
        Reply::Integer(1..) | Reply::Bulk(_) => Ok(()),
        other => Err(format!("{} has added nothing: {other:?}", target.name).into()),
    }
}

/// Latency while each large collection is created, partly read, expired, recreated and deleted: for the
/// client that does it, and for another that reads a different key.
pub(super) fn big_values(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    pin_to(LOAD_PROCESSOR.parse()?)?;
    let title = "Slowest command while values of a million elements come and go, in ms";
    let mut grid = Grid::new(title, "value", names(targets));
    for shape in SHAPES.iter().filter(|shape| shape.keys == 1) {
        let mut row = Vec::new();
        for target in targets {
            let slowest_ms = slowest(target, shape, scale(settings))?.as_secs_f64() * 1e3;
            if target.is_hypercache() {
                let what = format!("slowest command beside {} of a million elements", shape.title);
                results.limit(&what, slowest_ms, Bound::AtMost(SLOWEST_LIMIT_MS));
            }
            row.push(format!("{slowest_ms:.2}"));
        }
        grid.push(shape.title, row);
    }
    results.grids.push(grid);
    Ok(())
}

/// The slowest step that is slow in every repetition: a shared machine stalls occasionally, but hardly ever
/// at the same step.
fn slowest(target: &Target, shape: &Shape, scale: u64) -> Result<Duration> {
    let server = Running::start(target, SERVER_PROCESSOR, 1)?;
    let mut steps: Vec<Duration> = Vec::new();
    for _ in 0..REPEATS {
        let mut pair = Pair::new(&server)?;
        pair.come_and_go(target, shape, scale)?;
        steps.resize(pair.steps.len().max(steps.len()), Duration::MAX);
        steps.iter_mut().zip(pair.steps).for_each(|(least, took)| *least = took.min(*least));
    }
    steps.into_iter().max().ok_or_else(|| "nothing was measured".into())
}

/// Two clients of one thread: one works on the large value, the other reads a small one.
struct Pair {
    working: RespClient,
    reading: RespClient,
    /// How long the slower of the two waited, step by step.
    steps: Vec<Duration>,
}

impl Pair {
    fn new(server: &Running) -> Result<Pair> {
        let connect = || RespClient::connect(server.address, REPLY_TIMEOUT);
        Ok(Pair { working: connect()?, reading: connect()?, steps: Vec::new() })
    }

    /// Makes a value, reads some of it, lets it expire, makes it again and deletes it.
    fn come_and_go(&mut self, target: &Target, shape: &Shape, scale: u64) -> Result<()> {
        for end in ["PEXPIRE key:0 1", "DEL key:0"] {
            let mut commands = shape.commands(scale).peekable();
            while commands.peek().is_some() {
                let together = (ELEMENTS_AT_ONCE / shape.at_once()) as usize;
                let batch: Vec<Vec<String>> = commands.by_ref().take(together).collect();
                for reply in self.step(&batch)? {
                    expect_added(&reply, target)?;
                }
            }
            for command in [&shape.read.replace('K', "key:0"), end] {
                let words = command.split(' ').map(str::to_owned).collect();
                if let [Reply::Error(error)] = &self.step(&[words])?[..] {
                    return Err(format!("{command}: {error}").into());
                }
            }
            // The value may be freed after the reply.
            for _ in 0..READS_AFTER {
                self.step(&[])?;
                sleep(READ_PAUSE);
            }
            if self.working.command(&["EXISTS", "key:0"])? != Reply::Integer(0) {
                return Err(format!("{}: the value does not go", target.name).into());
            }
        }
        Ok(())
    }

    /// Sends the commands and, after them, the read of the other client.
    fn step(&mut self, commands: &[Vec<String>]) -> Result<Vec<Reply>> {
        let mut request = Vec::new();
        commands.iter().for_each(|command| encode(command, &mut request));
        let asked = Instant::now();
        self.working.send(&request)?;
        self.reading.command(&["GET", "steady"])?;
        let replies: std::io::Result<Vec<Reply>> = commands.iter().map(|_| self.working.receive()).collect();
        self.steps.push(asked.elapsed());
        Ok(replies?)
    }
}
