//! The scripts that a node remembers, and their log.

use ::scripting::{Level, Script, ScriptError, Sha};
use std::collections::{HashMap, HashSet};
use stdx::hash::hash64;

/// Characters of a SHA1 digest in hexadecimal.
pub(crate) const DIGEST_CHARS: usize = 40;

/// Most scripts that are remembered; above it all are forgotten, and clients send them anew.
const SCRIPTS_MAX: usize = 10_000;

/// The scripts that a node remembers.
#[derive(Debug, Default)]
pub(crate) struct Scripts {
    by_digest: HashMap<Sha, Script>,
    /// The same by the addresses of their texts, which stay where they are: a script that was found by its digest is found by its text without
    /// a look at that.
    by_address: HashMap<usize, Script>,
    /// Digests by a hash of the text that is made in no time.
    by_text: HashMap<u64, Sha>,
    /// Digests of those that `SCRIPT LOAD` brought, which are on every node.
    loaded: HashSet<Sha>,
    /// The same hashes of texts, and of names of functions, that have needed a transaction the last time.
    transactional: HashSet<u64>,
}

/// Seed of that hash.
const TEXT_SEED: u64 = 0x7363_7269_7074_7321;

impl Scripts {
    /// Remembers a script.
    ///
    /// # Errors
    /// When its first line is no line of a script.
    pub(crate) fn add(&mut self, body: &[u8]) -> Result<Script, ScriptError> {
        let script = Script::new(body)?;
        if self.by_digest.len() >= SCRIPTS_MAX {
            self.flush();
        }
        if self.by_digest.insert(*script.sha(), script.clone()).is_none() {
            self.by_address.insert(script.body().as_ptr().addr(), script.clone());
        }
        self.by_text.insert(hash64(TEXT_SEED, body), *script.sha());
        Ok(script)
    }

    /// Remembers a script that every node has.
    ///
    /// # Errors
    /// As [`Scripts::add`].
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
    pub(crate) fn note_transactional(&mut self, word: &[u8], was_needed: bool) {
        if self.transactional.len() >= SCRIPTS_MAX {
            self.transactional.clear();
        }
        match was_needed {
            true => self.transactional.insert(hash64(TEXT_SEED, word)),
            false => self.transactional.remove(&hash64(TEXT_SEED, word)),
        };
    }

    /// Whether it has the last time: then it is not tried as one step.
    pub(crate) fn is_transactional(&self, word: &[u8]) -> bool {
        !self.transactional.is_empty() && self.transactional.contains(&hash64(TEXT_SEED, word))
    }

    pub(crate) fn len(&self) -> usize {
        self.by_digest.len()
    }

    pub(crate) fn flush(&mut self) {
        *self = Scripts::default();
    }
}

/// Writes what a script has to say to the node's log.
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
