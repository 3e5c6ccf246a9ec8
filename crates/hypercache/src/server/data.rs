//! A node's own data at both ends of its run: the load, and the final snapshot.

use super::AnyError;
use crate::shutdown::Shutdown;
use cluster::ClusterMap;
use config::Config;
use durability::Persistence;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Epoch, NodeId, PartitionId};
use tokio::runtime::Runtime;

/// Pause after a final snapshot has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// The HTTP port before the node serves it.
pub(super) struct LoadingPage<'a> {
    pub(super) runtime: &'a Runtime,
    pub(super) listener: &'a TcpListener,
    pub(super) node_name: &'a str,
}

impl LoadingPage<'_> {
    /// Loads what is on the disk, and shows the progress if there is any data.
    pub(super) fn load_own_data(
        &self,
        config: &Config,
        persistence: &Arc<Persistence>,
        last_map: &ClusterMap,
        me: NodeId,
    ) -> Result<Vec<(PartitionId, Epoch)>, AnyError> {
        let progress = Arc::clone(persistence);
        let load = || persistence.start_as(me, last_map);
        if durability::has_data(config) { self.during(move || progress.loaded_bytes(), load) } else { load() }
    }

    /// Shows `progress`, the bytes loaded and their total, while `load` runs.
    pub(super) fn during<T>(
        &self,
        progress: impl Fn() -> (u64, u64) + Send + Sync + 'static,
        load: impl FnOnce() -> Result<T, AnyError>,
    ) -> Result<T, AnyError> {
        let serve = http_api::loading::serve(self.listener.try_clone()?, self.node_name.to_owned(), progress);
        let server = self.runtime.spawn(serve);
        let loaded = load();
        server.abort();
        if let Ok(Err(error)) = self.runtime.block_on(server) {
            tracing::error!(%error, "HTTP while loading");
        }
        loaded
    }
}

/// Writes the final snapshot if one is due. Memory may hold the only copy, so a failure is retried until
/// another signal comes, except after SHUTDOWN FORCE.
pub(super) async fn save_at_shutdown(
    persistence: &Persistence,
    config: &Config,
    shutdown: &Shutdown,
) -> Result<(), AnyError> {
    let (save, is_forced) = shutdown.mode().map_or((None, false), |mode| (mode.save, mode.force));
    if !save.unwrap_or_else(|| !config.directives.save().0.is_empty()) {
        return Ok(());
    }
    let mut saved = persistence.save_final();
    let retry = async {
        while let Some(error) = saved.as_ref().err().filter(|_| !is_forced) {
            tracing::error!(%error, "cannot save before exit; retrying until another SIGTERM or SIGINT");
            tokio::time::sleep(RETRY_PAUSE).await;
            saved = persistence.save_final();
        }
    };
    shutdown.finish(retry).await;
    saved.map_err(|error| format!("writes since the last snapshot are not saved: {error}").into())
}
