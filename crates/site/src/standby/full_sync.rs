//! A full sync: the snapshot goes to disk, is checked, and only then replaces the keys.
//!
//! ```text
//! download -> inspect -> record in the map -> delete the keys -> load -> store the position -> delete the file
//! `-- the old keys are served, and a promotion keeps them --'   `-- LOADING; a promotion waits; a restart loads again
//! ```

use super::applier::{Applier, Databases, history};
use super::connection::Connection;
use super::context::{CHUNK_BYTES, Context, Halt, until};
use super::loader::Loader;
use super::metadata::Metadata;
use super::spool;
use anyhow::{Context as _, Result, bail, ensure};
use commands::site::{Position, Snapshot, Stop};
use persistence::ReadFile;
use rdb::{RdbError, RdbReader, Record};
use std::io::{self, BufReader, Read};
use std::time::Duration;
use stdx::stores::Compression;

const FILE_PREFIX: &str = "sync-";
/// The length of the mark that ends a snapshot whose length was not known beforehand.
const MARK_BYTES: usize = 40;
/// A snapshot is synced to disk in steps of this size, so that no single sync holds up the link for long.
const SYNC_BYTES: u64 = 32 * 1024 * 1024;
/// The longest wait until the logs of all nodes have a load.
const DURABLE_MAX: Duration = Duration::from_secs(3);
/// About what a key, or an element of a large collection, takes in memory beside its bytes.
const ENTRY_BYTES: u64 = 20;
/// The RDB types of the values that a node compresses: strings, hashes in three encodings, and JSON.
const COMPRESSED_TYPES: [u8; 5] = [0, 4, 13, 16, 7];
const COMPRESSED_BYTES_MAX: usize = 128 * 1024;
/// So many bytes of those values are compressed to estimate the ratio of all.
const SAMPLE_BYTES: usize = 512 * 1024;

/// Deletes the files of full syncs, except the one that the map names. The caller must have none under way.
pub(super) fn delete_spare_files(cx: &Context) -> io::Result<()> {
    let site = cx.site();
    // The cluster has never been a standby, or an old map may not name the file yet.
    if site.generation == 0 || !cx.shared.may_serve(cx.now()) {
        return Ok(());
    }
    let disk = cx.platform.disk()?;
    let is_spare = |name: &String| {
        *name == spool::FILE
            || name.starts_with(FILE_PREFIX) && site.snapshot.as_ref().is_none_or(|it| it.file != *name)
    };
    disk.list()?.into_iter().filter(is_spare).try_for_each(|name| disk.remove(&name))
}

/// Receives the snapshot that follows `+FULLRESYNC`, and makes it durable.
pub(super) async fn download(
    cx: &Context,
    connection: &mut Connection<'_>,
    is_backup: bool,
    position: Position,
) -> Result<Snapshot> {
    let patience = std::mem::replace(&mut connection.patience, cx.shared.limits().replication_timeout);
    if is_backup {
        // The snapshot has this metadata too.
        connection.frame().await?;
    }
    let line = connection.line().await?;
    let (mark, mut left) = match (line.strip_prefix("$EOF:"), line.strip_prefix('$').map(str::parse::<u64>)) {
        (Some(mark), _) if mark.len() == MARK_BYTES => (mark.as_bytes(), u64::MAX),
        (None, Some(Ok(length))) => (&b""[..], length),
        _ => return Err(connection.rejection("PSYNC", &line)),
    };
    let name = format!("{FILE_PREFIX}{}.rdb", cx.shared.clock().wall().0);
    let cannot = || "cannot write the snapshot of the source to the directory `standby` in `dir`";
    let disk = cx.platform.disk().with_context(cannot)?;
    let (mut file, mut unsynced) = (disk.create(&name).with_context(cannot)?, 0);
    loop {
        // Nothing follows a mark before the standby has acknowledged it, and the last bytes may be a part of it.
        let rest = connection.input.rest();
        let count = (rest.len().saturating_sub(mark.len()) as u64).min(left);
        let is_last = if mark.is_empty() { count == left } else { rest.ends_with(mark) };
        file.append(connection.input.take(count as usize)).with_context(cannot)?;
        (left, unsynced) = (left - count, unsynced + count);
        if is_last || unsynced > SYNC_BYTES {
            file.sync().with_context(cannot)?;
            unsynced = 0;
        }
        if is_last {
            connection.input.take(mark.len());
            break;
        }
        cx.pass().await;
        connection.more().await.context("the full sync has broken off, and this cluster keeps its keys")?;
    }
    disk.sync_directory().with_context(cannot)?;
    connection.patience = patience;
    Ok(Snapshot { node: cx.shared.me().0, file: name, is_backup, keys: None, position })
}

/// A file as a stream.
struct Sequential {
    file: Box<dyn ReadFile>,
    offset: u64,
    length: u64,
}

impl Read for Sequential {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = (self.length - self.offset).min(out.len() as u64);
        self.file.read_exact_at(self.offset, &mut out[..count as usize])?;
        self.offset += count;
        Ok(count as usize)
    }
}

fn open(cx: &Context, snapshot: &Snapshot) -> Result<RdbReader<BufReader<Sequential>>, RdbError> {
    let file = cx.platform.disk().and_then(|it| it.open(&snapshot.file)).map_err(RdbError::Io)?;
    let length = file.length().map_err(RdbError::Io)?;
    let input = BufReader::with_capacity(CHUNK_BYTES, Sequential { file, offset: 0, length });
    Ok(if snapshot.is_backup { RdbReader::of_backup(input) } else { RdbReader::new(input) }.with_any_size())
}

/// What a sound snapshot holds.
#[derive(Default)]
pub(super) struct Contents {
    pub(super) keys: u64,
    /// About what one copy of them takes in this cluster's memory.
    pub(super) memory_bytes: u64,
    metadata: Metadata,
}

/// Reads a snapshot to its checksum. Fails if it is damaged, or has a key that this cluster cannot hold.
pub(super) async fn inspect(cx: &Context, snapshot: &Snapshot) -> Result<Contents> {
    let (mut reader, mut contents, limits) = (open(cx, snapshot)?, Contents::default(), cx.shared.limits());
    let (mut compressible, mut sample, mut passed_at) = (0, Vec::new(), 0);
    let databases = Databases::of(cx);
    let is_compressed = |code, value: &[u8]| {
        limits.compression != Compression::No
            && COMPRESSED_TYPES.contains(&code)
            && (limits.compressed_bytes_min..=COMPRESSED_BYTES_MAX).contains(&value.len())
    };
    loop {
        let (db, extra_bytes) = match reader
            .next_record()
            .context("the snapshot of the source cannot be read")?
        {
            Record::Key { db, code, value, .. } => {
                if is_compressed(code, value) {
                    compressible += value.len() as u64;
                    sample.extend_from_slice(if sample.len() < SAMPLE_BYTES { value } else { &[] });
                }
                contents.keys += 1;
                (db, ENTRY_BYTES)
            }
            Record::Part(part) => {
                contents.keys += u64::from(part.is_last);
                (part.db, if part.is_string() { 0 } else { ENTRY_BYTES * part.length as u64 })
            }
            Record::Unreadable { key, why, .. } => {
                let key = key.get(..200).unwrap_or(key).escape_ascii();
                bail!(unfit(&format!("it cannot hold the key {key}: {why}. Delete that key at the source")));
            }
            Record::End => break,
            record => {
                contents.metadata.note(record)?;
                continue;
            }
        };
        let is_numbered = db < cx.shared.databases().into();
        if !is_numbered
            && !contents.metadata.stores.contains_key(&db)
            && (snapshot.is_backup || !databases.has(db))
        {
            bail!(unfit(&format!("the source uses database {db}: raise `databases` here")));
        }
        contents.memory_bytes += extra_bytes;
        if reader.offset() > passed_at + CHUNK_BYTES as u64 {
            passed_at = reader.offset();
            cx.pass().await;
        }
    }
    let compressed = zstd::bulk::compress(&sample, 1)?.len().min(sample.len());
    let saved = u128::from(compressible) * (sample.len() - compressed) as u128 / sample.len().max(1) as u128;
    contents.memory_bytes += reader.offset() - saved as u64;
    Ok(contents)
}

pub(super) fn unfit(reason: &str) -> Halt {
    Halt(Stop::Unfit, format!("this cluster keeps its keys and does not sync, because {reason}"))
}

/// Replaces all keys with those of the snapshot that the map names. After a failure it can be called again.
pub(super) async fn load<'c>(
    cx: &'c Context,
    snapshot: &Snapshot,
    contents: &Contents,
) -> Result<Applier<'c>> {
    let (before, map_history) = (history(cx), cx.shared.map().history());
    Connection::own(cx)?.ask(&["FLUSHALL"]).await?;
    contents.metadata.adopt(cx, snapshot.is_backup).await?;
    let (mut reader, mut loader) = (open(cx, snapshot)?, Loader::new(cx)?);
    loop {
        match reader.next_record()? {
            Record::End => break loader.finish().await?,
            record => loader.add(record).await?,
        }
    }
    let mut applier = Applier::open(cx).await?;
    applier.store(&snapshot.position).await?;
    // A power loss must not take the load back once the file is gone.
    let cut = cx.shared.sync_cut();
    cx.within(DURABLE_MAX, until(|| cx.shared.is_cut_durable(cut).then_some(()))).await;
    let is_whole = history(cx) == before && cx.shared.map().history() == map_history;
    ensure!(is_whole, "this cluster has lost keys during the load");
    cx.change_site(|site| {
        if site.snapshot.as_ref() == Some(snapshot) {
            site.whole_in = cx.shared.lineage().and(Some(map_history));
            (site.snapshot, site.is_syncing, site.has_refused_promotion) = (None, false, false);
        }
    })
    .await?;
    tracing::info!(keys = contents.keys, "the full sync is loaded");
    Ok(applier)
}
