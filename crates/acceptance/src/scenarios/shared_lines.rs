//! Counts writes to cache lines that workers share, in the real server under a Valgrind tool.
//!
//! Six workers take turns, one request each, on partitions of their own. A line that every request writes
//! then changes hands once per request, on any number of cores. The figure of a workload is that of its
//! busiest line, since that one bounds the throughput.

mod tool;

use harness::Result;
use harness::cluster::{Cluster, Node, Options};
use harness::context::Context;
use harness::placement::keys_by_primary;
use harness::report::Report;
use harness::resp_client::{Reply, RespClient, encode};
use harness::values;
use std::path::Path;
use std::time::Duration;
use stdx::PartitionId;

/// More than the four that use two replicated partitions, whose small buffers may be neighbours.
const WORKERS: usize = 6;
const PARTITIONS: u16 = 64;
const TIMEOUT: Duration = Duration::from_secs(180);
/// Writes per 100 requests that batched counters and timers may cause. A line that only two workers write
/// with every request has 33.
const WRITES_MAX: f64 = 10.0;
/// Enough that a worker's first pages from the allocator do not matter.
const ROUNDS: u64 = 250;
const UNIT: &str = "per 100";
/// Enough for the evictor to shard its inbox.
const CACHED_KEYS: usize = 9_000;
const LIBRARY: &str =
    "#!lua name=l\nredis.register_function('f', function(k) return redis.call('INCR', k[1]) end)";

/// A name, and the commands of one request. `@` and `%` are the hash tags of the client's two partitions,
/// `#` is a number that is new for each key that is set, and `$` is a real value.
type Workload = (&'static str, &'static str);

const STRINGS: &[Workload] = &[
    ("SET", "SET @k value"),
    ("GET", "GET @k"),
    ("SET of a new key with a TTL", "SET @# value EX 1000"),
    ("SET and DEL", "SET @d value; DEL @d"),
];
const OTHERS: &[Workload] = &[
    ("MSET and MGET", "MSET @k 1 %k 2; MGET @k %k"),
    ("collections", "HSET @h # v; LPUSH @l v; RPOP @l; SADD @s #; ZADD @z # #; XADD @x * f v; HGET @h #"),
    ("MULTI", "WATCH @n; MULTI; INCR @n; INCR %n; EXEC"),
    ("EVAL", "EVAL redis.call('INCR',KEYS[1])redis.call('INCR',ARGV[1]) 1 @n %n"),
    // The digest of `return 1`.
    ("EVALSHA and FCALL", "EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 1 @n; FCALL f 1 @n"),
];

/// Runs all workloads, on one node and on one of two.
pub(crate) fn run(context: &Context) -> Result<Report> {
    if !tool::is_available() {
        return Ok(Report::skipped("needs valgrind and pkg-config"));
    }
    // At the level of the server's own directory, so that the clusters get their usual place.
    let dir = tempfile::tempdir_in(context.binary.canonicalize()?.with_file_name(".."))?;
    let program = tool::build(dir.path(), &context.binary)?;
    let mut report = alone(context, &program)?;
    report.append(full(context, &program)?);
    report.append(in_cluster(context, &program)?);
    Ok(report)
}

fn options() -> Options {
    Options::nodes(1)
        .flag("--io-threads", &WORKERS.to_string())
        .flag("--partitions", &PARTITIONS.to_string())
        .flag("--io-backend", "epoll")
        // Valgrind makes everything slow.
        .flag("--slowlog-log-slower-than", "-1")
        .flag("--lease-ms", "30000")
        .flag("--lease-renew-ms", "3000")
        .flag("--raft-heartbeat-ms", "500")
        .flag("--raft-election-min-ms", "2000")
        .flag("--raft-election-max-ms", "4000")
        .flag("--forward-timeout-ms", "60000")
}

fn alone(context: &Context, program: &Path) -> Result<Report> {
    let cluster = Cluster::start(program, &options())?;
    cluster.wait_settled(1, TIMEOUT)?;
    let mut count = Count::new(context, program, &cluster.nodes[0])?;
    count.connect_alone(&cluster.nodes[0])?;
    count.check("alone", &[STRINGS, OTHERS].concat())?;

    count.send(0, "FLUSHALL; CONFIG SET maxmemory 1gb maxmemory-policy volatile-lru")?;
    let sets: Vec<String> =
        (0..CACHED_KEYS).map(|number| format!("SET old:{number} value EX 1000")).collect();
    sets.chunks(500).try_for_each(|sets| count.send(0, &sets.join("; ")))?;
    count.check("below maxmemory", STRINGS)?;
    count.fill()?;
    let before = count.clients[0].figure("stats", "evicted_keys")?;
    count.rounds = count.rounds.max(ROUNDS);
    count.check("evicting", &STRINGS[2..3])?;
    let evicted = count.clients[0].figure("stats", "evicted_keys")? - before;
    count.report.at_least("keys evicted meanwhile", evicted as f64, count.rounds as f64, "");
    Ok(count.report)
}

/// A cache that is full of real values, compresses them, and keeps a log.
fn full(context: &Context, program: &Path) -> Result<Report> {
    const BATCH_KEYS: usize = 200;
    let Some(corpora) = values::all(&context.root)? else { return Ok(Report::skipped(values::MISSING)) };
    let options = options()
        .flag("--appendonly", "yes")
        .flag("--maxmemory", "24mb")
        .flag("--maxmemory-policy", "allkeys-lru");
    let cluster = Cluster::start(program, &options)?;
    cluster.wait_settled(1, TIMEOUT)?;
    let mut count = Count::new(context, program, &cluster.nodes[0])?;
    count.values = values::mixed(corpora.iter());
    count.connect_alone(&cluster.nodes[0])?;
    while count.clients[0].figure("stats", "evicted_keys")? < CACHED_KEYS as u64 {
        count.send(0, &["SET old:# $ EX 1000"; BATCH_KEYS].join("; "))?;
    }
    let compressed = count.clients[0].figure("memory", "compressed_keys")?;
    count.report.at_least("full: compressed keys", compressed as f64, CACHED_KEYS as f64, "");
    count.rounds = count.rounds.max(ROUNDS);
    count.check(
        "full, with a log",
        &[("SET of a new key", "SET @# $ EX 1000"), ("SET and GET", "SET @# $; GET @#")],
    )?;
    Ok(count.report)
}

fn in_cluster(context: &Context, program: &Path) -> Result<Report> {
    let mut cluster = Cluster::formed(&context.binary, &options())?;
    cluster.add_node_of(program)?;
    cluster.wait_settled(2, TIMEOUT)?;
    let (other, measured) = (&cluster.nodes[0], &cluster.nodes[1]);
    let placed = keys_by_primary(&other.address, &measured.address.name, 128)?;
    // A partition is replicated by one worker. Take one of each worker's.
    let choose = |keys: &[String]| {
        let of = |worker| keys.iter().find(|key| partition_of(key) % WORKERS == worker).cloned();
        (0..WORKERS).map(of).collect::<Option<Vec<_>>>().ok_or("a worker has no partition")
    };
    let mut count = Count::new(context, program, measured)?;
    count.tags = [choose(&placed.there)?, choose(&placed.elsewhere)?];
    let common = count.tags[0][0].clone();
    count.connect(measured, &common)?;
    count.check("replicated", &[STRINGS, OTHERS].concat())?;
    count.tags.reverse();
    count.check("forwarded", &STRINGS[..2])?;
    count.tags.reverse();
    count.connect(other, &common)?;
    count.check("from another node", &[&STRINGS[..2], OTHERS].concat())?;
    Ok(count.report)
}

fn partition_of(tag: &str) -> usize {
    usize::from(PartitionId::of_key(tag.as_bytes(), PARTITIONS).0)
}

/// The measurements of one server.
struct Count<'a> {
    program: &'a Path,
    pid: u32,
    clients: Vec<RespClient>,
    /// For `@` and `%`, by client.
    tags: [Vec<String>; 2],
    /// Lines that fewer workers use are left out.
    sharers_min: usize,
    rounds: u64,
    /// For `$`.
    values: values::Values,
    sent: u64,
    report: Report,
}

impl<'a> Count<'a> {
    fn new(context: &Context, program: &'a Path, node: &Node) -> Result<Count<'a>> {
        let mut client = RespClient::connect(node.address.resp, TIMEOUT)?;
        accept(client.command(&["SCRIPT", "LOAD", "return 1"])?)?;
        accept(client.command(&["FUNCTION", "LOAD", LIBRARY])?)?;
        Ok(Count {
            program,
            pid: node.pid()?,
            clients: Vec::new(),
            tags: Default::default(),
            sharers_min: WORKERS,
            rounds: context.rounds(ROUNDS, 100),
            values: Vec::new(),
            sent: 0,
            report: Report::default(),
        })
    }

    /// Connects one client to each worker of `node`, and shows that the count finds a key that all write.
    fn connect(&mut self, node: &Node, tag: &str) -> Result<()> {
        /// Clients are dealt out in turn, but a worker in a long turn is passed over.
        const ATTEMPTS_MAX: usize = 5;
        for _ in 0..ATTEMPTS_MAX {
            let clients = (0..WORKERS).map(|_| RespClient::connect(node.address.resp, TIMEOUT));
            self.clients = clients.collect::<std::io::Result<_>>()?;
            let line = self.busiest(&format!("INCR {{{tag}}}same"))?;
            if self.rate(&line) >= 90.0 {
                self.report.require("the count finds a key that all write", true, self.rate(&line));
                return Ok(());
            }
        }
        Err("the count misses a key that all workers write".into())
    }

    fn connect_alone(&mut self, node: &Node) -> Result<()> {
        // Neighbouring partitions, whose locks are the most likely to share a line.
        let tag = |id| (0..u32::MAX).map(|number| number.to_string()).find(|tag| partition_of(tag) == id);
        self.tags = [0, WORKERS].map(|first| (first..first + WORKERS).filter_map(tag).collect());
        // In a further partition, since another worker than its client's may allocate that one's table.
        self.connect(node, &tag(2 * WORKERS).ok_or("a partition has no tag")?)?;
        self.sharers_min = 2;
        Ok(())
    }

    fn check(&mut self, setting: &str, workloads: &[Workload]) -> Result<()> {
        for (name, request) in workloads {
            let (name, line) = (format!("{setting}: {name}"), self.busiest(request)?);
            self.report.at_most(&name, self.rate(&line), WRITES_MAX, UNIT);
            if self.rate(&line) > WRITES_MAX {
                self.report.note(format!("{name}: {} workers, in {}", line.workers, line.place));
            }
        }
        Ok(())
    }

    /// Makes the cache large and full, with only its small keys evictable.
    fn fill(&mut self) -> Result<()> {
        /// Partitions report their sizes in steps, so keys are evicted some hundreds at a time.
        const BATCH_KEYS: usize = 1_000;
        const BATCHES_MAX: usize = 50;
        const STREAK: usize = 3;
        const STEP_BYTES: usize = 64 * 1024;
        self.send(0, "SETRANGE ballast 64000000 x")?;
        let used = self.clients[0].figure("memory", "used_memory")?;
        for limit in (1..used).rev().step_by(STEP_BYTES) {
            self.send(0, &format!("CONFIG SET maxmemory {limit}; SET @k value"))?;
            if self.clients[0].figure("stats", "evicted_keys")? > 0 {
                break;
            }
        }
        // The estimate of the overhead may still fall, which makes room.
        let (mut evicted, mut streak) = (0, 0);
        for batch in 0..BATCHES_MAX {
            let sets: Vec<_> =
                (0..BATCH_KEYS).map(|key| format!("SET new:{batch}:{key} value EX 1000")).collect();
            self.send(0, &sets.join("; "))?;
            let before = std::mem::replace(&mut evicted, self.clients[0].figure("stats", "evicted_keys")?);
            streak = if evicted > before { streak + 1 } else { 0 };
            if streak == STREAK {
                return Ok(());
            }
        }
        Err("new keys evict no old ones".into())
    }

    fn rate(&self, line: &tool::Line) -> f64 {
        f64::from(line.writes) * 100.0 / (self.rounds as f64 * WORKERS as f64)
    }

    fn busiest(&mut self, request: &str) -> Result<tool::Line> {
        const WARM_UP_ROUNDS: u64 = 4;
        self.measure(request, WARM_UP_ROUNDS)?;
        let mut lines = self.measure(request, self.rounds)?;
        lines.retain(|line| line.workers >= self.sharers_min);
        Ok(lines.into_iter().max_by_key(|line| line.writes).unwrap_or_default())
    }

    fn measure(&mut self, request: &str, rounds: u64) -> Result<Vec<tool::Line>> {
        (0..rounds).flat_map(|_| 0..WORKERS).try_for_each(|client| self.send(client, request))?;
        tool::take(self.program, self.pid, WORKERS)
    }

    fn send(&mut self, client: usize, request: &str) -> Result<()> {
        let [first, second] = self.tags.each_ref().map(|tags| format!("{{{}}}", tags[client]));
        let (client, mut bytes) = (&mut self.clients[client], Vec::new());
        for (nth, command) in request.split("; ").enumerate() {
            self.sent += u64::from(nth == 0 || command.starts_with("SET "));
            let command =
                command.replace('#', &self.sent.to_string()).replace('@', &first).replace('%', &second);
            let value = || &self.values[self.sent as usize % self.values.len()][..];
            let words = command.split(' ').map(|word| if word == "$" { value() } else { word.as_bytes() });
            encode(&words.collect::<Vec<_>>(), &mut bytes);
        }
        client.send(&bytes)?;
        request.split("; ").try_for_each(|_| accept(client.receive()?))
    }
}

fn accept(reply: Reply) -> Result<()> {
    match reply {
        Reply::Error(error) => Err(error.into()),
        Reply::Array(replies) => replies.into_iter().try_for_each(accept),
        _ => Ok(()),
    }
}
