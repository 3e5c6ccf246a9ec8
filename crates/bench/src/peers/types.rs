//! CPU time per command of collections and scripts, at pipeline 16 over many small collections.
//!
//! Commands are templates: `######` is the number of the key, `@` that of one of its ten elements, and `%`
//! that of a variant, so that most writes change what they find. All are encoded before the first turn.

use super::results::{Bound, Grid, Results, midmean};
use super::turns::{CONNECTIONS, Contenders, ratio_unless_baseline};
use super::{BASELINE, OURS, Settings, names, with_floor};
use harness::Result;
use harness::load::{self, Load, Protocol, pin_to};
use harness::resp_client::{Reply, RespClient, encode};
use harness::servers::{LOAD_PROCESSOR, Running, Target, cpu_of};
use std::time::Duration;
use stdx::Random;

const KEYS: u64 = 100_000;
const ELEMENTS: u8 = 10;
const VARIANTS: u8 = 4;
const PIPELINE: usize = 16;
const FILL_PIPELINE: usize = 200;
const TIMEOUT: Duration = Duration::from_secs(30);
/// Valkey's CPU time over ours.
const TARGET: f64 = 2.0;
const SCRIPT_TARGET: f64 = 1.3;

/// `EVALSHA` names them by their SHA-1.
const SCRIPTS: [&str; 4] = [
    "return redis.call('GET', KEYS[1])",
    "local count = redis.call('INCR', KEYS[1]) \
     if count == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[2]) end \
     return count <= tonumber(ARGV[1]) and 1 or 0",
    "for i = 1, 100 do redis.call('INCR', KEYS[1]) end return 1",
    "local n = 0 for _ in string.gmatch(string.rep('word ', 45), '%a+') do n = n + 1 end return n",
];

/// What creates each key, and the words that follow for each of its elements.
const FILL: &[(&str, &str)] = &[
    ("HSET hash:######", " field:@ value:000000000@"),
    ("RPUSH list:######", " element:@"),
    ("SADD set:######", " member:@"),
    ("ZADD zset:######", " @0 member:@"),
    ("XADD stream:###### * field value:0000000000", ""),
    ("SET string:###### value:0000000000", ""),
    ("SET limit:###### 1 EX 100000", ""),
];

/// Name, title and commands.
const WORKLOADS: &[(&str, &str, &[&str])] = &[
    ("hset", "HSET", &["HSET hash:###### field:@ value:00000000%@"]),
    ("hget", "HGET", &["HGET hash:###### field:@"]),
    ("lpush-rpop", "LPUSH with RPOP", &["LPUSH list:###### element:%", "RPOP list:######"]),
    ("sadd", "SADD of a present member", &["SADD set:###### member:@"]),
    ("sadd-srem", "SADD with SREM", &["SADD set:###### guest:%", "SREM set:###### guest:%"]),
    ("sismember", "SISMEMBER", &["SISMEMBER set:###### member:@"]),
    ("zadd", "ZADD", &["ZADD zset:###### %5 member:@"]),
    ("zscore", "ZSCORE", &["ZSCORE zset:###### member:@"]),
    ("xadd", "XADD with MAXLEN ~ 10", &["XADD stream:###### MAXLEN ~ 10 * field value:00000000%@"]),
    (
        "script-get",
        "script with one GET",
        &["EVALSHA d3c21d0c2b9ca22f82737626a27bcaf5d288f99f 1 string:######"],
    ),
    (
        "script-limiter",
        "rate limiter script",
        &["EVALSHA cdf0e07a8667159450bc47de71433e50aa0ccbce 1 limit:###### 100 60000"],
    ),
    (
        "script-incrs",
        "script with 100 INCRs",
        &["EVALSHA 27a035078507c62242a7ed1caf5eadf4131234f4 1 limit:######"],
    ),
    (
        "script-gmatch",
        "script that matches 45 words",
        &["EVALSHA 43bd9c0115270fd21c8cf514884deade2e9ee944 0"],
    ),
];

pub(super) fn rows() -> Vec<String> {
    WORKLOADS.iter().map(|(name, ..)| (*name).to_owned()).collect()
}

pub(super) fn run(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    pin_to(LOAD_PROCESSOR.parse()?)?;
    let targets = with_floor(targets)?;
    let keys = settings.keys(KEYS);
    let mut contenders = Contenders::start(&targets, &[], |server| fill(server, keys))?;
    let title = "CPU time per command in us (Valkey's over it)";
    let mut grid = Grid::new(title, "command", names(&targets).chain(["target"]));
    for (_, title, commands) in WORKLOADS.iter().filter(|(name, ..)| settings.wants(name)) {
        let batches = batches(commands, keys);
        let turns =
            contenders.measure(settings.rounds, |server, round| cpu_us(settings, server, &batches, round));
        let costs: Vec<f64> =
            turns.map_err(|error| format!("{title}: {error}"))?.into_iter().map(midmean).collect();
        let cell = |(place, us): (usize, &f64)| {
            format!("{us:.2}{}", ratio_unless_baseline(place, costs[BASELINE] / us))
        };
        let mut cells: Vec<String> = costs.iter().enumerate().map(cell).collect();
        let target = if commands[0].starts_with("EVALSHA") { SCRIPT_TARGET } else { TARGET };
        Bound::AtLeast(target).mark(costs[BASELINE] / costs[OURS], &mut cells[OURS]);
        cells.push(format!("{target}x"));
        grid.push(*title, cells);
    }
    results.grids.push(grid);
    Ok(())
}

fn fill(server: &Running, keys: u64) -> Result<()> {
    let mut client = RespClient::connect(server.address, TIMEOUT)?;
    for script in SCRIPTS {
        if let Reply::Error(error) = client.command(&["SCRIPT", "LOAD", script])? {
            return Err(error.into());
        }
    }
    let numbers: Vec<u64> = (0..keys).collect();
    for (start, element) in FILL {
        let elements: String =
            (0..ELEMENTS).map(|number| element.replace('@', &number.to_string())).collect();
        let template = Template::new(&[&format!("{start}{elements}")]);
        for keys in numbers.chunks(FILL_PIPELINE) {
            client.pipeline(&template.encode(keys, 0), keys.len())?;
        }
    }
    server.expect_keys(keys * FILL.len() as u64, "it")
}

/// Pipelines that hold every key once in each variant, in random order.
fn batches(commands: &[&str], keys: u64) -> Vec<Vec<u8>> {
    let template = Template::new(commands);
    let mut random = Random::seeded(1);
    let mut numbers = (0..keys).collect::<Vec<_>>();
    let mut batches = Vec::new();
    for variant in 1..=VARIANTS {
        (1..keys).for_each(|place| numbers.swap(place as usize, random.below(place + 1) as usize));
        batches.extend(
            numbers.chunks_exact(PIPELINE / commands.len()).map(|keys| template.encode(keys, variant)),
        );
    }
    batches
}

/// One turn.
fn cpu_us(settings: &Settings, server: &Running, batches: &[Vec<u8>], round: usize) -> Result<f64> {
    let before = cpu_of(server.pid())?;
    let measured = load::run(&Load {
        address: server.address,
        protocol: Protocol::Pipeline(PIPELINE),
        connections: CONNECTIONS,
        requests: batches,
        duration: settings.turn,
        seed: round as u64,
    })?;
    Ok((cpu_of(server.pid())? - before).as_secs_f64() * 1e6 / (measured.requests * PIPELINE as u64) as f64)
}

/// Encoded commands, and where their placeholders are.
struct Template {
    bytes: Vec<u8>,
    /// Each with the power of ten whose digit of the key goes there; none for the variant.
    places: Vec<(usize, Option<u64>)>,
}

impl Template {
    fn new(commands: &[&str]) -> Template {
        let mut bytes = Vec::new();
        commands.iter().for_each(|command| encode(&command.split(' ').collect::<Vec<_>>(), &mut bytes));
        let place = |at: usize| {
            let digits_after = bytes[at + 1..].iter().take_while(|byte| **byte == b'#').count();
            (at, (bytes[at] != b'%').then(|| 10u64.pow(digits_after as u32)))
        };
        let places = (0..bytes.len()).filter(|at| b"#@%".contains(&bytes[*at])).map(place).collect();
        Template { bytes, places }
    }

    fn encode(&self, keys: &[u64], variant: u8) -> Vec<u8> {
        let mut all = self.bytes.repeat(keys.len());
        for (bytes, key) in all.chunks_mut(self.bytes.len()).zip(keys) {
            for (at, power) in &self.places {
                bytes[*at] = b'0' + power.map_or(variant, |power| (key / power % 10) as u8);
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_filled_for_each_key() {
        let mut expected = Vec::new();
        encode(&["ZADD", "z:012345", "35", "m:5"], &mut expected);
        encode(&["ZADD", "z:000007", "35", "m:7"], &mut expected);
        assert_eq!(Template::new(&["ZADD z:###### %5 m:@"]).encode(&[12_345, 7], 3), expected);
    }
}
