//! Files around a running node: its log and its process id.

use super::AnyError;
use config::Config;
use process::logging;
use std::fs::DirBuilder;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// A file that is removed when the node stops.
pub(super) struct RuntimeFile(pub(super) PathBuf);

impl Drop for RuntimeFile {
    fn drop(&mut self) {
        remove(&self.0);
    }
}

/// Likewise, unless another process has written its id there since.
pub(super) struct PidFile(PathBuf);

impl Drop for PidFile {
    fn drop(&mut self) {
        if std::fs::read_to_string(&self.0).is_ok_and(|text| text.trim().parse() == Ok(std::process::id())) {
            remove(&self.0);
        }
    }
}

fn remove(path: &Path) {
    if let Err(error) = std::fs::remove_file(path)
        && error.kind() != ErrorKind::NotFound
    {
        tracing::warn!("cannot remove {}: {error}", path.display());
    }
}

/// Starts the log; it stays on standard error if `logfile` cannot be opened.
pub(super) fn start_log(config: &Config) -> Result<(), AnyError> {
    let opened = config.directives.logfile().map(|path| {
        let has_dir = match path.parent() == Some(&config.dir) {
            true => DirBuilder::new().recursive(true).mode(0o700).create(&config.dir),
            false => Ok(()),
        };
        has_dir
            .and_then(|()| logging::use_file(&path))
            .map_err(|error| format!("logfile {}: {error}", path.display()))
    });
    let syslog = config.directives.syslog();
    logging::start(
        config.directives.loglevel(),
        config.directives.log_format(),
        &config.node_id,
        syslog.as_ref(),
    );
    Ok(opened.unwrap_or(Ok(()))?)
}

/// The errors for files that the node could not create because their directory is missing.
pub(super) fn missing_directories(config: &Config) -> impl Iterator<Item = String> {
    let files = [("logfile", config.directives.logfile()), ("unixsocket", config.directives.unixsocket())];
    files.into_iter().filter_map(|(name, path)| {
        let path = path?;
        let dir = path.parent().filter(|dir| *dir != config.dir && !dir.as_os_str().is_empty())?;
        dir.metadata().err().map(|error| format!("{name} {}: {error}", path.display()))
    })
}

/// Writes `pidfile`. As in Redis a failure is not fatal: stock files name a directory that only root may use.
pub(super) fn write_pid(config: &Config) -> Option<PidFile> {
    let path = config.directives.pidfile()?;
    if let Err(error) = std::fs::write(&path, format!("{}\n", std::process::id())) {
        tracing::warn!("pidfile {}: {error}", path.display());
        return None;
    }
    // /dev/null must not be removed.
    path.is_file().then(|| PidFile(path))
}
