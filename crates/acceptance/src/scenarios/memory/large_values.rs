//! Every command runs on a value of 40% of `maxmemory`, with a log, while nodes save, join and leave.
//!
//! The kernel's high-water mark gives the peak of resident memory during each call. `--family` chooses types.

mod calls;
mod values;

use super::cache::{MEGABYTE, RESIDENT_PERCENT_MAX, connect, released_resident};
use crate::scenarios::false_failovers::DOWN;
use harness::Result;
use harness::cluster::{Cluster, Node, NodeAddress, Options};
use harness::context::Context;
use harness::http_client::HttpClient;
use harness::placement::keys_by_primary;
use harness::report::Report;
use harness::resp_client::{Reply, RespClient, encode};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use values::{TYPES, Type, bytes_of, element};

/// Small enough for a JSON document of that share.
const LIMIT: u64 = 150 * MEGABYTE as u64;
const VALUE_BYTES: u64 = LIMIT * 40 / 100;
const SAVE_PERIOD: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(120);
/// Fewer would mean that COMMAND DOCS was misread.
const CALLS_MIN: usize = 230;
/// Calls that run on every type too. `;` separates the commands of a pipeline.
const FURTHER: &[&str] = &[
    "multi ; copy KEY OTHER ; del OTHER ; exec",
    "eval return(redis.call('copy',KEYS[1],KEYS[2])) 2 KEY OTHER",
    "keys *",
    "flushall",
];
/// Errors that say that a command is not for this value.
const UNSUITED: &[&str] = &["-WRONGTYPE", "-ERR", "-Invalid"];

pub(crate) fn run(context: &Context) -> Result<Report> {
    let mut report = Report::default();
    let is_chosen =
        |it: &&Type| context.families.is_empty() || context.families.iter().any(|name| name == it.name);
    for nodes in [1, 3] {
        // The short form takes one type for each, by its seed.
        let skipped =
            if context.short { (context.seed as usize).wrapping_add(nodes) % TYPES.len() } else { 0 };
        for kind in
            TYPES.iter().skip(skipped).filter(is_chosen).take(if context.short { 1 } else { TYPES.len() })
        {
            run_type(context, &mut report, nodes, kind)
                .map_err(|error| format!("{nodes} nodes, {}: {error}", kind.name))?;
        }
    }
    read_over_http(context, &mut report)?;
    Ok(report)
}

fn start(context: &Context, nodes: usize) -> Result<Cluster> {
    Cluster::formed(
        &context.binary,
        &context
            .with_compression(Options::nodes(nodes))
            .flag("--maxmemory", &LIMIT.to_string())
            .flag("--appendonly", "yes"),
    )
}

fn run_type(context: &Context, report: &mut Report, nodes: usize, kind: &Type) -> Result<()> {
    let mut cluster = start(context, nodes)?;
    let entrance = cluster.nodes[0].address.clone();
    let key = if nodes == 1 {
        "large".to_owned()
    } else {
        keys_by_primary(&entrance, &cluster.nodes[1].address.name, 1)?.there.remove(0)
    };
    let mut client = RespClient::connect(entrance.resp, TIMEOUT)?;
    let calls = calls::all(&mut client)?;
    let name = format!("{nodes} nodes, {}", kind.name);
    if calls.len() < CALLS_MIN {
        return Err(format!("only {} commands have keys", calls.len()).into());
    }
    let is_for =
        |group: &str| kind.groups.contains(&group) || TYPES.iter().all(|it| !it.groups.contains(&group));
    let lines = calls
        .iter()
        .filter(|call| is_for(&call.group))
        .map(|call| call.line.as_str())
        .chain(FURTHER.iter().copied());
    let len = kind.fill(&mut client, &key, VALUE_BYTES)?;
    let bytes = bytes_of(&mut client, &key)?;
    report.at_least(&format!("{name}: the value"), percent(bytes), 40.0, "%");
    if nodes > 1 {
        cluster.add_node()?;
    }
    let mut caller = Caller { nodes: &cluster.nodes, client, kind, key, len, bytes, name: &name };
    let is_done = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        let stayers = if nodes == 1 { cluster.addresses() } else { cluster.addresses_except(1) };
        let saver = scope.spawn(move || save_until(&stayers, is_done));
        // Its primary leaves, so the value is synced and handed over.
        let leaver = scope.spawn(|| cluster.nodes.get(1).map_or(Ok(()), |node| node.leave(TIMEOUT)));
        let called = caller.call_all(lines, report);
        is_done.store(true, Relaxed);
        called.and(saver.join().expect("it does not panic")).and(leaver.join().expect("it does not panic"))
    })?;
    let failovers = cluster.nodes.iter().map(|node| node.logged(DOWN)).sum::<Result<usize>>()?;
    report.exactly(&format!("{name}: failovers"), failovers as u64, 0);
    Ok(())
}

fn save_until(nodes: &[NodeAddress], is_done: &AtomicBool) -> Result<()> {
    for node in nodes.iter().cycle().take_while(|_| !is_done.load(Relaxed)) {
        connect(node)?.command(&["BGSAVE"])?;
        std::thread::sleep(SAVE_PERIOD);
    }
    Ok(())
}

struct Caller<'a> {
    nodes: &'a [Node],
    client: RespClient,
    kind: &'a Type,
    key: String,
    /// The elements and the memory of the value.
    len: u64,
    bytes: u64,
    name: &'a str,
}

impl Caller<'_> {
    fn call_all<'l>(&mut self, lines: impl Iterator<Item = &'l str>, report: &mut Report) -> Result<()> {
        let (mut highest, mut slowest, mut unsuited) = ((0.0, ""), (Duration::ZERO, ""), Vec::new());
        let mut previous = "";
        for (number, line) in lines.enumerate() {
            let other = format!("other:{number}");
            if bytes_of(&mut self.client, &self.key)?.abs_diff(self.bytes) > self.bytes / 8 {
                let filled = self.kind.fill(&mut self.client, &self.key, VALUE_BYTES);
                filled.map_err(|error| format!("after `{previous}`: {error}{}", memory_of(self.nodes)))?;
            }
            previous = line;
            let request = self.request(line, &other)?;
            if request.len() > MEGABYTE && line.contains("OTHER") {
                // It brings the large value itself.
                self.client.count(&["DEL", &self.key])?;
            }
            reset_peaks(self.nodes)?;
            let started = Instant::now();
            let reply = exchange(&self.nodes[0].address, &request)?;
            slowest = slowest.max((started.elapsed(), line));
            let clean_up = self.request("del OTHER {KEY}copy ; select 1 ; del KEY", &other)?;
            exchange(&self.nodes[0].address, &clean_up)?;
            let peak = peak_beyond(self.nodes, request.len().max(reply.len()));
            if peak > RESIDENT_PERCENT_MAX {
                report.at_most(&format!("{}: {line}", self.name), peak, RESIDENT_PERCENT_MAX, "%");
            }
            if peak > highest.0 {
                highest = (peak, line);
            }
            let head = String::from_utf8_lossy(&reply[..reply.len().min(120)]);
            if UNSUITED.iter().any(|code| head.starts_with(code)) {
                unsuited.extend(line.split(' ').next());
            } else if head.starts_with('-') || head.contains("\n-") && line.starts_with("multi") {
                report.require(&format!("{}: {line}", self.name), false, head.escape_debug());
            }
        }
        report.at_most(&format!("{}: resident, at most", self.name), highest.0, RESIDENT_PERCENT_MAX, "%");
        report.note(format!(
            "{}: most for `{}`; {:.1?} for `{}`; not for it: {}",
            self.name,
            highest.1,
            slowest.0,
            slowest.1,
            unsuited.join(" ")
        ));
        Ok(())
    }

    fn request(&mut self, line: &str, other: &str) -> Result<Vec<u8>> {
        let mut request = Vec::new();
        for command in line.split(" ; ") {
            let words =
                command.split(' ').map(|word| self.argument(word, other)).collect::<Result<Vec<_>>>()?;
            encode(&words, &mut request);
        }
        Ok(request)
    }

    fn argument(&mut self, word: &str, other: &str) -> Result<Vec<u8>> {
        Ok(match word {
            "OTHER" => other.into(),
            "MOST" => (self.len - 10).to_string().into(),
            "LARGE" => vec![b'v'; VALUE_BYTES as usize],
            "DUMP" | "JSON.GET" => match self.client.command(&[word, &self.key])? {
                Reply::Bulk(payload) => payload,
                other => return Err(format!("{word}: {other:?}").into()),
            },
            _ if word.contains("KEYS") => word.into(),
            _ => word.replace("KEY", &self.key).replace("FIRST", &element(1)).into(),
        })
    }
}

/// What the nodes say of their memory.
fn memory_of(nodes: &[Node]) -> String {
    let info = |node: &Node| exchange(&node.address, b"INFO memory\r\n").unwrap_or_default();
    nodes.iter().map(|node| String::from_utf8_lossy(&info(node)).replace("\r\n", " ") + "\n").collect()
}

/// The replies to a request, which are too long to decode piece by piece.
fn exchange(node: &NodeAddress, request: &[u8]) -> Result<Vec<u8>> {
    let (mut stream, mut replies) = (TcpStream::connect(node.resp)?, Vec::new());
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(request)?;
    stream.write_all(b"QUIT\r\n")?;
    stream.read_to_end(&mut replies)?;
    if replies.ends_with(b"+OK\r\n") { Ok(replies) } else { Err("the node has closed the connection".into()) }
}

/// Replies of twice the limit, on a node that is half full.
fn read_over_http(context: &Context, report: &mut Report) -> Result<()> {
    const READS: usize = 300;
    let cluster = start(context, 1)?;
    let node = &cluster.nodes[0].address;
    TYPES[0].fill(&mut connect(node)?, "other", LIMIT / 2)?;
    super::clients::set(node, "k", MEGABYTE)?;
    let list = |item| vec![item; READS].join(",");
    for (path, body) in [
        ("/redis", format!(r#"["MGET",{}]"#, list(r#""k""#))),
        ("/redis/pipeline", format!(r#"[["MGET",{}]]"#, list(r#""k""#))),
        ("/redis/multi-exec", format!("[{}]", list(r#"["GET","k"]"#))),
        ("/api/stores/default/batch", format!(r#"{{"operations":[{}]}}"#, list(r#"{"op":"get","key":"k"}"#))),
    ] {
        reset_peaks(&cluster.nodes)?;
        let reply = HttpClient::new(node.http, TIMEOUT).request("POST", path, body.as_bytes())?;
        report.at_least(&format!("{path}: read"), (reply.body.len() / MEGABYTE) as f64, READS as f64, "MB");
        report.at_most(
            &format!("{path}: resident"),
            peak_beyond(&cluster.nodes, READS * MEGABYTE),
            RESIDENT_PERCENT_MAX,
            "%",
        );
    }
    Ok(())
}

/// First waits for the memory of the last request or reply to be returned.
fn reset_peaks(nodes: &[Node]) -> Result<()> {
    let started = Instant::now();
    for pid in nodes.iter().flat_map(Node::pid) {
        let resident = || released_resident(pid, "VmRSS:").ok();
        while resident() > Some(LIMIT * 6 / 5) && started.elapsed() < Duration::from_secs(3) {
            std::thread::sleep(Duration::from_millis(10));
        }
        // A node that has left has no memory.
        std::fs::write(format!("/proc/{pid}/clear_refs"), "5")
            .or_else(|error| resident().map_or(Ok(()), |_| Err(error)))?;
    }
    Ok(())
}

/// The highest peak of any node without so many bytes, in percent of the limit.
fn peak_beyond(nodes: &[Node], bytes: usize) -> f64 {
    let peaks = nodes.iter().flat_map(Node::pid).flat_map(|pid| released_resident(pid, "VmHWM:"));
    peaks.max().map_or(f64::INFINITY, |peak| percent(peak.saturating_sub(bytes as u64)))
}

fn percent(bytes: u64) -> f64 {
    bytes as f64 * 100.0 / LIMIT as f64
}
