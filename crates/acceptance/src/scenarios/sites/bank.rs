//! Transfers between accounts that begin at 0, and reads of them all.

use super::{connect, text};
use harness::Result;
use harness::multi_key::pipeline;
use harness::resp_client::{Reply, RespClient};
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

const ACCOUNTS: u64 = 50;
/// Each transfer also adds one to one of these, and an element to a list.
const COUNTERS: u64 = 8;
const PAUSE: Duration = Duration::from_millis(5);

#[derive(Default)]
pub(super) struct Bank {
    pub(super) transfers: AtomicU64,
    pub(super) audits: AtomicU64,
    pub(super) wrong_audits: AtomicU64,
    begun: AtomicU64,
}

fn sum(client: &mut RespClient, prefix: &str, count: u64) -> Result<i64> {
    let words: Vec<String> =
        ["MGET".to_owned()].into_iter().chain((0..count).map(|it| format!("{prefix}{it}"))).collect();
    let Reply::Array(all) = client.command(&words)? else { return Err("MGET has failed".into()) };
    all.iter().filter(|it| **it != Reply::Nil).map(|it| Ok(text(it).parse::<i64>()?)).sum()
}

/// The total of the accounts, and the transfers that a server has.
pub(super) fn totals(address: SocketAddr) -> Result<(i64, u64)> {
    let client = &mut connect(address)?;
    Ok((sum(client, "account", ACCOUNTS)?, sum(client, "transfers", COUNTERS)?.unsigned_abs()))
}

impl Bank {
    /// Runs `play` beside a writer and an auditor at each of these addresses.
    pub(super) fn during<T>(
        &self,
        writers: &[SocketAddr],
        auditors: &[SocketAddr],
        play: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        let is_over = &AtomicBool::new(false);
        std::thread::scope(|scope| {
            for (at, &address) in writers.iter().chain(auditors).enumerate() {
                let step = if at < writers.len() { Bank::transfer } else { Bank::audit };
                scope.spawn(move || {
                    // Its node may be down, and a failed request counts for nothing.
                    let mut client = None;
                    while !is_over.load(Relaxed) {
                        client = client
                            .or_else(|| connect(address).ok())
                            .and_then(|mut it| step(self, &mut it).ok().map(|()| it));
                        std::thread::sleep(if client.is_some() { PAUSE } else { 10 * PAUSE });
                    }
                });
            }
            let outcome = play();
            is_over.store(true, Relaxed);
            outcome
        })
    }

    fn transfer(&self, client: &mut RespClient) -> Result<()> {
        let number = self.begun.fetch_add(1, Relaxed);
        let (from, to, counter) = (number % ACCOUNTS, number / 7 % ACCOUNTS, number % COUNTERS);
        let lines = format!(
            "MULTI;DECRBY account{from} {number};INCRBY account{to} {number};INCR transfers{counter};RPUSH ledger{counter} {number};EXEC"
        );
        let Some(Reply::Array(_)) = pipeline(client, &lines.split(';').collect::<Vec<_>>())?.pop() else {
            return Err("refused".into());
        };
        self.transfers.fetch_add(1, Relaxed);
        Ok(())
    }

    fn audit(&self, client: &mut RespClient) -> Result<()> {
        self.wrong_audits.fetch_add((sum(client, "account", ACCOUNTS)? != 0).into(), Relaxed);
        self.audits.fetch_add(1, Relaxed);
        Ok(())
    }
}
