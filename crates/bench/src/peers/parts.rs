//! The parts of a run.

use super::results::Results;
use super::{
    Settings, cluster, cluster_events, collections, distance, features, full, growth, hostile_lua, idle,
    in_part, large, links, memory, moving, pairs, persistence, redis_benchmark, rest, shifting, strings, tls,
    transactions, types,
};
use harness::Result;
use harness::servers::Target;

type Run = fn(&Settings, &[Target], &mut Results) -> Result<()>;

/// A measurement with servers and tables of its own.
pub(super) struct Part {
    pub(super) name: &'static str,
    pub(super) what: &'static str,
    pub(super) run: Run,
    /// It runs when nothing is named, and has a block in `docs/internals/performance.md`.
    pub(super) is_default: bool,
    pub(super) with_memcached: bool,
    /// The names of the rows that can be run alone.
    pub(super) rows: fn() -> Vec<String>,
}

impl Part {
    const fn new(name: &'static str, what: &'static str, run: Run) -> Part {
        Part { name, what, run, is_default: true, with_memcached: false, rows: Vec::new }
    }

    const fn extra(name: &'static str, what: &'static str, run: Run) -> Part {
        Part { is_default: false, ..Part::new(name, what, run) }
    }

    const fn memcached(self) -> Part {
        Part { with_memcached: true, ..self }
    }

    const fn rows(self, rows: fn() -> Vec<String>) -> Part {
        Part { rows, ..self }
    }
}

/// Timings come first: the kernel stays busy for a while after gigabytes are freed or written.
pub(super) const PARTS: &[Part] = &[
    Part::new("full", "a full cache of real values, with default settings", full::run).rows(full::rows),
    Part::new("strings", "GET, SET and MGET on one node", strings::run).memcached().rows(strings::rows),
    Part::new("types", "collections and scripts at pipeline 16", types::run).rows(types::rows),
    Part::new("features", "the cost of ACL checks and keyspace events", features::run),
    Part::new("cluster", "CPU time per request over three nodes", cluster::run).rows(cluster::rows),
    Part::new("transactions", "MULTI and scripts over three nodes", transactions::run),
    Part::new("distance", "three nodes that are 0.2, 1 and 5 ms apart", distance::run),
    Part::new("hostile-lua", "latency beside an endless script", hostile_lua::run),
    Part::new("fsync", "SET with appendfsync always", persistence::fsync),
    Part::new("save", "the slowest write during a save", persistence::save),
    Part::new("shifting", "resident memory while value sizes shift", shifting::run),
    Part::new("memory", "memory per key from 12 B to 64 KB", memory::sweep).memcached().rows(memory::rows),
    Part::extra("more-full", "a full cache without compression, and at ten times the size", full::more)
        .rows(full::more_rows),
    Part::extra("full-latency", "latency of a full cache at a fixed rate", full::latency),
    Part::extra("full-logged", "SET on a full cache with a log and an ACL user", full::logged),
    Part::extra(
        "in-part",
        "commands on a part of a bitmap or hash, with and without compression",
        in_part::run,
    ),
    Part::extra("large", "values of 50 to 500 KB", large::run),
    Part::extra("cluster-events", "the cost of keyspace events on three nodes", cluster_events::run),
    Part::extra("tls", "commands and handshakes over TLS", tls::run),
    Part::extra("tls-cluster", "the cost of encrypted links", links::encrypted),
    Part::extra("link-batches", "latency with and without batches on links", links::batches),
    Part::extra(
        "large-saves",
        "the slowest read while a large collection is saved",
        persistence::large_saves,
    ),
    Part::extra("rest", "a full cache at rest, and 200 small stores", rest::run),
    Part::extra("more-strings", "pipeline 64, 1 KiB, zipf", strings::more)
        .memcached()
        .rows(strings::more_rows),
    Part::extra("epoll", "GET and SET without io_uring", strings::on_epoll),
    Part::extra("p99-at-70", "latency at 70% of Valkey's saturation", strings::latency).memcached(),
    Part::extra("redis-benchmark", "its default tests, no pipeline", redis_benchmark::plain),
    Part::extra("redis-benchmark-p16", "its default tests, pipeline 16", redis_benchmark::pipelined),
    Part::extra("growth", "the slowest write while tables grow", growth::run),
    Part::extra("growth-20m", "growth to 20 million keys", growth::long),
    Part::extra("more-sizes", "memory per key at further sizes", memory::more)
        .memcached()
        .rows(memory::more_rows),
    Part::extra("trace-sizes", "memory per key with the sizes of traces", memory::trace_sizes),
    Part::extra("key-counts", "memory per key at up to 5 million keys", memory::key_counts).memcached(),
    Part::extra("collections", "memory per element", collections::memory),
    Part::extra("big-values", "the slowest command beside a million elements", collections::big_values),
    Part::extra("idle", "memory per idle connection", idle::run).memcached(),
    Part::extra("second-thread", "CPU time of two threads over one", pairs::second_thread),
    Part::extra("replicated-set", "confirmed SETs beside Valkey with WAIT", pairs::replicated),
    Part::extra("moving", "time to move half of the data to a new node", moving::run),
];

/// The names of all parts and rows.
pub(super) fn names() -> Vec<String> {
    PARTS.iter().flat_map(|part| [vec![part.name.to_owned()], (part.rows)()].concat()).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn names_are_unique() {
        let names = super::names();
        assert_eq!(names.iter().collect::<std::collections::BTreeSet<_>>().len(), names.len());
    }
}
