//! One node at a time is killed, hangs, stops or is isolated, while clients that never retry work at another.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::context::Context;
use harness::network::{Network, play_on_hosts};
use harness::report::Report;
use harness::resp_client::RespClient;
use stdx::Random;
use workload::ExactlyOnce;

use super::faults::{Fault, Trouble};
use super::multi_key::{exchange, lock};
use super::{CALM, FAULT_MS_MAX, FAULT_MS_MIN, HEAL_TIMEOUT};

const NODES: usize = 3;
const CLIENTS: usize = 12;
const KINDS: [Fault; 4] = [Fault::Kill, Fault::Pause, Fault::Restart, Fault::Isolated];
const PACE: Duration = Duration::from_millis(2);
const SHOWN_MAX: usize = 10;

pub(crate) fn run(context: &Context) -> Result<Report> {
    play_on_hosts(NODES, |network| {
        let mut cluster = Cluster::formed(&context.binary, &Options::on_hosts(network.nodes()))?;
        let workload = Mutex::new(ExactlyOnce::new(context.seed));
        let mut random = Random::seeded(context.seed);
        let mut report = Report::default();
        let (rounds, mut resolved) = (context.rounds(200, 8) as usize, 0);
        for round in 0..rounds {
            let leader = cluster.nodes[0].status()?.leader;
            let leader = cluster
                .nodes
                .iter()
                .position(|it| Some(&it.address.name) == leader.as_ref())
                .ok_or("no leader")?;
            let mut trouble = Trouble::new(KINDS[round / 2 % KINDS.len()], NODES, &mut random);
            trouble.victim = (leader + round % 2) % NODES;
            let home = cluster.nodes[(trouble.victim + 1 + random.below(2) as usize) % NODES].address.resp;
            let count = || RespClient::connect(home, HEAL_TIMEOUT)?.figure("hypercache", "doubts_resolved");
            let before = count()?;
            let lasts = Duration::from_millis(FAULT_MS_MIN + random.below(FAULT_MS_MAX - FAULT_MS_MIN));
            let pause = beside_clients(&workload, home, || suffer(&mut cluster, network, trouble, lasts))?;
            resolved += count()? - before;
            println!(
                "   {trouble}{} for {lasts:.1?}: a pause of {pause:.2?}",
                if round % 2 == 0 { ", the leader," } else { "" }
            );
            if !lock(&workload).violations.is_empty() {
                break;
            }
        }
        let mut workload = lock(&workload);
        let mut connection = RespClient::connect(cluster.nodes[0].address.resp, HEAL_TIMEOUT)?;
        let replies = exchange(&mut connection, &workload.begin_audit(0))?;
        workload.receive(0, &replies);
        report.note(format!(
            "seed {}; {rounds} failures, {} commands, {} jobs",
            context.seed, workload.answered, workload.jobs
        ));
        workload.violations.iter().take(SHOWN_MAX).for_each(|it| report.note(it));
        report.exactly("errors, wrong replies and lost jobs", workload.violations.len() as u64, 0);
        report.at_least("lost answers whose outcome was found out", resolved as f64, 1.0, "");
        report.exactly("bytes of completion records when idle", bytes_when_idle(&cluster)?, 0);
        Ok(report)
    })
}

fn suffer(cluster: &mut Cluster, network: &Network, trouble: Trouble, lasts: Duration) -> Result<()> {
    sleep(CALM);
    trouble.begin(cluster, network)?;
    network.lose(&trouble.losses(NODES, network.clients()))?;
    sleep(lasts);
    trouble.end(cluster, network)?;
    network.lose(&[])?;
    // A node that is back may still be declared down for its absence.
    sleep(CALM);
    cluster.wait_settled(NODES, HEAL_TIMEOUT).map(drop)
}

/// Returns the longest wait of a client.
fn beside_clients(
    workload: &Mutex<ExactlyOnce>,
    home: std::net::SocketAddr,
    play: impl FnOnce() -> Result<()>,
) -> Result<Duration> {
    let stop = AtomicBool::new(false);
    let work = |client| -> Result<Duration> {
        let mut connection = RespClient::connect(home, HEAL_TIMEOUT)?;
        let mut longest = Duration::ZERO;
        while !stop.load(Relaxed) {
            let (pipeline, began) = (lock(workload).begin(client), Instant::now());
            let replies = exchange(&mut connection, &pipeline)?;
            longest = longest.max(began.elapsed());
            lock(workload).receive(client, &replies);
            sleep(PACE);
        }
        Ok(longest)
    };
    thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS).map(|client| scope.spawn(move || work(client))).collect();
        let played = play();
        stop.store(true, Relaxed);
        played?;
        clients.into_iter().try_fold(Duration::ZERO, |longest, it| {
            Ok(longest.max(it.join().expect("a client does not panic")?))
        })
    })
}

/// The records of a sender that has died stay for some time.
fn bytes_when_idle(cluster: &Cluster) -> Result<u64> {
    let deadline = Instant::now() + HEAL_TIMEOUT;
    loop {
        let of =
            |resp| RespClient::connect(resp, HEAL_TIMEOUT)?.figure("transactions", "completion_record_bytes");
        let bytes = cluster.nodes.iter().map(|node| of(node.address.resp)).sum::<Result<u64>>()?;
        if bytes == 0 || Instant::now() > deadline {
            return Ok(bytes);
        }
        sleep(CALM);
    }
}
