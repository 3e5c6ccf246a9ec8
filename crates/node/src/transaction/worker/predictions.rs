//! What the calls of a script were answered in its last run. Without a loop, only that predicts its replies.

use crate::transaction::worker::guesses::Logged;
use commands::Command;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use stdx::Mono;

/// A worker remembers so many scripts, calls of each, and bytes of a reply.
const SCRIPTS_MAX: usize = 32;
const CALLS_MAX: usize = 64;
const REPLY_BYTES_MAX: usize = 256;
/// A script is then learnt anew, or each rare branch would cost a round trip for ever.
const LIFETIME: Duration = Duration::from_secs(10);

/// A call within a run: the index of its command, and how often the script has called that before.
pub(super) type CallSite = (usize, usize);

/// The replies of one script. `None` for a call on whose changing reply later ones have depended.
#[derive(Clone, Default)]
pub(super) struct Predictions(BTreeMap<CallSite, Option<Vec<u8>>>);

/// The predictions of one worker, the oldest first.
#[derive(Default)]
pub(super) struct PredictionCache(VecDeque<Entry>);

struct Entry {
    script: u64,
    until: Mono,
    predictions: Arc<Predictions>,
}

impl Predictions {
    pub(super) fn reply(&self, site: CallSite) -> Option<&[u8]> {
        self.0.get(&site)?.as_deref()
    }

    fn learn(&mut self, log: &[Logged]) {
        for (at, Logged { call, reply, .. }) in log.iter().enumerate().take(CALLS_MAX) {
            let site = site_of(&log[..at], call.member, call.command);
            let Some(site) = site.filter(|site| self.0.len() < CALLS_MAX || self.0.contains_key(site)) else {
                continue;
            };
            match self.0.entry(site).or_insert(Some(Vec::new())) {
                Some(last) if reply.len() <= REPLY_BYTES_MAX => last.clone_from(reply),
                last => *last = None,
            }
        }
    }
}

impl PredictionCache {
    pub(super) fn get(&mut self, script: u64, now: Mono) -> Option<Arc<Predictions>> {
        while self.0.pop_front_if(|entry| entry.until <= now).is_some() {}
        self.0.iter().find(|entry| entry.script == script).map(|entry| Arc::clone(&entry.predictions))
    }

    /// Takes the calls of a run that has committed, and the one whose prediction has misled it.
    pub(super) fn learn(&mut self, script: u64, log: &[Logged], misleading: Option<CallSite>, now: Mono) {
        if self.0.len() < SCRIPTS_MAX && self.0.iter().all(|entry| entry.script != script) {
            self.0.push_back(Entry { script, until: now + LIFETIME, predictions: Arc::default() });
        }
        let Some(entry) = self.0.iter_mut().find(|entry| entry.script == script) else { return };
        let predictions = Arc::make_mut(&mut entry.predictions);
        predictions.learn(log);
        predictions.0.extend(misleading.map(|site| (site, None)));
    }
}

/// The site of the call that a request makes after those of `log`; `None` if it has made too many.
pub(super) fn site_of(log: &[Logged], member: u16, command: &Command) -> Option<CallSite> {
    let own = &log[log.partition_point(|it| it.call.member < member)..];
    let count = || own.iter().filter(|it| it.call.command.index() == command.index()).count();
    (own.len() < CALLS_MAX).then(|| (command.index(), count()))
}
