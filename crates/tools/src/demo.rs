//! `hypercache demo`: a real cluster of server processes on this machine, and seven checks of its behaviour.
//!
//! Nothing is simulated: every node is this program run as `hypercache server`, every step goes over HTTP or
//! RESP, and the kill is a SIGKILL. The nodes exit with the demo: at its end, on Ctrl-C and SIGTERM, on a
//! panic (`Nodes` stops them when dropped), and even when the demo is killed (`--stop-with-parent`).

mod compression;
mod nodes;
mod scenario;
mod screen;

use anyhow::{Context, Result, bail};
use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use stdx::Clock;

use nodes::Nodes;
use scenario::Scenario;
use screen::Screen;

/// Polling interval while waiting for a condition.
const POLL: Duration = Duration::from_millis(20);

/// The clock and the user's stop request, which every wait of the demo needs.
#[derive(Clone)]
struct Watch {
    clock: Clock,
    stop: Arc<AtomicBool>,
}

impl Watch {
    fn new() -> io::Result<Watch> {
        let stop = Arc::new(AtomicBool::new(false));
        for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM, signal_hook::consts::SIGHUP]
        {
            signal_hook::flag::register(signal, Arc::clone(&stop))?;
        }
        Ok(Watch { clock: Clock::system(), stop })
    }

    fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Retries `attempt` until it succeeds. Returns the last failure after `limit`, or on a stop request.
    fn until<T>(&self, limit: Duration, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
        let start = self.clock.mono();
        loop {
            match attempt() {
                Ok(value) => return Ok(value),
                Err(_) if self.is_stopped() => bail!("stopped"),
                Err(why) if self.clock.mono().since(start) >= limit => {
                    bail!("{why:#} (for {} s)", limit.as_secs());
                }
                Err(_) => sleep(POLL),
            }
        }
    }
}

/// Runs the demo with `count` nodes; if `once`, ends it after the scenario.
pub fn run(count: usize, once: bool) -> ExitCode {
    let mut screen = Screen::new(io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none());
    match play(count, once, &mut screen) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(why) => {
            // Standard error may be closed; the exit code still reports the failure.
            let _ = writeln!(io::stderr(), "demo: {why:#}");
            ExitCode::FAILURE
        }
    }
}

fn play(count: usize, once: bool, screen: &mut Screen) -> Result<bool> {
    let watch = Watch::new().context("cannot listen for signals")?;
    let start = watch.clock.mono();
    let mut nodes = Nodes::prepare(count, watch.clone())?;
    screen.line(&format!(
        "HyperCache demo: {count} server processes on this machine, files in {}",
        nodes.directory()
    ));
    for note in nodes.notes() {
        screen.line(&format!("  note: {note}"));
    }
    nodes.start_all()?;
    match nodes.wait_until_healthy(nodes::FORM_LIMIT) {
        Ok(()) => {}
        Err(_) if watch.is_stopped() => return Ok(false),
        Err(why) => bail!("the cluster did not form: {why:#}\n{}", nodes.log_tails()),
    }
    let millis = watch.clock.mono().since(start).as_millis();
    screen.line(&format!("Formed a cluster of {count} in {millis} ms\n"));

    let passed = Scenario::new(&mut nodes, &watch).run(screen);
    let all = passed == scenario::STEPS;
    let total = watch.clock.mono().since(start).as_millis();
    screen.line(&format!("\n{passed}/{} passed, {total} ms in all", scenario::STEPS));
    if !all {
        nodes.keep_files();
        screen.line(&format!("The logs are kept in {}", nodes.directory()));
    }
    if !once && !watch.is_stopped() {
        stay_up(&mut nodes, &watch, screen);
    }
    nodes.stop_all();
    Ok(all)
}

fn stay_up(nodes: &mut Nodes, watch: &Watch, screen: &mut Screen) {
    screen.line("\nThe cluster is up; every node serves all keys:");
    for node in nodes.iter() {
        screen.line(&format!("  {}   RESP {}   HTTP http://{}", node.name, node.resp(), node.http()));
    }
    if let Some(first) = nodes.iter().next() {
        screen.line(&format!("\n  Dashboard   http://{}/", first.http()));
        screen.line(&format!("  Redis       redis-cli -p {} set greeting hello", first.resp_port));
        screen.line(&format!("  HTTP        curl http://{}/api/cache/greeting", first.http()));
        screen.line(&format!("  Cluster     hypercache cluster status --http {}", first.http()));
    }
    screen.line("\nCtrl-C stops everything.");
    while !watch.is_stopped() {
        sleep(POLL * 5);
        for name in nodes.reap() {
            screen.line(&format!("{name} has ended"));
        }
    }
    screen.line("\nStopping...");
}
