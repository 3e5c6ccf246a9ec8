//! Chooses the keys and fields whose TTLs lose their margin at the end of an import.
//!
//! Unlike a suspended expiry time, one with the margin looks like any other. So the scan must leave out keys
//! that are not the import's, and must not shorten twice what SCAN or HSCAN returns twice.

use super::address::Address;
use super::link::{Link, LinkError};
use super::target::encoded;
use anyhow::{Result, bail};
use protocol::Value;
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

/// At least so many names are remembered. A scan repeats only those of the table or partition that it is in.
const REMEMBERED: usize = 1 << 21;

/// What the last scan of an import corrects.
pub(super) struct MarginFilter {
    /// Set if the target has keys of its own or of other imports: ours are those that the source has.
    source: Option<Link>,
    keys: Recent,
    fields: Recent,
}

impl MarginFilter {
    /// With a `source`, only for its keys.
    pub(super) fn new(source: Option<&Address>) -> Result<MarginFilter> {
        let source = source.map(Link::connect).transpose()?;
        Ok(MarginFilter { source, keys: Recent::default(), fields: Recent::default() })
    }

    /// Those keys of a page that have the margin, if they have a TTL. Databases must come in order from 0.
    pub(super) fn keys<'k>(&mut self, db: usize, mut keys: Vec<&'k [u8]>) -> Result<Vec<&'k [u8]>> {
        keys.retain(|key| self.keys.is_new((db, key)));
        let Some(source) = self.source.as_mut().filter(|_| !keys.is_empty()) else { return Ok(keys) };
        if db > 0 {
            match source.ask(&["SELECT", &db.to_string()]) {
                Ok(_) => {}
                // The source has no such database.
                Err(LinkError::Rejected { reply, .. }) if reply.starts_with("ERR") => return Ok(Vec::new()),
                Err(error) => return Err(error.into()),
            }
        }
        source.send(&keys.iter().flat_map(|key| encoded(&[b"EXISTS", *key])).collect::<Vec<_>>())?;
        let mut own = Vec::new();
        for key in keys {
            match source.reply()? {
                Value::Integer(1) => own.push(key),
                // The key of another primary is redirected.
                Value::Error(error) if !error.starts_with(b"MOVED") => {
                    bail!("{} answers EXISTS: {}", source.name(), String::from_utf8_lossy(&error));
                }
                _ => {}
            }
        }
        Ok(own)
    }

    /// Whether a field comes for the first time.
    pub(super) fn is_new_field(&mut self, db: usize, key: &[u8], field: &[u8]) -> bool {
        self.fields.is_new((db, key, field))
    }
}

/// The hashes of the names seen last, in two generations.
#[derive(Default)]
struct Recent {
    newer: BTreeSet<u64>,
    older: BTreeSet<u64>,
}

impl Recent {
    fn is_new(&mut self, name: impl Hash) -> bool {
        if self.newer.len() == REMEMBERED {
            self.older = std::mem::take(&mut self.newer);
        }
        let mut hasher = DefaultHasher::new();
        name.hash(&mut hasher);
        let hash = hasher.finish();
        !self.older.contains(&hash) && self.newer.insert(hash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_a_scan_repeats_is_corrected_once() {
        let mut filter = MarginFilter::new(None).expect("it needs no connection");
        let mut page =
            |db, keys: &[&'static [u8]]| filter.keys(db, keys.to_vec()).expect("no source").concat();
        assert_eq!(page(0, &[b"a", b"b", b"a"]), b"ab");
        assert_eq!(page(0, &[b"b", b"c"]), b"c");
        assert_eq!(page(1, &[b"a"]), b"a");
        assert_eq!([b"f", b"g", b"f"].map(|field| filter.is_new_field(0, b"a", field)), [true, true, false]);
    }
}
