//! The servers that a comparison can run on this machine.

use super::Settings;
use super::results::Results;
use harness::Result;
use harness::servers::{MEMCACHED, REDIS, Running, SERVER_PROCESSOR, Target};
use std::process::Command;

/// All servers that can be run here, ours first; what cannot is noted.
pub(super) fn targets(settings: &Settings, results: &mut Results) -> Result<Vec<Target>> {
    let mut targets = ours(settings, results)?;
    if settings.compares("valkey") {
        targets.push(valkey(settings, results)?);
    }
    for (name, find) in [(REDIS, Target::redis as fn() -> _), (MEMCACHED, Target::memcached)] {
        if !settings.compares(&name.to_lowercase()) {
            continue;
        }
        match find() {
            Ok(target) => targets.push(target),
            Err(error) => results.notes.push(format!("{name} is not compared: {error}")),
        }
    }
    Ok(targets)
}

/// The baseline of all ratios.
fn valkey(settings: &Settings, results: &mut Results) -> Result<Target> {
    let target = Target::valkey(&settings.root)?;
    if !target.version.contains("v=9.1") {
        results.notes.push(format!("the limits are for Valkey 9.1, this is {}", target.version));
    }
    Ok(target)
}

/// HyperCache on every event loop that it has and that runs here, io_uring last.
fn ours(settings: &Settings, results: &mut Results) -> Result<Vec<Target>> {
    let program = settings.binary.clone();
    let help = Command::new(&program).args(["server", "--help"]).output()?;
    let knows_backends = String::from_utf8_lossy(&help.stdout).contains("--io-backend");
    let target = |name, backend| Target::hypercache(&program).map(|target| target.on_loop(name, backend));
    if !knows_backends {
        results.notes.push("this HyperCache has only the epoll loop".to_owned());
        return Ok(vec![target("HyperCache epoll", None)?]);
    }
    let mut targets = vec![target("HyperCache epoll", Some("epoll"))?];
    let ring = target("HyperCache uring", Some("uring"))?;
    match Running::start(&ring, SERVER_PROCESSOR, 1) {
        Ok(_) => targets.push(ring),
        Err(error) => results.notes.push(format!("HyperCache on io_uring does not run here: {error}")),
    }
    Ok(targets)
}
