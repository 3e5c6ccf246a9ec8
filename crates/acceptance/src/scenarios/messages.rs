//! Pub/sub while nodes fail: no message arrives twice, and a subscriber that misses some is disconnected.

mod transactions;

use harness::Result;
use harness::cluster::{Cluster, FORM_TIMEOUT, Options};
use harness::context::Context;
use harness::report::Report;
use harness::resp_client::{Reply, RespClient};
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::{self, sleep};
use std::time::Duration;

const NODES: usize = 3;
const PUBLISHERS: usize = 8;
const PACE: Duration = Duration::from_millis(1);
const CALM: Duration = Duration::from_millis(300);
const PAUSE: Duration = Duration::from_secs(3);
/// A subscriber has everything once nothing has come for this long.
const QUIET: Duration = Duration::from_secs(1);
/// Publishers are at the first node, and faults strike the last.
const VICTIM: usize = 2;

/// What a subscriber has seen of a fault.
struct Heard {
    twice: u64,
    missed: u64,
    is_disconnected: bool,
}

pub(crate) fn run(context: &Context) -> Result<Report> {
    type Fault = fn(&mut Cluster) -> Result<()>;
    let mut cluster = Cluster::formed(&context.binary, &Options::nodes(NODES))?;
    let mut report = Report::default();
    let faults: [(&str, Fault); 3] = [("restarts", restart), ("dies", kill), ("pauses", pause)];
    for (name, fault) in faults {
        for (node, whose) in [(0, "the publishers' node"), (1, "another healthy node")] {
            let heard = listen(&mut cluster, node, fault)?;
            let name = format!("a node {name}, subscriber at {whose}");
            report.exactly(&format!("{name}: messages twice"), heard.twice, 0);
            report.exactly(&format!("{name}: missed"), heard.missed, 0);
        }
    }
    let heard = listen(&mut cluster, VICTIM, pause)?;
    report.exactly("the subscriber's node pauses: messages twice", heard.twice, 0);
    let seen = format!("missed {}, disconnected: {}", heard.missed, heard.is_disconnected);
    report.require("it misses none, or is disconnected", heard.missed == 0 || heard.is_disconnected, seen);
    transactions::check(context, &mut cluster, &mut report)?;
    Ok(report)
}

fn restart(cluster: &mut Cluster) -> Result<()> {
    cluster.nodes[VICTIM].terminate()?;
    cluster.nodes[VICTIM].start()
}

fn kill(cluster: &mut Cluster) -> Result<()> {
    cluster.nodes[VICTIM].kill()?;
    cluster.wait_settled(NODES - 1, FORM_TIMEOUT)?;
    cluster.nodes[VICTIM].start()
}

fn pause(cluster: &mut Cluster) -> Result<()> {
    cluster.nodes[VICTIM].pause()?;
    sleep(PAUSE);
    cluster.nodes[VICTIM].resume()
}

/// Subscribes at `node`, and has messages published before, during and after a fault.
fn listen(cluster: &mut Cluster, node: usize, fault: fn(&mut Cluster) -> Result<()>) -> Result<Heard> {
    let mut subscriber = RespClient::connect(cluster.nodes[node].address.resp, QUIET)?;
    subscriber.command(&["SUBSCRIBE", "news"])?;
    let (address, stop) = (cluster.nodes[0].address.resp, &AtomicBool::new(false));
    let publish = |publisher: usize| -> std::io::Result<Vec<Vec<u8>>> {
        let (mut client, mut published) = (RespClient::connect(address, FORM_TIMEOUT)?, Vec::new());
        for message in
            (0u64..).map(|number| format!("{publisher}:{number}")).take_while(|_| !stop.load(Relaxed))
        {
            if let Reply::Integer(_) = client.command(&["PUBLISH", "news", &message])? {
                published.push(message.into_bytes());
            }
            sleep(PACE);
        }
        Ok(published)
    };
    let published = thread::scope(|scope| -> Result<Vec<Vec<u8>>> {
        let publishers: Vec<_> = (0..PUBLISHERS).map(|number| scope.spawn(move || publish(number))).collect();
        sleep(CALM);
        let healed = fault(cluster).and_then(|()| cluster.wait_settled(NODES, FORM_TIMEOUT));
        sleep(CALM);
        stop.store(true, Relaxed);
        healed?;
        let joined =
            publishers.into_iter().map(|publisher| publisher.join().expect("publishers do not panic"));
        Ok(joined.collect::<std::io::Result<Vec<_>>>()?.concat())
    })?;
    let (mut received, mut twice) = (BTreeSet::new(), 0);
    let is_disconnected = loop {
        match subscriber.receive() {
            Ok(Reply::Array(parts)) => match &parts[..] {
                [_, _, Reply::Bulk(message)] => twice += u64::from(!received.insert(message.clone())),
                _ => return Err(format!("the subscriber got {parts:?}").into()),
            },
            Ok(other) => return Err(format!("the subscriber got {other:?}").into()),
            Err(error) => break error.kind() != ErrorKind::WouldBlock,
        }
    };
    if published.is_empty() {
        return Err("nothing was published".into());
    }
    let missed = published.iter().filter(|message| !received.contains(*message)).count() as u64;
    Ok(Heard { twice, missed, is_disconnected })
}
