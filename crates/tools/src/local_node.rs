//! The node of this process, for the tasks that run inside it.

use crate::import::address::Address;
use anyhow::{Result, bail};
use commands::site::Site;
use config::Directives;
use net::tls::Trust;
use node::{ProposalOutcome, Shared};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

/// How often a change of the site is made again because another came first, and the pause before that.
const ATTEMPTS_MAX: usize = 50;
const PAUSE: Duration = Duration::from_millis(20);

/// The node that this process runs, as its own client reaches it.
pub struct LocalNode {
    pub(crate) shared: Arc<Shared>,
    pub(crate) directives: Arc<Directives>,
    pub(crate) address: Address,
    /// The node's directory.
    pub(crate) dir: PathBuf,
    /// For a source with `tls-replication`.
    pub(crate) trust: Trust,
    pub(crate) stop: Arc<AtomicBool>,
}

impl LocalNode {
    /// It serves the sockets that `adopt` is given.
    pub fn new(
        shared: Arc<Shared>,
        directives: Arc<Directives>,
        dir: PathBuf,
        adopt: impl Fn(OwnedFd) + Send + Sync + 'static,
    ) -> Arc<LocalNode> {
        let trust = Trust {
            authorities: directives.tls_ca_cert_file(),
            identity: directives.tls_cert_file().zip(directives.tls_key_file()),
        };
        Arc::new(LocalNode {
            shared,
            directives,
            address: Address::local(adopt),
            dir,
            trust,
            stop: Arc::default(),
        })
    }

    /// Ends its tasks.
    pub fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Returns once all living nodes have the change.
    pub(crate) fn change_site(&self, change: impl Fn(&mut Site)) -> Result<()> {
        for _ in 0..ATTEMPTS_MAX {
            let (answer, outcome) = mpsc::channel();
            if !self.shared.change_site(&change, Box::new(move |it| drop(answer.send(it)))) {
                return Ok(());
            }
            match outcome.recv()? {
                ProposalOutcome::Agreed => return Ok(()),
                ProposalOutcome::Stale => std::thread::sleep(PAUSE),
                ProposalOutcome::Failed(reason) => bail!("the cluster does not agree: {reason}"),
            }
        }
        bail!("the state of the cluster keeps changing")
    }
}
