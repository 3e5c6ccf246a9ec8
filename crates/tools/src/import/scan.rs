//! Imports as an ordinary client, for services that forbid replication: SCAN, then PTTL and DUMP per key.
//!
//! Concurrent writes may be missed, so stop the application's writes until the import has finished.

use super::link::{Link, LinkError, error_in};
use super::progress::Progress;
use super::shared::Shared;
use super::target::{Target, sizes};
use anyhow::{Result, anyhow};
use commands::generic::payload::{finish, lacking_type, rdb_value, restore_libraries};
use protocol::{Item, Value};
use stdx::Clock;

/// Keys per batch. Their values may be large, and stay in the source's memory until they are read.
const SCAN_KEYS: &str = "200";

/// Copies all keys and libraries from `source` to `target`.
pub(super) fn scan(
    source: &mut Link,
    target: &mut Target,
    shared: &Shared,
    progress: &mut Progress,
) -> Result<()> {
    libraries(source, target)?;
    for (db, size) in sizes(source)?.into_iter().enumerate() {
        if size == 0 {
            continue;
        }
        source.ask(&["SELECT", &db.to_string()])?;
        let mut cursor = b"0".to_vec();
        loop {
            shared.must_go_on()?;
            let page = source.scan(&cursor, SCAN_KEYS)?;
            let keys: Vec<&[u8]> = page.items.iter().map(Vec::as_slice).collect();
            copy(source, db, &keys, target)?;
            if let Some(rate) = progress.is_due(target.keys) {
                progress.say(&format!(
                    "{} keys, {}, {rate}",
                    target.keys,
                    super::progress::bytes(target.bytes)
                ));
            }
            let Some(next) = page.next else { break };
            cursor = next;
        }
    }
    target.finish()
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

fn copy(source: &mut Link, db: usize, keys: &[&[u8]], target: &mut Target) -> Result<()> {
    let mut commands = Vec::new();
    for key in keys {
        protocol::encode_command(&mut commands, &[b"PTTL", *key]);
        protocol::encode_command(&mut commands, &[b"DUMP", *key]);
    }
    source.send(&commands)?;
    let now = Clock::system().wall().0;
    for key in keys {
        let Value::Integer(left) = source.reply()? else { return Err(unexpected(source, "PTTL")) };
        let frame = source.frame()?;
        if let Some(error) = error_in(frame) {
            target.refusals.add(&[*key], &error);
            continue;
        }
        let value = match protocol::item(frame) {
            Ok(Some((Item::Bulk { bytes, .. }, _))) => rdb_value(bytes),
            // The key was deleted after SCAN returned it.
            Ok(Some((Item::Null, _))) => continue,
            _ => None,
        };
        let Some(value) = value else { return Err(unexpected(source, "DUMP")) };
        if let Some(why) = lacking_type(value.0, value.1) {
            target.refusals.add(&[*key], why);
            continue;
        }
        let deadline = u64::try_from(left).map_or(0, |left| now + left.max(1));
        target.restore(db, key, deadline, value, None)?;
    }
    Ok(())
}

fn unexpected(source: &Link, command: &str) -> anyhow::Error {
    anyhow!("{} does not answer {command} as Redis does", source.name())
}
