//! Imports as an ordinary client, for services that forbid replication: SCAN, then PTTL and DUMP per key.
//!
//! Concurrent writes may be missed, so stop the application's writes until the import has finished.

use super::databases;
use super::link::{Link, LinkError, error_in};
use super::progress::Progress;
use super::shared::Shared;
use super::stores::Census;
use super::target::Target;
use anyhow::{Result, anyhow};
use commands::attributes::OwnedAttributes;
use protocol::{Item, Value};
use rdb::{finish, lacking_type, rdb_value, restore_libraries};
use stdx::Clock;

/// Keys per batch. Their values may be large, and stay in the source's memory until they are read.
const SCAN_KEYS: &str = "200";

/// Copies all keys and libraries from `source` to `target`. Returns lines for the report.
pub(super) fn scan(
    source: &mut Link,
    target: &mut Target,
    shared: &Shared,
    progress: &mut Progress,
) -> Result<String> {
    libraries(source, target)?;
    let census = Census::take(source)?;
    // Attributes came with stores, and only HyperCache has either.
    let mut copier = Copier { has_attributes: !census.stores.is_empty(), stripped: 0, source, target };
    let mut notes = String::new();
    for database in databases::plan(copier.source, &census, copier.target)? {
        copier.source.ask(&["SELECT", &database.at_source.to_string()])?;
        let mut cursor = b"0".to_vec();
        loop {
            shared.check_can_continue()?;
            let page = copier.source.scan(&cursor, SCAN_KEYS)?;
            copier.copy(database.at_target, &page.items)?;
            let Target { keys, bytes, .. } = *copier.target;
            if let Some(rate) = progress.is_due(keys) {
                progress.say(&format!("{keys} keys, {}, {rate}", super::progress::bytes(bytes)));
            }
            let Some(next) = page.next else { break };
            cursor = next;
        }
        if let Some(store) = database.store.filter(|store| !copier.target.stores.contains_key(store)) {
            notes += &format!("the keys of the store {store} are in database {}\n", database.at_target);
        }
    }
    if copier.stripped > 0 {
        let why = format!("the target has none, so {} keys arrived without theirs", copier.stripped);
        copier.target.refusals.add(&[b"tags and content types"], why);
    }
    copier.target.finish()?;
    Ok(notes)
}

fn libraries(source: &mut Link, target: &mut Target) -> Result<()> {
    let payload = match source.ask(&["FUNCTION", "DUMP"]) {
        Ok(Value::Bulk(payload)) => payload,
        Ok(_) => return Err(unexpected(source, "FUNCTION DUMP")),
        // Functions do not exist before Redis 7.
        Err(LinkError::Rejected { reply, .. }) if reply.contains("unknown command") => return Ok(()),
        Err(error) => {
            target.refusals.add(&[b"functions"], anyhow::Error::new(error));
            return Ok(());
        }
    };
    // The payload's version may be newer than we know, but its format has not changed.
    let body = payload.get(..payload.len().saturating_sub(10)).unwrap_or_default().to_vec();
    let libraries = restore_libraries(&finish(body)).map_err(anyhow::Error::msg)?;
    libraries.iter().for_each(|code| target.load_library(code));
    Ok(())
}

/// Copies pages of keys from the source's selected database.
struct Copier<'a> {
    source: &'a mut Link,
    target: &'a mut Target,
    /// Whether the source's keys can have tags and a content type, which DUMP leaves out.
    has_attributes: bool,
    /// Keys whose attributes the target cannot hold.
    stripped: u64,
}

impl Copier<'_> {
    fn copy(&mut self, db: usize, keys: &[Vec<u8>]) -> Result<()> {
        let mut commands = Vec::new();
        for key in keys.iter().map(Vec::as_slice) {
            if self.has_attributes {
                protocol::encode_command(&mut commands, &[b"TAG.LIST", key]);
                protocol::encode_command(&mut commands, &[&b"OBJECT"[..], b"CONTENTTYPE", key]);
            }
            protocol::encode_command(&mut commands, &[b"PTTL", key]);
            protocol::encode_command(&mut commands, &[b"DUMP", key]);
        }
        self.source.send(&commands)?;
        let now = Clock::system().wall().0;
        for key in keys.iter().map(Vec::as_slice) {
            let attributes = self.attributes(key)?;
            let Value::Integer(left) = self.source.reply()? else {
                return Err(unexpected(self.source, "PTTL"));
            };
            let frame = self.source.frame()?;
            if let Some(error) = error_in(frame) {
                self.target.refusals.add(&[key], &error);
                continue;
            }
            let value = match protocol::item(frame) {
                Ok(Some((Item::Bulk { bytes, .. }, _))) => rdb_value(bytes),
                // The key was deleted after SCAN returned it.
                Ok(Some((Item::Null, _))) => continue,
                _ => None,
            };
            let Some((code, value)) = value else { return Err(unexpected(self.source, "DUMP")) };
            if let Some(why) = lacking_type(code, value) {
                self.target.refusals.add(&[key], why);
                continue;
            }
            let deadline = u64::try_from(left).map_or(0, |left| now + left.max(1));
            self.target.restore(
                db,
                key,
                deadline,
                code,
                value,
                attributes.as_ref().map(OwnedAttributes::borrowed),
            )?;
        }
        Ok(())
    }

    /// Reads the replies about a key's attributes. `None` if it has none, or the target cannot hold them.
    fn attributes(&mut self, key: &[u8]) -> Result<Option<OwnedAttributes>> {
        if !self.has_attributes {
            return Ok(None);
        }
        let mut attributes = OwnedAttributes::default();
        for _ in ["TAG.LIST", "OBJECT CONTENTTYPE"] {
            match self.source.reply()? {
                Value::Array(tags) => {
                    tags.iter().filter_map(Value::as_bytes).for_each(|tag| attributes.tags.push(tag));
                }
                Value::Bulk(content_type) => attributes.content_type = content_type,
                Value::Error(error) => {
                    self.target.refusals.add(&[b"the attributes of", key], String::from_utf8_lossy(&error));
                }
                _ => {}
            }
        }
        if attributes == OwnedAttributes::default() {
            return Ok(None);
        }
        let is_held = !self.target.stores.is_empty();
        self.stripped += u64::from(!is_held);
        Ok(is_held.then_some(attributes))
    }
}

fn unexpected(source: &Link, command: &str) -> anyhow::Error {
    anyhow!("{} does not answer {command} as Redis does", source.name())
}
