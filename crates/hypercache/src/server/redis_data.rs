//! Data that a Redis has left in `dir`: whether this node loads it, and the load. Its files are only read.
//!
//! An empty marker file outlasts a crash. While it is [`LOADING`], whatever the node has stored is incomplete
//! and the next start begins again. It is [`LOADED`] while Redis's files remain the only copy on disk.

use super::AnyError;
use cluster::{ClusterMap, FeatureLevel};
use commands::host::SaveError;
use commands::info::{LoadingInfo, PersistenceInfo};
use config::Config;
use durability::Persistence;
use node::Shared;
use std::fs::{self, File};

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, mpsc};
use std::time::Duration;
use stdx::Wall;
use tools::import::files::RedisFiles;

const LOADING: &str = "redis-files.loading";
const LOADED: &str = "redis-files.loaded";
/// Longest wait for the node to form its cluster of one, and the polling interval.
const FORMING_MAX: Duration = Duration::from_secs(60);
const POLL_PERIOD: Duration = Duration::from_millis(10);

/// A data set of Redis.
struct Found {
    path: PathBuf,
    is_append_only: bool,
}

/// The load of Redis's files at this start.
pub(crate) struct Load {
    files: RedisFiles,
    /// `None` if they are gone, and only the keys of an unfinished load are to be deleted.
    path: Option<PathBuf>,
    shared: Arc<Shared>,
    started: Wall,
    /// Set at the end.
    keys: OnceLock<u64>,
}

impl Load {
    /// Decides whether there is a load. If so, clients get LOADING until it has [run](Load::run).
    pub(super) fn prepare(
        config: &Config,
        last_map: &ClusterMap,
        shared: &Arc<Shared>,
    ) -> Result<Option<Arc<Load>>, AnyError> {
        let is_unfinished = config.dir.join(LOADING).exists();
        let has_data = durability::has_data(config);
        let is_new = is_unfinished || (!last_map.is_bootstrapped() && !has_data);
        let is_alone = config.join.is_empty() && last_map.members.keys().all(|node| *node == shared.me());
        let was_loaded = config.dir.join(LOADED).exists();
        let loads = !config.is_witness() && (is_new || (was_loaded && is_alone && !has_data));
        let mut found = find(config).into_iter();
        let source = if loads { found.next() } else { None };
        let others =
            config.dir.read_dir()?.flatten().map(|entry| entry.path()).filter(|path| {
                source.is_none() && path.extension().is_some_and(|it| it == "rdb" || it == "aof")
            });
        if let Some(path) = found.map(|it| it.path).chain(others).next() {
            let path = path.display();
            let own = &config.appenddirname;
            if loads {
                tracing::warn!(
                    "{path} is not loaded, because dbfilename, appendfilename and appendonly do not choose \
                     it: see `hypercache import {path}`"
                );
            } else {
                tracing::warn!(
                    "{path} is not loaded, because this node has state of its own. If it never was, see \
                     `hypercache import`. When you remove Redis's files, keep the directory {own}: this \
                     node's own log is written there"
                );
            }
        }
        if source.is_none() && !is_unfinished {
            if was_loaded {
                mark(&config.dir, None)?;
            }
            return Ok(None);
        }
        if !is_alone {
            return Err(match &source {
                Some(source) => refusal(&source.path, "a node that joins others takes their data"),
                None => "a load of Redis's files was not finished: join with an empty directory".into(),
            });
        }
        let files = match &source {
            None => RedisFiles::default(),
            Some(Found { path, is_append_only }) => match is_append_only {
                true => RedisFiles::append_only(path, config.directives.aof_load_truncated()),
                false => RedisFiles::rdb(path),
            }
            .map_err(|error| refusal(path, error))?,
        };
        mark(&config.dir, Some(LOADING))?;
        shared.set_loading(true);
        let path = source.map(|it| it.path);
        let started = shared.clock().wall();
        Ok(Some(Arc::new(Load { files, path, shared: Arc::clone(shared), started, keys: OnceLock::new() })))
    }

    /// Loads the files through the node's own commands, and saves the result if the node persists data.
    /// Returns the result of `before_serving`.
    pub(super) fn run<T>(
        &self,
        config: &Config,
        io: net::io::Handle,
        persistence: &Persistence,
        before_serving: impl FnOnce() -> std::io::Result<T>,
    ) -> Result<T, AnyError> {
        self.await_cluster()?;
        match &self.path {
            Some(path) => tracing::info!("loading {}", path.display()),
            None => tracing::warn!("Redis's files are gone: deleting the keys of their unfinished load"),
        }
        let skips_unsupported = config.directives.skip_unsupported_keys();
        let loaded = self.files.load(skips_unsupported, super::site::adopter(&self.shared, io));
        let loaded = loaded.map_err(|error| refusal(self.path.as_ref().unwrap_or(&config.dir), error))?;
        if let Some(warning) = loaded.warning {
            tracing::warn!("{warning}");
        }
        let evicted = self.shared.stats().total(node::stats::Counter::Evicted);
        if evicted > 0 {
            tracing::warn!(evicted, "not all keys of Redis's files fit in maxmemory");
        }
        let persists = config.appendonly || persistence.relies_on_snapshots();
        if persists {
            save(persistence).map_err(|error| format!("cannot save the data of Redis's files: {error}"))?;
        }
        mark(&config.dir, (!persists && self.path.is_some()).then_some(LOADED))?;
        let prepared = before_serving()?;
        self.shared.set_loading(false);
        self.keys.get_or_init(|| loaded.keys);
        tracing::info!(keys = loaded.keys, "loaded Redis's files");
        Ok(prepared)
    }

    /// Bytes read so far, and how many there are.
    pub(super) fn bytes(&self) -> (u64, u64) {
        self.files.progress()
    }

    pub(crate) fn complete_info(&self, info: &mut PersistenceInfo) {
        let (loaded_bytes, total_bytes) = self.bytes();
        match self.keys.get() {
            Some(keys) => info.keys_loaded = *keys,
            None => info.loading = Some(LoadingInfo { started: self.started, total_bytes, loaded_bytes }),
        }
    }

    /// Waits until every command can run.
    fn await_cluster(&self) -> Result<(), AnyError> {
        let deadline = self.shared.clock().mono() + FORMING_MAX;
        while self.shared.clock().mono() < deadline {
            let map = self.shared.map();
            if map.feature_level() == FeatureLevel::LATEST
                && self.shared.knows_stores()
                && map.assignments.iter().all(|it| it.primary.is_some())
            {
                return Ok(());
            }
            std::thread::sleep(POLL_PERIOD);
        }
        Err(format!("cannot load Redis's files: partitions have no primary after {FORMING_MAX:?}").into())
    }
}

fn refusal(path: &Path, why: impl std::fmt::Display) -> AnyError {
    let advice = "Move Redis's files away to start without them; `hypercache import FILE` loads what it can. \
                  If it names keys of a type that HyperCache lacks, `--skip-unsupported-keys yes` starts \
                  without them";
    format!("{} is not loaded, so this node does not start: {why:#}. {advice}", path.display()).into()
}

/// The data sets in `dir`; first the one that Redis would load.
fn find(config: &Config) -> Vec<Found> {
    // A link that leads nowhere is an error, not a reason to start empty.
    let is_there = |path: &PathBuf| path.symlink_metadata().is_ok();
    let rdb = config.directives.dbfilename().map(|name| config.dir.join(name)).filter(is_there);
    let aof = config.directives.appendfilename().and_then(|name| {
        // So are files that have lost their manifest.
        let prefix = format!("{}.", name.display());
        let is_part = |file: fs::DirEntry| file.file_name().to_string_lossy().starts_with(&prefix);
        let has_parts = |dir: &PathBuf| dir.read_dir().is_ok_and(|files| files.flatten().any(is_part));
        let dirs = [config.appenddirname.as_str(), "appendonlydir"].map(|dir| config.dir.join(dir));
        let manifest = dirs.into_iter().find(has_parts).map(|dir| dir.join(format!("{prefix}manifest")));
        manifest.or_else(|| Some(config.dir.join(name)).filter(is_there))
    });
    let both = [(rdb, false), (aof, true)].into_iter();
    let mut found: Vec<_> =
        both.filter_map(|(path, is_append_only)| Some(Found { path: path?, is_append_only })).collect();
    found.sort_by_key(|it| it.is_append_only != config.appendonly);
    found
}

/// Durably leaves this marker in `dir`, and no other.
fn mark(dir: &Path, marker: Option<&str>) -> Result<(), String> {
    let former = [LOADING, LOADED].map(|name| dir.join(name)).into_iter().find(|path| path.exists());
    let changed = match (former, marker.map(|name| dir.join(name))) {
        (Some(former), Some(next)) => fs::rename(former, next),
        (Some(former), None) => fs::remove_file(former),
        (None, Some(next)) => File::create(next).map(drop),
        (None, None) => Ok(()),
    };
    changed.and_then(|()| File::open(dir)?.sync_all()).map_err(|error| format!("{}: {error}", dir.display()))
}

/// Waits for a save that begins after this call.
fn save(persistence: &Persistence) -> Result<(), AnyError> {
    loop {
        let (tell, outcome) = mpsc::channel();
        match persistence
            .save(durability::SaveScope::Node, Some(Box::new(move |saved| drop(tell.send(saved)))))
        {
            Ok(()) => return Ok(outcome.recv()??),
            Err(SaveError::InProgress) => std::thread::sleep(POLL_PERIOD),
            Err(SaveError::Failed(reason)) => return Err(reason.into()),
        }
    }
}
