//! The thread for work that takes too long for a worker, such as training a dictionary.

use node::Job;
use std::sync::{OnceLock, mpsc};

/// The handle of the thread, which begins with the first job and ends when this is dropped.
#[derive(Default)]
pub(crate) struct BackgroundThread(OnceLock<mpsc::Sender<Job>>);

impl BackgroundThread {
    /// Runs `job` after the earlier ones, or at once if there is no thread.
    pub(crate) fn run(&self, job: Job) {
        if let Err(mpsc::SendError(job)) = self.0.get_or_init(start).send(job) {
            job();
        }
    }
}

fn start() -> mpsc::Sender<Job> {
    let (sender, jobs) = mpsc::channel::<Job>();
    let thread = std::thread::Builder::new().name("background".into());
    if let Err(error) = thread.spawn(move || jobs.into_iter().for_each(|job| job())) {
        tracing::warn!(%error, "no background thread: training dictionaries will block clients");
    }
    sender
}
