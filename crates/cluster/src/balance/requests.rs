//! Placement by request rates. Only the role of the primary moves, to a replica, so no byte does.

use std::collections::BTreeMap;
use std::time::Duration;

use stdx::{Mono, NodeId, PartitionId};

use super::Measured;
use crate::map::MapCommand;

/// Rates are measured over this time. Of two in a row the lower counts, so a burst moves nothing.
const WINDOW: Duration = Duration::from_secs(30);
/// Moves begin once a node has so many times its share, and at least so many requests a second.
const TOLERANCE: f64 = 1.25;
const RATE_MIN: f64 = 5_000.0;
/// They must relieve the busiest node to this part of its rate.
const RELIEF: f64 = 0.9;

/// The request rates of the partitions, as a leader follows them.
#[derive(Default)]
pub struct Requests {
    counted_at: Mono,
    counts: BTreeMap<(NodeId, PartitionId), u32>,
    /// In the last window; empty if primaries changed during it.
    rates: Vec<f64>,
}

impl Requests {
    /// Takes a measurement if one is due. Returns the command that evens out the requests, if that is worth it.
    pub fn rebalance(&mut self, measured: &Measured<'_>, now: Mono) -> Option<MapCommand> {
        let elapsed = now.since(self.counted_at);
        if elapsed < WINDOW {
            return None;
        }
        let counts = measured.holders.iter().flat_map(|(member, report)| {
            report.requests.iter().map(|(partition, count)| ((member.node, *partition), *count))
        });
        let before = std::mem::replace(
            self,
            Requests { counted_at: now, counts: counts.collect(), rates: Vec::new() },
        );
        let owners = measured.map.desired();
        let rate = |(partition, owners): (u16, &Vec<NodeId>)| {
            let at = (*owners.first()?, PartitionId(partition));
            Some(
                f64::from(self.counts.get(&at)?.wrapping_sub(*before.counts.get(&at)?))
                    / elapsed.as_secs_f64(),
            )
        };
        self.rates = (0..).zip(owners.iter()).map(rate).collect::<Option<_>>()?;
        let lasting: Vec<f64> =
            self.rates.iter().zip(before.rates).map(|(rate, before)| rate.min(before)).collect();
        measured.place(spread(measured, owners.to_vec(), &lasting)?)
    }
}

fn spread(measured: &Measured<'_>, mut owners: Vec<Vec<NodeId>>, rates: &[f64]) -> Option<Vec<Vec<NodeId>>> {
    let nodes = || measured.holders.iter().map(|(member, _)| member.node);
    let shares: BTreeMap<NodeId, f64> =
        nodes().zip(measured.shares()).map(|(node, share)| (node, share as f64)).collect();
    // Requests for each byte of a node's share.
    let mut loads: BTreeMap<NodeId, f64> = nodes().map(|node| (node, 0.0)).collect();
    for (owners, rate) in owners.iter().zip(rates) {
        *loads.get_mut(&owners[0])? += rate / shares[&owners[0]];
    }
    let mean = rates.iter().sum::<f64>() / shares.values().sum::<f64>();
    let (busiest, most) =
        loads.iter().map(|(node, load)| (*node, *load)).max_by(|a, b| a.1.total_cmp(&b.1))?;
    if most <= mean * TOLERANCE || most * shares[&busiest] < RATE_MIN {
        return None;
    }
    let mut by_rate: Vec<_> = owners.iter_mut().zip(rates).filter(|(_, rate)| **rate > 0.0).collect();
    by_rate.sort_by(|a, b| b.1.total_cmp(a.1));
    for (owners, rate) in by_rate {
        let with_it = |at: usize| loads[&owners[at]] + rate / shares[&owners[at]];
        let at = (1..owners.len()).min_by(|a, b| with_it(*a).total_cmp(&with_it(*b)))?;
        let (from, to) = (owners[0], owners[at]);
        if loads[&from] > mean && with_it(at) < loads[&from] * RELIEF {
            loads.insert(to, with_it(at));
            *loads.get_mut(&from)? -= rate / shares[&from];
            owners.swap(0, at);
        }
    }
    (loads[&busiest] < most * RELIEF).then_some(owners)
}
