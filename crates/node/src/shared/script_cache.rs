//! A node's script cache, and the log output of scripts.

use crate::base::Argv;
use ::scripting::{Level, Script, ScriptError, Sha};
use crossbeam_utils::CachePadded;
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashSet;
use stdx::hash::{BytesMap, hash64};

/// Characters of a SHA1 digest in hexadecimal.
pub(crate) const DIGEST_CHARS: usize = 40;

/// Most cached scripts; above it the cache is flushed, and clients send them again.
const SCRIPTS_MAX: usize = 10_000;

/// A worker's copies are dropped when their texts have more bytes than this.
const COPIED_BYTES_MAX: u64 = 1024 * 1024;

/// After a flush, a node takes no backup copies for so many seconds: they may have been sent before it.
const SECONDS_AFTER_FLUSH: u8 = 3;
/// Most bytes of backup copies that a node sends in a second, beyond one script.
const BACKUP_BYTES_MAX: usize = 256 * 1024;

/// The node's scripts. Each of several workers has copies of those that it runs, so that finding one touches
/// no lock or reference count of another's.
pub(crate) struct ScriptCache {
    /// Locked before any of `copies`.
    all: CachePadded<Mutex<Scripts>>,
    copies: Box<[CachePadded<Mutex<Scripts>>]>,
}

impl ScriptCache {
    pub(crate) fn new(workers: usize) -> ScriptCache {
        let copies = (0..workers).filter(|_| workers > 1).map(|_| CachePadded::default()).collect();
        ScriptCache { all: CachePadded::default(), copies }
    }

    /// All scripts; not for the path of a request.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Scripts> {
        self.all.lock()
    }

    /// What a worker has learnt about scripts.
    pub(crate) fn of(&self, worker: usize) -> MutexGuard<'_, Scripts> {
        self.copies.get(worker).unwrap_or(&self.all).lock()
    }

    /// The script of this digest, in whatever case.
    pub(crate) fn get(&self, worker: usize, digest: &[u8]) -> Option<Script> {
        self.look_up(worker, |scripts| scripts.get(digest))
    }

    /// The script with this text.
    pub(crate) fn find(&self, worker: usize, body: &[u8]) -> Option<Script> {
        self.look_up(worker, |scripts| scripts.find(body))
    }

    fn look_up(&self, worker: usize, look: impl Fn(&Scripts) -> Option<&Script>) -> Option<Script> {
        if let Some(script) = look(&self.of(worker)) {
            return Some(script.clone());
        }
        let all = self.all.lock();
        let mut own = self.copies.get(worker)?.lock();
        let script = look(&all)?.unshared();
        if own.bytes > COPIED_BYTES_MAX {
            *own = Scripts::default();
        }
        own.insert(&script);
        Some(script)
    }

    /// Caches a script. Fails when its shebang line is invalid.
    pub(crate) fn add(&self, body: &[u8]) -> Result<(), ScriptError> {
        let script = Script::new(body)?;
        let mut all = self.with_room();
        all.insert(&script);
        all.without_backup.push(script);
        Ok(())
    }

    /// Once a second: the texts of new scripts, for another node to keep in case this one is lost.
    pub(crate) fn take_for_backup(&self) -> Argv {
        let (mut all, mut texts) = (self.all.lock(), Argv::default());
        all.backup_pause_seconds = all.backup_pause_seconds.saturating_sub(1);
        while all.backup_pause_seconds == 0
            && texts.bytes.len() < BACKUP_BYTES_MAX
            && let Some(script) = all.without_backup.pop()
        {
            texts.push(script.body());
        }
        texts
    }

    /// Keeps the scripts of another node, unless they would crowd out its own.
    pub(crate) fn keep_backup(&self, texts: &Argv) {
        for script in texts.iter().flat_map(Script::new) {
            let mut all = self.all.lock();
            if all.backup_pause_seconds <= SECONDS_AFTER_FLUSH && all.len() < SCRIPTS_MAX / 2 {
                all.insert(&script);
            }
        }
    }

    /// Caches a script that every node has.
    pub(crate) fn load(&self, body: &[u8]) -> Result<Script, ScriptError> {
        let script = Script::new(body)?;
        let mut all = self.with_room();
        all.insert(&script);
        all.loaded.insert(*script.sha());
        Ok(script)
    }

    pub(crate) fn flush(&self) {
        let mut all = self.all.lock();
        self.clear(&mut all);
        all.backup_pause_seconds = 2 * SECONDS_AFTER_FLUSH;
    }

    fn with_room(&self) -> MutexGuard<'_, Scripts> {
        let mut all = self.all.lock();
        if all.len() >= SCRIPTS_MAX {
            self.clear(&mut all);
        }
        all
    }

    fn clear(&self, all: &mut Scripts) {
        *all = Scripts::default();
        self.copies.iter().for_each(|own| *own.lock() = Scripts::default());
    }
}

/// A set of scripts.
#[derive(Debug, Default)]
pub(crate) struct Scripts {
    by_digest: BytesMap<Sha, Script>,
    /// Digests by a fast hash of the text.
    by_text: BytesMap<u64, Sha>,
    /// Digests of those that `SCRIPT LOAD` brought, which are on every node.
    loaded: HashSet<Sha>,
    /// Those that no other node may have.
    without_backup: Vec<Script>,
    /// None is sent for so long, and none taken in the first half of that.
    backup_pause_seconds: u8,
    /// Fast hashes of the scripts and function names whose last run needed a transaction.
    transactional: HashSet<u64>,
    /// Bytes of all texts.
    pub(crate) bytes: u64,
}

/// Seed of that hash.
const TEXT_SEED: u64 = 0x7363_7269_7074_7321;

impl Scripts {
    fn insert(&mut self, script: &Script) {
        let body = script.body();
        self.by_digest.entry(*script.sha()).or_insert_with(|| {
            self.bytes += body.len() as u64;
            script.clone()
        });
        self.by_text.insert(hash64(TEXT_SEED, body), *script.sha());
    }

    /// Those that every node has.
    pub(crate) fn loaded(&self) -> Vec<Script> {
        self.loaded.iter().filter_map(|digest| self.by_digest.get(digest)).cloned().collect()
    }

    /// The script of this digest, in whatever case.
    pub(crate) fn get(&self, digest: &[u8]) -> Option<&Script> {
        let mut digest: Sha = digest.try_into().ok()?;
        self.by_digest.get(&digest).or_else(|| {
            digest.make_ascii_lowercase();
            self.by_digest.get(&digest)
        })
    }

    /// The script with this text.
    pub(crate) fn find(&self, body: &[u8]) -> Option<&Script> {
        let digest = self.by_text.get(&hash64(TEXT_SEED, body))?;
        self.by_digest.get(digest).filter(|script| script.body() == body)
    }

    /// Notes whether a script, or a function of this name, has needed a transaction.
    pub(crate) fn note_transactional(&mut self, arg: &[u8], was_needed: bool) {
        if self.transactional.len() >= SCRIPTS_MAX {
            self.transactional.clear();
        }
        match was_needed {
            true => self.transactional.insert(hash64(TEXT_SEED, arg)),
            false => self.transactional.remove(&hash64(TEXT_SEED, arg)),
        };
    }

    /// Whether its last run needed a transaction: then it is not tried as one step.
    pub(crate) fn is_transactional(&self, arg: &[u8]) -> bool {
        !self.transactional.is_empty() && self.transactional.contains(&hash64(TEXT_SEED, arg))
    }

    pub(crate) fn len(&self) -> usize {
        self.by_digest.len()
    }
}

/// Writes a script's message to the node's log.
pub(crate) fn log(level: Level, text: &[u8]) {
    let text = one_line(text);
    match level {
        Level::Debug | Level::Verbose => tracing::debug!(target: "script", "{text}"),
        Level::Notice => tracing::info!(target: "script", "{text}"),
        Level::Warning => tracing::warn!(target: "script", "{text}"),
    }
}

/// The text with its control characters escaped, so that it cannot pass for further lines of the log.
fn one_line(text: &[u8]) -> String {
    let mut line = String::with_capacity(text.len());
    for character in String::from_utf8_lossy(text).chars() {
        match character.is_control() || matches!(character, '\u{2028}' | '\u{2029}') {
            true => line.extend(character.escape_default()),
            false => line.push(character),
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_have_copies_of_their_own_until_a_flush() {
        let cache = ScriptCache::new(2);
        let digest = *cache.load(b"return 1").expect("valid").sha();
        let address = |worker| cache.get(worker, &digest).map(|script| script.body().as_ptr());
        assert_ne!(address(0), address(1));
        assert_eq!(address(1), cache.find(1, b"return 1").map(|script| script.body().as_ptr()));
        cache.flush();
        assert_eq!([address(0), address(1)], [None; 2]);
    }
}
