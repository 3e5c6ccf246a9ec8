//! Thousands of clients want the same keys of three nodes that are 1 ms apart, and none gets an error.

use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::context::Context;
use harness::report::Report;
use harness::resp_client::{Reply, RespClient, encode};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::sync::OnceLock;
use std::thread;
use std::time::{Duration, Instant};
use stdx::Random;

const NODES: usize = 3;
const CLIENTS: [usize; 3] = [30, 300, 3_000];
const TIMEOUT: Duration = Duration::from_secs(120);
const LISTS: u64 = 30;
/// How many jobs are pushed in one pipeline, and the pause after it.
const JOBS: [(usize, Duration); 2] = [(1, Duration::from_millis(20)), (300, Duration::from_millis(1_500))];
const ADD_JOB: &str = "local id = redis.call('INCR', KEYS[1]) redis.call('HSET', 'job:' .. id, 'state', 'new') \
    redis.call('LPUSH', KEYS[2], id) redis.call('XADD', KEYS[3], '*', 'added', id) return id";

/// Makes the commands of one request. The argument `#` stands for [`ADD_JOB`].
type Load = fn(&mut Random) -> Vec<String>;

const LOADS: &[(&str, Load)] = &[
    ("MSET of 20 keys out of 500", |random| {
        let pairs: Vec<String> = (0..20).map(|_| format!("key:{} v", random.below(500))).collect();
        vec![format!("MSET {}", pairs.join(" "))]
    }),
    ("MULTI on 2 keys out of 100", |random| {
        let [from, to] = ["DECR", "INCR"].map(|command| format!("{command} account:{}", random.below(100)));
        vec!["MULTI".to_owned(), from, to, "EXEC".to_owned()]
    }),
    ("script that adds a job to one queue", |_| vec!["EVAL # 3 queue:id queue:wait queue:events".to_owned()]),
    ("pipeline of 10 ZADD on 10,000 keys", |random| {
        (0..10).map(|_| format!("ZADD sorted:{} 1 m", random.below(10_000))).collect()
    }),
];

/// Each load runs for one second for each round.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?;
    let options = Options { round_trip: Duration::from_millis(1), ..Options::nodes(NODES) };
    let cluster = Cluster::formed(&context.binary, &options)?;
    let connect = |number: usize| RespClient::connect(cluster.nodes[number % NODES].address.resp, TIMEOUT);
    let mut clients = (0..CLIENTS[2]).map(connect).collect::<std::io::Result<Vec<_>>>()?;
    let time = Duration::from_secs(context.rounds(10, 3));
    let mut report = Report::default();
    for (burst, period) in JOBS {
        let waited = idle_workers(&mut clients, burst, period, 2 * time, &mut report);
        report.require_ok(&format!("idle workers get no error, {burst} jobs at a time"), waited);
    }
    for (name, load) in LOADS {
        for count in CLIENTS {
            let name = format!("{name}, {count} clients");
            let rate = rate_of(&mut clients[..count], *load, time);
            let noted = rate.map(|rate| report.note(format!("{name}: {rate:.0} a second")));
            report.require_ok(&format!("{name}: no error"), noted);
        }
    }
    Ok(report)
}

fn rate_of(clients: &mut [RespClient], load: Load, time: Duration) -> Result<f64> {
    let answered = repeat(clients, time, |_, client, random, start| {
        exchange(client, &load(random))?;
        Ok(Some(start.elapsed()))
    })?;
    Ok(answered.len() as f64 / answered.iter().max().ok_or("no request")?.as_secs_f64())
}

/// One client pushes jobs, which hold their time, and all others wait on all lists.
fn idle_workers(
    clients: &mut [RespClient],
    burst: usize,
    period: Duration,
    time: Duration,
    report: &mut Report,
) -> Result<()> {
    let lists = (0..LISTS).map(|list| format!("list:{list}")).collect::<Vec<_>>().join(" ");
    let mut delays = repeat(clients, time, |number, client, random, start| {
        if number == 0 {
            // The last jobs must still find a worker.
            if start.elapsed() < time * 3 / 4 {
                let push = |_| format!("LPUSH list:{} {}", random.below(LISTS), start.elapsed().as_micros());
                exchange(client, &(0..burst).map(push).collect::<Vec<_>>())?;
            }
            thread::sleep(period);
            return Ok(None);
        }
        let Reply::Array(popped) = exchange(client, &[format!("BRPOP {lists} 2")])? else { return Ok(None) };
        let [_, Reply::Bulk(job)] = &popped[..] else { return Err(format!("BRPOP: {popped:?}").into()) };
        Ok(Some(start.elapsed().saturating_sub(Duration::from_micros(str::from_utf8(job)?.parse()?))))
    })?;
    delays.sort_unstable();
    let longest = delays.last().ok_or("no job was taken")?;
    report.note(format!(
        "{} jobs reached a worker after {:.1?} (median), {longest:.1?} at most",
        delays.len(),
        delays[delays.len() / 2]
    ));
    let left = exchange(&mut clients[0], &[format!("EXISTS {lists}")])?;
    report.require("no job is left", left == Reply::Integer(0), format!("{left:?}"));
    Ok(())
}

/// Has each client repeat `request` on a thread of its own, from one start; collects the times that it returns.
fn repeat(
    clients: &mut [RespClient],
    time: Duration,
    request: impl Fn(usize, &mut RespClient, &mut Random, Instant) -> Result<Option<Duration>> + Sync,
) -> Result<Vec<Duration>> {
    let start = OnceLock::<Instant>::new();
    let work = &|number: usize, client: &mut RespClient| {
        let mut random = Random::seeded(number as u64);
        let mut times = Vec::new();
        let start = *start.wait();
        while start.elapsed() < time {
            times.extend(request(number, client, &mut random, start).map_err(|error| error.to_string())?);
        }
        Ok::<_, String>(times)
    };
    thread::scope(|scope| {
        let threads: Vec<_> = clients
            .iter_mut()
            .enumerate()
            .map(|(number, client)| scope.spawn(move || work(number, client)))
            .collect();
        start.get_or_init(Instant::now);
        let mut times = Vec::new();
        for thread in threads {
            times.extend(thread.join().map_err(|_| "a client panicked")??);
        }
        Ok(times)
    })
}

/// The last reply to a pipeline. An error is returned once all have been read.
fn exchange(client: &mut RespClient, lines: &[String]) -> Result<Reply> {
    let mut bytes = Vec::new();
    for line in lines {
        encode(
            &line.split(' ').map(|word| if word == "#" { ADD_JOB } else { word }).collect::<Vec<_>>(),
            &mut bytes,
        );
    }
    client.send(&bytes)?;
    let mut replies = lines.iter().map(|_| client.receive()).collect::<std::io::Result<Vec<_>>>()?;
    if let Some(Reply::Error(text)) = replies.iter().find(|reply| matches!(reply, Reply::Error(_))) {
        return Err(text.as_str().into());
    }
    Ok(replies.pop().ok_or("no command")?)
}
