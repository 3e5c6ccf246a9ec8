//! The latency that clients get, and the nodes that cause it.

use super::text::{Kind, Text};
use super::{NANOS, write_histogram};
use commands::latency::{Phase, RequestsInfo};

pub(super) fn write(text: &mut Text, requests: &RequestsInfo) {
    let help = "Requests that ran on this node, wherever their clients are connected.";
    text.one("hypercache_requests_executed_total", Kind::Counter, help, requests.executed);

    let name = "hypercache_request_duration_seconds";
    text.family(name, Kind::Histogram, "Time from the arrival of a request at this node to its reply.");
    write_histogram(text, name, &[], &requests.latency.buckets, requests.latency.nanos);

    let name = "hypercache_request_phase_seconds_total";
    text.family(name, Kind::Counter, "Time that requests spent in execution and in each kind of wait.");
    for (phase, nanos) in Phase::ALL.into_iter().zip(requests.phase_nanos) {
        text.sample_real(name, &[("phase", phase.name())], nanos as f64 / NANOS);
    }

    let name = "hypercache_request_delay_seconds_total";
    text.family(name, Kind::Counter, "Delays of 20 ms or more, by the node that caused them.");
    for delay in &requests.delays {
        let labels = [("peer", delay.node.as_str()), ("phase", delay.phase.name())];
        text.sample_real(name, &labels, delay.spikes.total.as_secs_f64());
    }
    // `rate()` misses the first delay of a series that does not begin at zero.
    for (peer, _) in &requests.round_trips {
        for phase in Phase::ALL.into_iter().filter(|phase| *phase != Phase::Queue) {
            if !requests.delays.iter().any(|delay| delay.node == *peer && delay.phase == phase) {
                text.sample_real(name, &[("peer", peer), ("phase", phase.name())], 0.0);
            }
        }
    }

    let name = "hypercache_peer_round_trip_seconds";
    text.family(name, Kind::Histogram, "Round trips to another node on a data link.");
    for (peer, round_trips) in &requests.round_trips {
        write_histogram(text, name, &[("peer", peer)], &round_trips.buckets, round_trips.nanos);
    }

    let help = "Time in which a worker of this node served nothing for more than 50 ms.";
    text.real("hypercache_stall_seconds_total", Kind::Counter, help, requests.stalls.total.as_secs_f64());
}
