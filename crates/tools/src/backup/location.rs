//! Where a backup is, or several are: in the file system, or in S3.

use super::s3::{Bucket, Object, PART_BYTES};
use anyhow::{Context, Result, anyhow, ensure};
use config::s3::{Access, SCHEME, split_url};
use site::schedule::Name;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// The names of scheduled backups and of files that are still being written begin like this.
const NAME_PREFIX: &str = "hypercache-";
/// A file that is still being written has so many random letters and digits, and then this ending.
const PARTIAL_RANDOM_CHARS: usize = 6;
const PARTIAL_SUFFIX: &str = ".partial";
/// A partial file that has not grown for so long has lost its writer: a node ends a backup that stalls for a minute.
const PARTIAL_IDLE_MAX: Duration = Duration::from_secs(10 * 60);
/// An upload of another cluster is taken to be abandoned after this long.
const FOREIGN_UPLOAD_SECONDS_MAX: u64 = 24 * 60 * 60;
/// Enough for the fields at the beginning of a backup.
const BEGINNING_BYTES: usize = 4 * 1024;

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

/// A backup that can be read twice.
pub(super) enum Input {
    File(File),
    Object(Box<Object>),
}

impl Input {
    pub(super) fn rewind(&mut self) -> io::Result<()> {
        match self {
            Input::File(file) => file.rewind()?,
            Input::Object(object) => object.rewind(),
        }
        Ok(())
    }
}

impl Read for Input {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        match self {
            Input::File(file) => file.read(out),
            Input::Object(object) => object.read(out),
        }
    }
}

impl Location {
    /// Once `stop` is set, requests to S3 fail instead of being repeated.
    pub(super) fn of(path: &Path, access: &Access, stop: Arc<AtomicBool>) -> Result<Location> {
        let Some(url) = path.to_str().filter(|it| it.starts_with(SCHEME)) else {
            return Ok(if path == "-" { Location::Standard } else { Location::Path(path.to_owned()) });
        };
        let (name, key) = split_url(url).map_err(|why| anyhow!("a location in S3 {why}"))?;
        let bucket = Bucket::open(name, access, stop).with_context(|| url.to_owned())?;
        Ok(Location::S3 { bucket: bucket.into(), name: name.to_owned(), key: key.to_owned() })
    }

    pub(super) fn join(&self, name: &Name) -> Location {
        let mut joined = self.clone();
        match &mut joined {
            Location::Standard | Location::Stream => {}
            Location::Path(path) => path.push(name.to_string()),
            Location::S3 { key, .. } => *key = below(key, &name.to_string()),
        }
        joined
    }

    /// False if it names one file. Reading one object thus needs no permission to list.
    pub(super) fn may_hold_backups(&self) -> bool {
        match self {
            Location::Standard | Location::Stream => false,
            Location::Path(path) => path.is_dir(),
            Location::S3 { key, .. } => !key.ends_with(".rdb"),
        }
    }

    /// The scheduled backups in it, by time.
    pub(super) fn scheduled(&self) -> Result<Vec<Name>> {
        let files = match self {
            Location::Standard | Location::Stream => Vec::new(),
            Location::Path(path) => path
                .read_dir()?
                .map(|it| Ok(it?.file_name().to_string_lossy().into_owned()))
                .collect::<Result<_>>()?,
            Location::S3 { bucket, key, .. } => bucket.list(key)?,
        };
        let mut names: Vec<Name> = files.iter().filter_map(|it| Name::parse(it)).collect();
        names.sort_unstable();
        Ok(names)
    }

    /// Aborts the uploads of scheduled backups whose nodes have died. The caller is the only one to upload for `cluster`.
    pub(super) fn abort_abandoned_uploads(&self, cluster: u64, unix_seconds: u64) -> Result<()> {
        let Location::S3 { bucket, key, .. } = self else { return Ok(()) };
        for upload in bucket.open_uploads(&below(key, NAME_PREFIX))? {
            let is_old = upload.began_at().is_some_and(|at| at + FOREIGN_UPLOAD_SECONDS_MAX < unix_seconds);
            let name = upload.key.strip_prefix(&below(key, "")).and_then(Name::parse);
            if name.is_some_and(|name| name.cluster == cluster || is_old) {
                bucket.abort(&upload)?;
                tracing::info!(key = upload.key, "an abandoned upload is aborted");
            }
        }
        Ok(())
    }

    /// Nothing shows there unless `write` succeeds.
    pub(super) fn replace<T>(&self, write: impl FnOnce(&mut dyn Write) -> Result<T>) -> Result<T> {
        match self {
            Location::Stream => write(&mut io::stdout().lock()).map_err(|error| anyhow!("{error:#}")),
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

    pub(super) fn open(&self) -> Result<Input> {
        Ok(Input::File(match self {
            Location::Standard | Location::Stream => spool(io::stdin().lock())?,
            Location::Path(path) if path.is_file() => File::open(path)?,
            Location::Path(path) => {
                ensure!(!path.is_dir(), "it is a directory without scheduled backups");
                spool(File::open(path)?)?
            }
            Location::S3 { bucket, key, .. } => {
                ensure!(!key.is_empty(), "it has no scheduled backups");
                return copy_if_room(bucket.get(key, PART_BYTES)?);
            }
        }))
    }

    /// Opens a scheduled backup of which only the first bytes will be read.
    pub(super) fn open_beginning(&self) -> Result<impl BufRead + use<>> {
        Ok(BufReader::new(match self {
            Location::S3 { bucket, key, .. } => Input::Object(bucket.get(key, BEGINNING_BYTES)?.into()),
            _ => self.open()?,
        }))
    }

    pub(super) fn delete(&self) -> Result<()> {
        match self {
            Location::Standard | Location::Stream => Ok(()),
            Location::Path(path) => Ok(std::fs::remove_file(path)?),
            Location::S3 { bucket, key, .. } => bucket.delete(key),
        }
    }
}

/// The key of `name` under a prefix, which may be empty.
fn below(prefix: &str, name: &str) -> String {
    if prefix.is_empty() { name.to_owned() } else { format!("{prefix}/{name}") }
}

/// Writes a file that only its owner can read, atomically.
fn replace_file<T>(path: &Path, write: impl FnOnce(&mut dyn Write) -> Result<T>) -> Result<T> {
    let cannot = || format!("cannot write {}", path.display());
    // Renaming would replace a link itself, or a device.
    let path = path.canonicalize().or_else(|_| std::path::absolute(path)).with_context(cannot)?;
    ensure!(path.is_file() || !path.exists(), "{}: it is not a regular file; - is standard output", cannot());
    let directory = path.parent().with_context(cannot)?;
    let mut partial = tempfile::Builder::new()
        .prefix(NAME_PREFIX)
        .rand_bytes(PARTIAL_RANDOM_CHARS)
        .suffix(PARTIAL_SUFFIX)
        .tempfile_in(directory)
        .with_context(cannot)?;
    if let Err(error) = delete_stale_partials(directory, partial.as_file()) {
        tracing::warn!(directory = %directory.display(), "a stale partial file cannot be deleted: {error}");
    }
    let written = write(&mut partial)?;
    partial.as_file().sync_all().with_context(cannot)?;
    partial.persist(&path).map_err(|failed| failed.error).with_context(cannot)?;
    File::open(directory).and_then(|directory| directory.sync_all()).with_context(cannot)?;
    Ok(written)
}

/// Deletes what killed backups have left. Ages count from `fresh`, a new file, because a file server has its own clock.
fn delete_stale_partials(directory: &Path, fresh: &File) -> io::Result<()> {
    let now = fresh.metadata()?.modified()?;
    let delete_if_stale = |entry: std::fs::DirEntry| {
        let name = entry.file_name();
        let random = name.to_str().and_then(|it| it.strip_prefix(NAME_PREFIX)?.strip_suffix(PARTIAL_SUFFIX));
        if random.is_some_and(|it| {
            it.len() == PARTIAL_RANDOM_CHARS && it.bytes().all(|it| it.is_ascii_alphanumeric())
        }) && now.duration_since(entry.metadata()?.modified()?).is_ok_and(|idle| idle > PARTIAL_IDLE_MAX)
        {
            std::fs::remove_file(entry.path())?;
        }
        Ok(())
    };
    // One file that stays, such as another user's, must not keep the others.
    let outcomes: Vec<io::Result<()>> = directory.read_dir()?.map(|entry| delete_if_stale(entry?)).collect();
    outcomes.into_iter().collect()
}

/// A local copy lets a restore finish though S3 fails after the check. Without room for one, the object is fetched twice.
fn copy_if_room(mut object: Object) -> Result<Input> {
    if let Ok(mut file) = tempfile::tempfile() {
        let mut buffer = vec![0; super::BUFFER_BYTES];
        loop {
            let count = object.read(&mut buffer)?;
            if count == 0 {
                file.rewind()?;
                return Ok(Input::File(file));
            }
            if file.write_all(&buffer[..count]).is_err() {
                break;
            }
        }
    }
    object.rewind();
    Ok(Input::Object(object.into()))
}

/// Copies a pipe to a temporary file, which can be read twice.
fn spool(mut input: impl Read) -> Result<File> {
    let mut file = tempfile::tempfile().context("cannot create a temporary file in TMPDIR")?;
    io::copy(&mut input, &mut file).context("cannot copy it to a temporary file in TMPDIR")?;
    file.rewind()?;
    Ok(file)
}
