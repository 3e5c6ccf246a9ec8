//! The node's directory: its identity, the lock that keeps out a second process, and its Raft log.
//!
//! ```text
//! lock             held by the running process; contains its PID
//! node.json        id, name and last incarnation; replaced whole at every start
//! raft.log         the Raft log, see `log`
//! gossip.snapshot  addresses of live members, for a restart that finds its seeds gone
//! ```
//!
//! An empty directory is a new node with a new id: a Raft voter that has lost its log must never answer under
//! its old id. For the same reason, a directory with a log but no `node.json` is refused. The incarnation
//! grows with every start and is on disk before any peer learns of it.

#[cfg(test)]
mod fixtures;
mod log;
mod replace;

use serde::{Deserialize, Serialize};
use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use stdx::random::entropy_u64;
use stdx::{Clock, NodeId};

use super::hex;
pub use log::RaftLog;
pub(super) use replace::replace;

const LOCK: &str = "lock";
const NODE: &str = "node.json";
const RAFT_LOG: &str = "raft.log";
const GOSSIP_SNAPSHOT: &str = "gossip.snapshot";
const FORMAT: u32 = 1;
/// Longest `node.json` and `gossip.snapshot` that are read.
const SMALL_FILE_BYTES_MAX: u64 = 1024 * 1024;

/// An opened directory; the lock is held until it is dropped.
#[derive(Debug)]
pub struct Disk {
    /// This node's id.
    pub node_id: NodeId,
    /// The number of this start: greater than that of any before it.
    pub incarnation: u64,
    /// Whether the directory held no node before.
    pub is_new: bool,
    /// The subdirectory of the append-only log, if this node kept one in its last run.
    pub log_kept: Option<String>,
    name: String,
    dir: PathBuf,
    _lock: File,
}

/// Why a directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// An I/O error.
    #[error("{action}: {error}")]
    Io {
        /// What was tried.
        action: String,
        /// The system's error.
        #[source]
        error: io::Error,
    },
    /// Another process uses it.
    #[error(
        "directory {dir} is in use by {}",
        .process.map_or("another process".to_owned(), |pid| format!("process {pid}"))
    )]
    InUse {
        /// The directory.
        dir: PathBuf,
        /// That process's PID, if it recorded it.
        process: Option<u32>,
    },
    /// A file is not what it should be.
    #[error("{path}: {reason}")]
    Damaged {
        /// Which one.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
}

/// The contents of `node.json`.
#[derive(Serialize, Deserialize)]
struct NodeFile {
    format: u32,
    node: String,
    name: String,
    incarnation: u64,
    /// Directory of the append-only log, if this node has kept one when it ran last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    appenddirname: Option<String>,
}

/// Opens or creates `dir` for the node called `name`, and raises the incarnation. If the disk is full, calls
/// `make_room`, which returns whether it has freed any space.
pub fn open(
    dir: &Path,
    name: &str,
    clock: &Clock,
    make_room: impl FnOnce() -> bool,
) -> Result<Disk, DiskError> {
    let failed = |action: &str| {
        let action = format!("{action} {}", dir.display());
        move |error| DiskError::Io { action, error }
    };
    persistence::make_directory(dir).map_err(failed("making directory"))?;
    let lock = lock(dir)?;
    let path = dir.join(NODE);
    let known = read_node(&path)?;
    let has_log = std::fs::metadata(dir.join(RAFT_LOG)).is_ok_and(|log| log.len() > 0);
    if known.is_none() && has_log {
        let reason =
            format!("missing, but {RAFT_LOG} is there: this node's identity is lost. Use an empty directory");
        return Err(DiskError::Damaged { path, reason });
    }
    let node_id = known.as_ref().map_or_else(new_id, |(node, _)| *node);
    let last = known.as_ref().map_or(0, |(_, file)| file.incarnation);
    let disk = Disk {
        node_id,
        incarnation: clock.wall().0.max(last.saturating_add(1)),
        is_new: known.is_none(),
        log_kept: known.and_then(|(_, file)| file.appenddirname),
        name: name.to_owned(),
        dir: dir.to_owned(),
        _lock: lock,
    };
    let written = match disk.write_node() {
        Err(error) if persistence::lacks_space(&error) && make_room() => disk.write_node(),
        written => written,
    };
    written.map_err(failed("writing node.json in"))?;
    Ok(disk)
}

impl Disk {
    /// Notes in which directory this node keeps its append-only log from now on, if it does.
    pub fn keep_log(&mut self, appenddirname: Option<&str>) -> io::Result<()> {
        if self.log_kept.as_deref() == appenddirname {
            return Ok(());
        }
        self.log_kept = appenddirname.map(str::to_owned);
        self.write_node()
    }

    fn write_node(&self) -> io::Result<()> {
        let file = NodeFile {
            format: FORMAT,
            node: hex::node(self.node_id),
            name: self.name.clone(),
            incarnation: self.incarnation,
            appenddirname: self.log_kept.clone(),
        };
        let mut text = serde_json::to_vec_pretty(&file).expect("a node file is plain data");
        text.push(b'\n');
        replace(&self.dir, NODE, &text)
    }

    /// The Raft log in this directory.
    pub fn raft_log(&self) -> RaftLog {
        RaftLog::new(self.dir.join(RAFT_LOG))
    }

    /// The membership snapshot of the last run, if there is a readable one.
    pub fn gossip_snapshot(&self) -> Option<Vec<u8>> {
        let path = self.dir.join(GOSSIP_SNAPSHOT);
        match read_small(&path) {
            Ok(found) => found,
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "the membership snapshot cannot be read");
                None
            }
        }
    }

    /// Writes a new membership snapshot. Blocks.
    pub(super) fn save_gossip_snapshot(dir: &Path, bytes: &[u8]) -> io::Result<()> {
        replace(dir, GOSSIP_SNAPSHOT, bytes)
    }

    /// The directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }
}

fn new_id() -> NodeId {
    // Zero means "unknown" in gossip.
    NodeId(std::iter::repeat_with(entropy_u64).find(|id| *id != 0).expect("an endless sequence"))
}

fn lock(dir: &Path) -> Result<File, DiskError> {
    let path = dir.join(LOCK);
    let failed = |error| DiskError::Io { action: format!("opening {}", path.display()), error };
    let mut file =
        OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path).map_err(failed)?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let mut text = String::new();
            // The PID is only a hint; the message is right without it.
            let read = Read::by_ref(&mut file).take(32).read_to_string(&mut text);
            let process = read.ok().and_then(|_| text.trim().parse().ok());
            return Err(DiskError::InUse { dir: dir.to_owned(), process });
        }
        Err(TryLockError::Error(error)) => return Err(failed(error)),
    }
    file.set_len(0).map_err(failed)?;
    writeln!(file, "{}", std::process::id()).map_err(failed)?;
    Ok(file)
}

fn read_node(path: &Path) -> Result<Option<(NodeId, NodeFile)>, DiskError> {
    let failed = |error| DiskError::Io { action: format!("reading {}", path.display()), error };
    let Some(text) = read_small(path).map_err(failed)? else { return Ok(None) };
    let damaged = |reason: String| DiskError::Damaged { path: path.to_owned(), reason };
    let file: NodeFile = serde_json::from_slice(&text).map_err(|error| damaged(error.to_string()))?;
    if file.format != FORMAT {
        return Err(damaged(format!("written in format {}, this version knows {FORMAT}", file.format)));
    }
    match hex::parse_number(&file.node) {
        Some(id) if id != 0 => Ok(Some((NodeId(id), file))),
        _ => Err(damaged(format!("{:?} is not a node id", file.node))),
    }
}

fn read_small(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    let mut bytes = Vec::new();
    file.take(SMALL_FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(Some(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use stdx::Wall;

    fn start(dir: &Path, name: &str, clock: &Clock) -> Result<Disk, DiskError> {
        open(dir, name, clock, || false)
    }

    #[test]
    fn a_node_keeps_its_id_and_grows_its_incarnation() {
        let dir = tempfile::tempdir().expect("a directory");
        let clock = Clock::manual(Wall(5_000));
        let first = start(dir.path(), "a", &clock).expect("an empty directory");
        assert!(first.is_new && first.node_id != NodeId(0));
        assert_eq!(first.incarnation, 5_000);
        let id = first.node_id;
        drop(first);
        // The clock stands still, and later goes back: the incarnation grows all the same.
        let second = start(dir.path(), "b", &clock).expect("the same node");
        assert_eq!((second.node_id, second.incarnation, second.is_new), (id, 5_001, false));
        drop(second);
        let third = start(dir.path(), "b", &Clock::manual(Wall(1))).expect("the same node");
        assert_eq!((third.node_id, third.incarnation), (id, 5_002));
        let other = tempfile::tempdir().expect("a directory");
        assert_ne!(start(other.path(), "a", &clock).expect("an empty directory").node_id, id);
    }

    #[test]
    fn two_processes_cannot_share_a_directory() {
        let dir = tempfile::tempdir().expect("a directory");
        let clock = Clock::system();
        let _held = start(dir.path(), "a", &clock).expect("an empty directory");
        let refused = start(dir.path(), "a", &clock).expect_err("it is in use").to_string();
        assert!(refused.contains(&format!("in use by process {}", std::process::id())), "{refused}");
    }

    #[test]
    fn a_lost_or_damaged_identity_is_refused() {
        let dir = tempfile::tempdir().expect("a directory");
        let clock = Clock::system();
        drop(start(dir.path(), "a", &clock).expect("an empty directory"));
        std::fs::write(dir.path().join(NODE), b"{\"format\":1").expect("written");
        assert!(matches!(start(dir.path(), "a", &clock), Err(DiskError::Damaged { .. })));
        std::fs::remove_file(dir.path().join(NODE)).expect("removed");
        std::fs::write(dir.path().join(RAFT_LOG), b"x").expect("written");
        let refused = start(dir.path(), "a", &clock).expect_err("the id is lost").to_string();
        assert!(refused.contains("identity is lost"), "{refused}");
    }
}
