//! A node's script cache, and the log output of scripts.

use ::scripting::{Level, Script, ScriptError, Sha};
use std::collections::{HashMap, HashSet};
use stdx::hash::hash64;

/// Characters of a SHA1 digest in hexadecimal.
pub(crate) const DIGEST_CHARS: usize = 40;

/// Most cached scripts; above it the cache is flushed, and clients send them again.
const SCRIPTS_MAX: usize = 10_000;

/// The script cache.
#[derive(Debug, Default)]
pub(crate) struct Scripts {
    by_digest: HashMap<Sha, Script>,
    /// Index by the address of the text, which never moves: a script that was found by its digest is found
    /// again by its text without reading that.
    by_address: HashMap<usize, Script>,
    /// Digests by a fast hash of the text.
    by_text: HashMap<u64, Sha>,
    /// Digests of those that `SCRIPT LOAD` brought, which are on every node.
    loaded: HashSet<Sha>,
    /// Fast hashes of the scripts and function names whose last run needed a transaction.
    transactional: HashSet<u64>,
    /// Bytes of all texts.
    pub(crate) bytes: u64,
}

/// Seed of that hash.
const TEXT_SEED: u64 = 0x7363_7269_7074_7321;

impl Scripts {
    /// Caches a script.
    /// Fails when its shebang line is invalid.
    pub(crate) fn add(&mut self, body: &[u8]) -> Result<Script, ScriptError> {
        let script = Script::new(body)?;
        if self.by_digest.len() >= SCRIPTS_MAX {
            self.flush();
        }
        if self.by_digest.insert(*script.sha(), script.clone()).is_none() {
            self.bytes += body.len() as u64;
            self.by_address.insert(script.body().as_ptr().addr(), script.clone());
        }
        self.by_text.insert(hash64(TEXT_SEED, body), *script.sha());
        Ok(script)
    }

    /// Caches a script that every node has.
    pub(crate) fn load(&mut self, body: &[u8]) -> Result<Script, ScriptError> {
        let script = self.add(body)?;
        self.loaded.insert(*script.sha());
        Ok(script)
    }

    /// Those that every node has.
    pub(crate) fn loaded(&self) -> Vec<Script> {
        self.loaded.iter().filter_map(|digest| self.by_digest.get(digest)).cloned().collect()
    }

    /// The script of this digest, in whatever case.
    pub(crate) fn get(&self, digest: &[u8]) -> Option<&Script> {
        let mut digest: Sha = digest.try_into().ok()?;
        digest.make_ascii_lowercase();
        self.by_digest.get(&digest)
    }

    /// The script with this text.
    pub(crate) fn find(&self, body: &[u8]) -> Option<&Script> {
        let same =
            self.by_address.get(&body.as_ptr().addr()).filter(|script| script.body().len() == body.len());
        if same.is_some() {
            return same;
        }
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

    pub(crate) fn flush(&mut self) {
        *self = Scripts::default();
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
