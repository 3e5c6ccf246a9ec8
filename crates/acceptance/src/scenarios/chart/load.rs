//! The clients of the pods. Each write is to a new key, so no later write can hide its loss.

use super::{PASSWORD, SERVER_NAME};
use harness::Result;
use harness::resp_client::{Reply, RespClient, encode};
use parking_lot::Mutex;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread::sleep;
use std::time::Duration;
use stdx::Random;

const TIMEOUT: Duration = Duration::from_secs(15);
const PACE: Duration = Duration::from_millis(5);
const PIPELINE: usize = 500;

/// A connection, with or without TLS.
pub(super) trait Stream: Read + Write {}

impl<T: Read + Write> Stream for T {}

/// What all clients have seen.
#[derive(Default)]
pub(super) struct Load {
    tls: Option<Arc<ClientConfig>>,
    next_key: AtomicU64,
    pub(super) acknowledged: Mutex<Vec<u64>>,
    /// Errors at pods that were not being stopped, wrong values anywhere, and failed probes.
    pub(super) errors: Mutex<Vec<String>>,
}

impl Load {
    pub(super) fn new(tls: Option<Arc<ClientConfig>>) -> Load {
        Load { tls, ..Load::default() }
    }

    /// Writes keys and reads those of all clients, until the pod is stopping and no longer answers.
    pub(super) fn run(&self, pod: SocketAddr, is_stopping: &AtomicBool) {
        while !is_stopping.load(Relaxed) {
            if let Err(error) = self.converse(pod)
                && !is_stopping.load(Relaxed)
            {
                self.errors.lock().push(format!("{pod}: {error}"));
                sleep(PACE);
            }
        }
    }

    fn converse(&self, pod: SocketAddr) -> Result<()> {
        let mut client = self.connect(pod)?;
        loop {
            let new = self.next_key.fetch_add(1, Relaxed);
            expect_ok(client.command(&["SET", &key(new), &value(new)])?)?;
            let old = {
                let mut all = self.acknowledged.lock();
                all.push(new);
                all[Random::seeded(new).below(all.len() as u64) as usize]
            };
            if !is_value_of(old, client.command(&["GET", &key(old)])?)? {
                self.errors.lock().push(format!("{pod}: {} is missing or wrong", key(old)));
            }
            sleep(PACE);
        }
    }

    /// How many of these keys are missing or wrong.
    pub(super) fn lost(&self, pod: SocketAddr, keys: &[u64]) -> Result<u64> {
        let (mut client, mut lost) = (self.connect(pod)?, 0);
        for batch in keys.chunks(PIPELINE) {
            let mut requests = Vec::new();
            batch.iter().for_each(|number| encode(&["GET", &key(*number)], &mut requests));
            client.send(&requests)?;
            for number in batch {
                lost += u64::from(!is_value_of(*number, client.receive()?)?);
            }
        }
        Ok(lost)
    }

    pub(super) fn connect(&self, pod: SocketAddr) -> Result<RespClient<Box<dyn Stream>>> {
        let name = SERVER_NAME.try_into()?;
        let session = self.tls.clone().map(|config| ClientConnection::new(config, name)).transpose()?;
        let mut client = RespClient::connect(pod, TIMEOUT)?.wrap(|socket| -> Box<dyn Stream> {
            match session {
                Some(session) => Box::new(StreamOwned::new(session, socket)),
                None => Box::new(socket),
            }
        });
        expect_ok(client.command(&["AUTH", PASSWORD])?)?;
        Ok(client)
    }
}

fn expect_ok(reply: Reply) -> Result<()> {
    if matches!(reply, Reply::Simple(_)) { Ok(()) } else { Err(format!("{reply:?}").into()) }
}

fn is_value_of(number: u64, reply: Reply) -> Result<bool> {
    match reply {
        Reply::Error(error) => Err(error.into()),
        reply => Ok(reply == Reply::Bulk(value(number).into_bytes())),
    }
}

fn key(number: u64) -> String {
    format!("key:{number}")
}

fn value(number: u64) -> String {
    format!("{number:0100}")
}
