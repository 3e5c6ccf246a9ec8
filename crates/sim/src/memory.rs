//! Tests of placement by bytes, in which unequal nodes are filled with skewed data, while the last of them joins.
//!
//! A cache must refuse no write, and a cluster without eviction none before it is nearly full. No node may pass its
//! limit by much, and partitions must stop moving.

mod limited;
mod tests;

use std::time::Duration;

use stdx::Random;
use store::eviction::Policy;

use self::limited::Limited;
use crate::setup::Setup;

const PARTITIONS: u16 = 64;
/// Limits are between this and twice as much.
const LIMIT_MIN: u64 = 1024 * 1024;
const VALUE_BYTES_MAX: u64 = 1_000;
/// Writes in 10 ms. They fill a cluster in a few seconds.
const PIPELINE: usize = 12;
const PEAK_PERCENT_MAX: u64 = 105;
const FIRST_REFUSAL_PERCENT_MIN: u64 = 85;
/// Once the writes have ended, the map must soon stay the same for a while.
const MOVES_END_WITHIN: Duration = Duration::from_secs(15);
const QUIET: Duration = Duration::from_secs(1);

fn violations_of(setup: Setup) -> Vec<String> {
    let mut random = Random::seeded(setup.seed);
    let limits: Vec<u64> = (0..setup.nodes).map(|_| LIMIT_MIN + random.below(LIMIT_MIN)).collect();
    let policies: Vec<Policy> = Policy::all().collect();
    let policy = if random.chance(0.3) {
        Policy::NoEviction
    } else {
        policies[random.below(policies.len() as u64) as usize]
    };
    let mut cluster = Limited::new(Setup { partitions: PARTITIONS, copies: 2, ..setup }, &limits, policy);
    let failure = fill(&mut cluster, &limits, policy, &mut random).and_then(|()| rest(&mut cluster)).err();
    let failure =
        failure.map(|it| format!("{it}: {} at {:?}% of {limits:?}", policy.name(), cluster.percents()));
    cluster.world.invariants.violations.into_iter().chain(failure).collect()
}

/// Writes half as much again as fits. Up to two hash tags each get up to half of the smallest node.
fn fill(cluster: &mut Limited, limits: &[u64], policy: Policy, random: &mut Random) -> Result<(), String> {
    let first_nodes = (limits.len() - 1).max(3);
    cluster.start(first_nodes)?;
    let fitting = limits.iter().sum::<u64>() / 2;
    let tagged = [(); 2].map(|()| random.below(LIMIT_MIN / 2 - fitting / u64::from(PARTITIONS)));
    let pipelines = 3 * fitting / VALUE_BYTES_MAX / PIPELINE as u64;
    let joins_at = random.below(if policy == Policy::NoEviction { pipelines / 4 } else { pipelines });
    for number in 0..pipelines {
        if number == joins_at && first_nodes < limits.len() {
            cluster.world.start(first_nodes);
        }
        let mut write = |at| {
            let tag = match random.below(fitting) {
                drawn if drawn < tagged[0] => "{a}",
                drawn if drawn < tagged[0] + tagged[1] => "{b}",
                _ => "",
            };
            format!(
                "SET {tag}{number}:{at} {} EX 9999",
                "v".repeat(1 + random.below(VALUE_BYTES_MAX) as usize)
            )
        };
        let writes: Vec<String> = (0..PIPELINE).map(&mut write).collect();
        let is_refused = cluster.refusals(number as usize % first_nodes, &writes)? > 0;
        if is_refused && (policy != Policy::NoEviction || cluster.total_percent() < FIRST_REFUSAL_PERCENT_MIN)
        {
            return Err("a write was refused".to_owned());
        }
    }
    Ok(())
}

fn rest(cluster: &mut Limited) -> Result<(), String> {
    let deadline = cluster.world.now + MOVES_END_WITHIN;
    let mut version = None;
    while version.replace(cluster.world.invariants.newest.version) != version {
        if cluster.world.now > deadline {
            return Err("moves do not end".to_owned());
        }
        cluster.start(cluster.world.setup.nodes)?;
        cluster.wait(QUIET);
    }
    if cluster.peak_percent > PEAK_PERCENT_MAX {
        return Err(format!("a node has held {}% of its limit", cluster.peak_percent));
    }
    Ok(())
}
