//! The table of scenarios: one row and one file for each.

mod addresses;
mod branching;
mod chart;
mod clients;
mod compose;
mod compression;
mod console;
mod cross_node;
mod dashboard;
mod demo;
mod differential;
mod events;
mod false_failovers;
mod form;
mod frameworks;
mod full;
mod full_disk;
mod http;
mod idle_memory;
mod import;
mod isolated;
mod join_leave;
mod kill;
mod latency;
mod lua;
mod malformed;
mod manual;
mod many_workers;
mod memory;
mod messages;
mod migration;
mod monitoring;
mod nemesis;
mod openapi;
mod overload;
mod redis_benchmark;
mod redis_tests;
mod restart;
mod rollback;
mod search;
mod severed;
mod shared_lines;
mod sites;
mod slow;
mod stampede;
mod store_limits;
mod stores;
mod tags;
mod transactions;
mod upgrade;
mod upstash;

use harness::context::Context;
use harness::report::Report;

/// One acceptance scenario.
pub(crate) struct Scenario {
    /// Its name on the command line.
    pub(crate) name: &'static str,
    /// What it shows.
    pub(crate) what: &'static str,
    /// Runs the scenario.
    pub(crate) run: fn(&Context) -> harness::Result<Report>,
}

/// All scenarios, in the order of `all`.
pub(crate) const SCENARIOS: &[Scenario] = &[
    Scenario { name: "form", what: "three processes started together form a cluster", run: form::run },
    Scenario { name: "demo", what: "hypercache demo --once", run: demo::run },
    Scenario {
        name: "cross-node",
        what: "random operations through random nodes, each read back through another",
        run: cross_node::run,
    },
    Scenario {
        name: "transactions",
        what: "commands over several primaries behave as on one Redis",
        run: transactions::run,
    },
    Scenario {
        name: "many-workers",
        what: "nodes with 64, 16 and 3 workers, alone and together",
        run: many_workers::run,
    },
    Scenario {
        name: "shared-lines",
        what: "requests write to no cache line that all workers share",
        run: shared_lines::run,
    },
    Scenario { name: "stampede", what: "1,000 clients miss one key, and one loads it", run: stampede::run },
    Scenario {
        name: "overload",
        what: "3,000 clients on the same keys of nodes 1 ms apart",
        run: overload::run,
    },
    Scenario { name: "kill", what: "kill -9 of a random node under write load", run: kill::run },
    Scenario {
        name: "restart",
        what: "kill -9 of all nodes under write load with an append-only log",
        run: restart::run,
    },
    Scenario {
        name: "events",
        what: "invalidations and keyspace events at one node of changes through the others",
        run: events::run,
    },
    Scenario {
        name: "stores",
        what: "stores and tags through failover, rebalancing, restarts, backup and restore",
        run: stores::run,
    },
    Scenario {
        name: "tags",
        what: "tags survive a failover, rebalancing, a restart and a restore",
        run: tags::run,
    },
    Scenario {
        name: "tag-leak",
        what: "memory returns after tagged keys expire or are evicted",
        run: tags::leak::run,
    },
    Scenario {
        name: "tag-cost",
        what: "bytes for a tag, and the time of a large invalidation",
        run: tags::cost::run,
    },
    Scenario { name: "slow", what: "kill -9 of one node while another runs a long command", run: slow::run },
    Scenario {
        name: "messages",
        what: "published messages while a node restarts, dies or pauses",
        run: messages::run,
    },
    Scenario {
        name: "isolated",
        what: "a primary that reaches no other node stops serving before others take over",
        run: isolated::run,
    },
    Scenario {
        name: "severed",
        what: "two nodes that do not reach each other serve each other's keys by the third",
        run: severed::run,
    },
    Scenario {
        name: "full-disk",
        what: "others take over from a node with a full disk, or reads go on until there is space",
        run: full_disk::run,
    },
    Scenario {
        name: "power-loss",
        what: "all nodes lose their last writes, and no transaction stays half",
        run: sites::power_loss::run_all,
    },
    Scenario {
        name: "followers",
        what: "random programs reach Redis, Valkey and a standby",
        run: sites::followers::run_all,
    },
    Scenario {
        name: "second-site",
        what: "transfers under faults at two sites, and a switch there and back",
        run: sites::second_site::run_all,
    },
    Scenario {
        name: "standby-recovery",
        what: "a standby through stalls, losses at its source, promotions during a sync, and full memory",
        run: sites::recovery::run_all,
    },
    Scenario {
        name: "sentinel",
        what: "a standby of a Redis under Sentinel, and either side restarting empty",
        run: sites::sentinel::run_all,
    },
    Scenario {
        name: "backups",
        what: "backups beside faults, on a schedule, and in S3",
        run: sites::backups::run_all,
    },
    Scenario {
        name: "standby-speed",
        what: "the time and memory of a first sync, and the lag of a standby",
        run: sites::speed::run_all,
    },
    Scenario {
        name: "follower-cost",
        what: "the CPU time that a follower adds to a write at its source, beside Valkey",
        run: sites::follower_cost::run_all,
    },
    Scenario {
        name: "nemesis",
        what: "faults of all kinds between hosts in network namespaces, one or two at a time",
        run: nemesis::run,
    },
    Scenario {
        name: "exactly-once",
        what: "one node fails at a time, and clients of another see no error",
        run: nemesis::exactly_once::run,
    },
    Scenario { name: "join-leave", what: "a fourth node joins and leaves under load", run: join_leave::run },
    Scenario {
        name: "upgrade",
        what: "a rolling upgrade from the released server under load",
        run: upgrade::run,
    },
    Scenario {
        name: "rollback",
        what: "a full cluster goes back to the released server",
        run: rollback::run,
    },
    Scenario {
        name: "migration",
        what: "kill -9 of a random node while the partitions that are written move",
        run: migration::run,
    },
    Scenario {
        name: "false-failovers",
        what: "no node is failed over while processors are busy and packets are lost",
        run: false_failovers::run,
    },
    Scenario { name: "latency", what: "cross-node GET beside local GET", run: latency::run },
    Scenario { name: "lua", what: "hostile scripts, and the GETs of others meanwhile", run: lua::run },
    Scenario { name: "full", what: "a cluster at maxmemory loses a node", run: full::run },
    Scenario { name: "memory", what: "large and unread requests and replies evict no key", run: memory::run },
    Scenario {
        name: "memory-mixed",
        what: "all of those clients at once, on three nodes",
        run: memory::mixed::run,
    },
    Scenario {
        name: "large-values",
        what: "every command on values of 40% of maxmemory",
        run: memory::large_values::run,
    },
    Scenario {
        name: "resident-memory",
        what: "maxmemory bounds resident memory while the sizes of values shift",
        run: memory::resident::run,
    },
    Scenario {
        name: "compression",
        what: "real values: how many fit beside Valkey, and that they fit again",
        run: compression::run,
    },
    Scenario {
        name: "compressed",
        what: "differential and resident-memory with `compression always`",
        run: compression::run_others,
    },
    Scenario {
        name: "compression-speed",
        what: "what compression costs reads and writes",
        run: compression::speed::run,
    },
    Scenario {
        name: "search",
        what: "random documents, changes and queries against a plain scan, through faults",
        run: search::model::run,
    },
    Scenario {
        name: "search-libraries",
        what: "RedisVL, LangChain, LangGraph, redis-om and LiteLLM",
        run: search::run_libraries,
    },
    Scenario {
        name: "search-suites",
        what: "the own tests of RedisVL and redis-om",
        run: search::run_suites,
    },
    Scenario {
        name: "search-availability",
        what: "searches on 100,000 vectors through a kill, a rolling restart and a join",
        run: search::availability::run,
    },
    Scenario {
        name: "search-speed",
        what: "text queries and aggregations beside the last release and tantivy",
        run: search::speed::run,
    },
    Scenario {
        name: "search-memory",
        what: "an index that is larger than maxmemory",
        run: search::memory::run,
    },
    Scenario { name: "vectors", what: "recall and memory on real embeddings", run: search::vectors::run },
    Scenario {
        name: "vector-speed",
        what: "nearest neighbours beside Redis's vector sets",
        run: search::vectors::run_speed,
    },
    Scenario {
        name: "store-limits",
        what: "a cache store overflows beside a queue store",
        run: store_limits::run,
    },
    Scenario { name: "idle-memory", what: "resident memory of idle nodes", run: idle_memory::run },
    Scenario { name: "openapi", what: "Schemathesis against the OpenAPI document", run: openapi::run },
    Scenario { name: "http", what: "HTTP GET beside RESP GET on one processor", run: http::run },
    Scenario {
        name: "malformed",
        what: "malformed input gets the right error or is closed",
        run: malformed::run,
    },
    Scenario {
        name: "differential",
        what: "random programs, every reply compared with Redis or Valkey",
        run: differential::run,
    },
    Scenario {
        name: "branching",
        what: "random scripts that branch on replies, compared with Valkey",
        run: branching::run,
    },
    Scenario {
        name: "command-table",
        what: "every command of Redis and Valkey has its row and options, and answers",
        run: crate::command_table::run,
    },
    Scenario {
        name: "import",
        what: "hypercache import from a Redis and a Valkey that are written to",
        run: import::run,
    },
    Scenario {
        name: "redis-tests",
        what: "Redis's own tests, through a node of three",
        run: redis_tests::run,
    },
    Scenario { name: "redis-benchmark", what: "redis-benchmark runs clean", run: redis_benchmark::run },
    Scenario { name: "clients", what: "client libraries through each of three nodes", run: clients::run },
    Scenario {
        name: "frameworks",
        what: "frameworks that use Redis, through plain clients",
        run: frameworks::run,
    },
    Scenario { name: "dashboard", what: "the dashboard in headless Chromium", run: dashboard::run },
    Scenario { name: "console", what: "the console in headless Chromium", run: console::run },
    Scenario {
        name: "manual",
        what: "the commands of the manual, and its site in headless Chromium",
        run: manual::run,
    },
    Scenario { name: "upstash", what: "Upstash's SDKs, through each of three nodes", run: upstash::run },
    Scenario {
        name: "monitoring",
        what: "metrics, alert rules and the Grafana board in Prometheus",
        run: monitoring::run,
    },
    Scenario {
        name: "addresses",
        what: "containers find each other while names and addresses change",
        run: addresses::run,
    },
    Scenario { name: "compose", what: "the nodes of the Compose file form a cluster", run: compose::run },
    Scenario {
        name: "chart",
        what: "the Helm chart is installed, restarted and scaled under load",
        run: chart::run,
    },
];
