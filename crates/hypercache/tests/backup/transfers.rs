//! A backup is one point in time: under transfers between accounts on different nodes, their total stays.

use crate::process::Process;
use crate::support::{Wait, program};
use crate::{address, backup, cluster, restore, scratch_file, succeeds};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::JoinHandle;
use stdx::Random;

const ACCOUNTS: u64 = 2_000;
const BALANCE: i64 = 1_000;
const TOTAL: i64 = ACCOUNTS as i64 * BALANCE;
const BACKUPS: usize = 6;
const CLIENTS: usize = 6;
const SCRIPT: &str = "redis.call('decrby', KEYS[1], ARGV[1]) return redis.call('incrby', KEYS[2], ARGV[1])";

#[derive(Default)]
struct Load {
    is_over: AtomicBool,
    transfers: AtomicU64,
}

fn accounts() -> Vec<String> {
    (0..ACCOUNTS).map(|number| format!("account:{number}")).collect()
}

fn total(node: &Process) -> i64 {
    let accounts = accounts();
    let words: Vec<&str> = ["MGET"].into_iter().chain(accounts.iter().map(String::as_str)).collect();
    node.client().ask(&words).split(' ').map(|balance| balance.parse::<i64>().expect(balance)).sum()
}

fn start_transfers(node: &Process, seed: u64, load: Arc<Load>) -> JoinHandle<()> {
    let mut client = node.client();
    let mut random = Random::seeded(seed);
    std::thread::spawn(move || {
        while !load.is_over.load(Relaxed) {
            let [from, to] = [(); 2].map(|()| format!("account:{}", random.below(ACCOUNTS)));
            // Large amounts, so that half transfers do not cancel out.
            let amount = random.below(1 << 40).to_string();
            let reply = if random.chance(0.5) {
                client.ask(&["EVAL", SCRIPT, "2", &from, &to, &amount])
            } else {
                let (debit, credit) = (format!("DECRBY {from} {amount}"), format!("INCRBY {to} {amount}"));
                client.check(&[("MULTI", "OK"), (&debit, "QUEUED"), (&credit, "QUEUED")]);
                client.ask(&["EXEC"])
            };
            assert!(reply.split(' ').all(|balance| balance.parse::<i64>().is_ok()), "{reply}");
            load.transfers.fetch_add(1, Relaxed);
        }
    })
}

#[test]
fn backups_under_transfers_restore_to_the_right_total_on_one_node_and_on_five() {
    let source = cluster(3, &[]);
    let one = cluster(1, &[]);
    let accounts = accounts();
    let balance = BALANCE.to_string();
    let pairs = accounts.iter().flat_map(|account| [account.as_str(), &balance]);
    assert_eq!(source[0].client().ask(&["MSET"].into_iter().chain(pairs).collect::<Vec<_>>()), "OK");
    let load = Arc::new(Load::default());
    let start = |nth: usize| start_transfers(&source[nth % 3], nth as u64, Arc::clone(&load));
    let clients: Vec<_> = (0..CLIENTS).map(start).collect();
    let files = [(); BACKUPS].map(|()| scratch_file());
    for (file, node) in files.iter().zip(source.iter().cycle()) {
        let before = load.transfers.load(Relaxed);
        let wait = Wait::begin();
        while load.transfers.load(Relaxed) < before + 50 {
            assert!(wait.has_time_left(), "transfers have stopped");
        }
        succeeds(&mut backup(file, node));
    }
    let url = format!("redis://{}", address(&source[0]));
    succeeds(program().args(["import", &url, "--scan", "--to", &address(&one[0])]));
    load.is_over.store(true, Relaxed);
    clients.into_iter().for_each(|client| client.join().expect("no transfer fails"));
    assert_ne!(total(&one[0]), TOTAL, "a copy key by key must fail this check");
    assert_eq!(total(&source[0]), TOTAL);
    drop(source);
    for target in [one, cluster(5, &[])] {
        for (file, node) in files.iter().zip(target.iter().cycle()) {
            succeeds(restore(file, node).arg("--flush"));
            assert_eq!(total(&target[0]), TOTAL, "on {} nodes", target.len());
        }
    }
}
