//! Chooses another HTTP or gossip port if the default is taken: a `redis.conf` names neither.
//!
//! The choice is kept in `dir`, in a file with the directive's name. Nodes of one host can then restart in any
//! order, and each is where its peers and their `join` expect it.

use super::{AnyError, retry_in_use, taken};
use config::Config;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::Path;

/// How far above the default the search begins. The ports just above it are often given to other nodes.
const DISTANCE: u16 = 10_000;
const CANDIDATES_MAX: usize = 100;

/// Opens the `configured` port of a directive, or another if the configuration leaves the choice.
pub(super) fn open<T>(
    config: &Config,
    directive: &str,
    what: &str,
    configured: u16,
    listen: impl Fn(u16) -> io::Result<T>,
) -> Result<T, AnyError> {
    let failed = |port, error| taken(directive, what, port, config.bind, &error);
    if !config.directives.may_choose_port(directive) || is_named_after_port(config) {
        return retry_in_use(|| listen(configured)).map_err(|error| failed(configured, error));
    }
    let path = config.dir.join(directive);
    let in_file = |error| format!("{}: {error}; set {directive} to do without this file", path.display());
    let wanted = read(&path).map_err(in_file)?.unwrap_or(configured);
    let candidates = std::iter::once(wanted).chain((configured + DISTANCE..).take(CANDIDATES_MAX));
    for port in candidates.filter(|port| !is_reserved(config, *port)) {
        let opened = if port == wanted { retry_in_use(|| listen(port)) } else { listen(port) };
        let socket = match opened {
            Err(error) if error.kind() == ErrorKind::AddrInUse => continue,
            opened => opened.map_err(|error| failed(port, error))?,
        };
        if port != wanted {
            write(&config.dir, &path, port).map_err(in_file)?;
            tracing::warn!(
                "the {what} port {wanted} is taken: using {port} from now on; set {directive} to choose another"
            );
        } else if port != configured {
            tracing::info!("using the {what} port {port} as before; set {directive} to choose another");
        }
        return Ok(socket);
    }
    Err(failed(wanted, ErrorKind::AddrInUse.into()))
}

/// A witness's default name has its configured HTTP port, so a second one would pass for the first.
fn is_named_after_port(config: &Config) -> bool {
    config.is_witness() && config.directives.get(["node-id"]).iter().all(|(_, name)| name.is_empty())
}

/// Whether the configuration gives this port another use.
fn is_reserved(config: &Config, port: u16) -> bool {
    let fixed = |directive, port| (!config.directives.may_choose_port(directive)).then_some(port);
    [
        Some(config.port),
        config.tls_port,
        config.https_port,
        config.directives.shard_port(),
        fixed("http-port", config.http_port),
        fixed("gossip-port", config.gossip_port),
    ]
    .contains(&Some(port))
}

fn read(path: &Path) -> io::Result<Option<u16>> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        text => text?.trim().parse().map(Some).map_err(io::Error::other),
    }
}

fn write(dir: &Path, path: &Path, port: u16) -> io::Result<()> {
    let temporary = path.with_extension("new");
    let mut file = File::create(&temporary)?;
    writeln!(file, "{port}")?;
    file.sync_all()?;
    fs::rename(temporary, path)?;
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ports_that_release_0_2_noted_are_read() {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/persistence/fixtures/level-8/ports");
        let ports = ["http-port", "gossip-port"].map(|name| read(&dir.join(name)).expect("a port"));
        assert_eq!(ports, [Some(18_080), Some(17_946)]);
    }
}
