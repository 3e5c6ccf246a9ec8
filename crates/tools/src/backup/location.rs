//! Where a backup is, or several are: in the file system, or in S3.

use super::s3::{Access, Bucket};
use anyhow::{Context, Result, ensure};
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// A scheduled backup is `hypercache-TIME-CLUSTER.rdb`, so names sort by age.
const NAME_FORMAT: &str = "hypercache-%Y%m%dT%H%M%SZ-";

#[derive(Clone)]
pub(super) enum Location {
    /// Standard output or input, by way of a temporary file.
    Standard,
    /// Standard output without one, which leaves no second attempt.
    Stream,
    Path(PathBuf),
    S3 {
        bucket: Rc<Bucket>,
        name: String,
        key: String,
    },
}

#[derive(Debug, thiserror::Error)]
#[error("TMPDIR has no room for it")]
pub(super) struct NoRoom;

impl std::fmt::Display for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Location::Standard | Location::Stream => f.write_str("-"),
            Location::Path(path) => path.display().fmt(f),
            Location::S3 { name, key, .. } => write!(f, "s3://{name}/{key}"),
        }
    }
}

pub(super) fn scheduled_name(at: chrono::DateTime<chrono::Utc>, cluster_id: u64) -> String {
    format!("{}{cluster_id:016x}.rdb", at.format(NAME_FORMAT))
}

/// The cluster whose scheduled backup has this name, if it is one.
pub(super) fn cluster_of(name: &str) -> Option<u64> {
    let (_, rest) = chrono::NaiveDateTime::parse_and_remainder(name, NAME_FORMAT).ok()?;
    u64::from_str_radix(rest.strip_suffix(".rdb")?, 16).ok()
}

impl Location {
    pub(super) fn of(path: &Path, access: &Access) -> Result<Location> {
        let Some(rest) = path.to_str().and_then(|it| it.strip_prefix("s3://")) else {
            return Ok(if path == "-" { Location::Standard } else { Location::Path(path.to_owned()) });
        };
        let (name, key) = rest.split_once('/').unwrap_or((rest, ""));
        let bucket = Bucket::open(name, access).with_context(|| path.display().to_string())?;
        Ok(Location::S3 {
            bucket: bucket.into(),
            name: name.to_owned(),
            key: key.trim_matches('/').to_owned(),
        })
    }

    pub(super) fn join(&self, name: &str) -> Location {
        let mut joined = self.clone();
        match &mut joined {
            Location::Standard | Location::Stream => {}
            Location::Path(path) => path.push(name),
            Location::S3 { key, .. } => *key = format!("{key}/{name}").trim_start_matches('/').to_owned(),
        }
        joined
    }

    /// The names of the scheduled backups in it, oldest first.
    pub(super) fn scheduled(&self) -> Result<Vec<String>> {
        let mut names = match self {
            Location::Path(path) if path.is_dir() => path
                .read_dir()?
                .map(|it| Ok(it?.file_name().to_string_lossy().into_owned()))
                .collect::<Result<_>>()?,
            // Reading one object needs no permission to list.
            Location::S3 { bucket, key, .. } if !key.ends_with(".rdb") => bucket.list(key)?,
            _ => Vec::new(),
        };
        names.retain(|name| cluster_of(name).is_some());
        names.sort_unstable();
        Ok(names)
    }

    /// Nothing shows there unless `write` succeeds.
    pub(super) fn replace<T>(&self, write: impl FnOnce(&mut dyn Write) -> Result<T>) -> Result<T> {
        match self {
            Location::Stream => write(&mut io::stdout().lock()).map_err(|error| anyhow::anyhow!("{error:#}")),
            Location::Standard => {
                let mut file = tempfile::tempfile().context(NoRoom)?;
                let is_full = |error: &anyhow::Error| {
                    error
                        .downcast_ref::<io::Error>()
                        .is_some_and(|it| it.kind() == io::ErrorKind::StorageFull)
                };
                let written = write(&mut file)
                    .map_err(|error| if is_full(&error) { error.context(NoRoom) } else { error })?;
                file.rewind()?;
                io::copy(&mut file, &mut io::stdout())
                    .and_then(|_| io::stdout().flush())
                    .context("cannot write it")?;
                Ok(written)
            }
            Location::Path(path) => replace_file(path, write),
            Location::S3 { bucket, key, .. } => {
                ensure!(!key.is_empty(), "{self} lacks the name of the file");
                bucket.put(key, write).with_context(|| self.to_string())
            }
        }
    }

    /// As a file that can be read twice.
    pub(super) fn open(&self) -> Result<File> {
        match self {
            Location::Standard | Location::Stream => spool(io::stdin().lock()),
            Location::Path(path) if path.is_file() || path.is_dir() => Ok(File::open(path)?),
            Location::Path(path) => spool(File::open(path)?),
            Location::S3 { bucket, key, .. } => {
                let mut file = spool(io::empty())?;
                bucket.get(key, &mut file)?;
                Ok(file.rewind().map(|()| file)?)
            }
        }
    }

    pub(super) fn delete(&self) -> Result<()> {
        match self {
            Location::Standard | Location::Stream => Ok(()),
            Location::Path(path) => Ok(std::fs::remove_file(path)?),
            Location::S3 { bucket, key, .. } => bucket.delete(key),
        }
    }
}

/// Writes a file that only its owner can read, atomically.
fn replace_file<T>(path: &Path, write: impl FnOnce(&mut dyn Write) -> Result<T>) -> Result<T> {
    let cannot = || format!("cannot write {}", path.display());
    // Renaming would replace a link itself, or a device.
    let path = path.canonicalize().or_else(|_| std::path::absolute(path)).with_context(cannot)?;
    ensure!(path.is_file() || !path.exists(), "{}: it is not a regular file; - is standard output", cannot());
    let directory = path.parent().with_context(cannot)?;
    let partial = tempfile::Builder::new().prefix("hypercache-").suffix(".partial").tempfile_in(directory);
    let mut partial = partial.with_context(cannot)?;
    let written = write(&mut partial)?;
    partial.as_file().sync_all().with_context(cannot)?;
    partial.persist(&path).map_err(|failed| failed.error).with_context(cannot)?;
    File::open(directory).and_then(|directory| directory.sync_all()).with_context(cannot)?;
    Ok(written)
}

/// Copies a pipe to a temporary file, which can be read twice.
fn spool(mut input: impl Read) -> Result<File> {
    let mut file = tempfile::tempfile().context("cannot create a temporary file in TMPDIR")?;
    io::copy(&mut input, &mut file).context("cannot copy it to a temporary file in TMPDIR")?;
    file.rewind()?;
    Ok(file)
}
