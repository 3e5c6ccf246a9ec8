//! The latency of other clients while a script runs without end. The server that does nothing answers the
//! script at once, so its ratio is the machine's noise.

use super::results::{Grid, Results};
use super::turns::Strings;
use super::{Settings, names, with_floor};
use harness::Result;
use harness::generator::Generator;
use harness::resp_client::{Reply, RespClient, encode};
use harness::servers::{Running, SERVER_PROCESSOR, Target};
use std::io::ErrorKind;
use std::time::Duration;

const DATA: Strings = Strings { keys: 10_000, value_bytes: 64 };
const SCRIPTS: [(&str, &str); 3] = [
    ("computes", "while true do end"),
    ("reads", "while true do redis.call('GET', KEYS[1]) end"),
    ("writes", "while true do redis.call('INCR', KEYS[1]) end"),
];
/// Time for the script to start.
const DELAY: Duration = Duration::from_millis(100);
/// A server that answers no GET for this long is blocked.
const BLOCKED_AFTER: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn run(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    let targets = with_floor(targets)?;
    let title = "p99 of 20,000 GETs a second beside an endless script (over the p99 without it)";
    let mut grid = Grid::new(title, "the script", names(&targets));
    for (name, script) in SCRIPTS {
        let cell =
            |it: &Target| Ok(cell(settings, it, script).map_err(|error| format!("{}: {error}", it.name))?);
        grid.push(name, targets.iter().map(cell).collect::<Result<Vec<_>>>()?);
    }
    results.grids.push(grid);
    Ok(())
}

/// The median of a few pairs of turns, without and with the script.
fn cell(settings: &Settings, target: &Target, script: &str) -> Result<String> {
    let server = Running::start(target, SERVER_PROCESSOR, 1)?;
    let generator = Generator::new(&settings.binary, &server);
    if !target.is_floor() {
        DATA.fill(settings, &server)?;
    }
    let mut hostile = RespClient::connect(server.address, TIMEOUT)?;
    let mut request = Vec::new();
    encode(&["EVAL", script, "1", "counter"], &mut request);
    let mut pairs = Vec::new();
    for round in 0..settings.rounds.div_ceil(3) {
        let turn = || DATA.sample(&generator, &[], "--rate 20000", settings.turn * 2, round);
        hostile.send(&request)?;
        std::thread::sleep(DELAY);
        match RespClient::connect(server.address, BLOCKED_AFTER)?.command(&["GET", "other"]) {
            Err(error) if error.kind() == ErrorKind::WouldBlock && !target.is_hypercache() => {
                return Ok("blocked".to_owned());
            }
            answer => answer.map_err(|error| format!("GET beside a script: {error}"))?,
        };
        let meanwhile = turn()?.found.latency_us.p99;
        RespClient::connect(server.address, TIMEOUT)?.command(&["SCRIPT", "KILL"])?;
        let end = hostile.receive()?;
        if !target.is_floor() && !matches!(&end, Reply::Error(error) if error.contains("Script killed")) {
            return Err(format!("the script ended by itself: {end:?}").into());
        }
        pairs.push((meanwhile, meanwhile / turn()?.found.latency_us.p99));
    }
    pairs.sort_by(|left, right| left.1.total_cmp(&right.1));
    let (us, ratio) = pairs[pairs.len() / 2];
    Ok(format!("{us:.0} us ({ratio:.2}x)"))
}
