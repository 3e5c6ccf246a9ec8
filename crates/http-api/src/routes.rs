//! The table of all routes, from which both the router and `/openapi.json` are made.

use super::dashboard::console;
use super::openapi::{node, store};
use super::route::{Operation, Parts, READS, Route, Run};
use super::stores::{batch, conditions, counters, definitions, entries, entry, keys, leases, raw};
use super::top_keys::By;
use super::{admin, cache, filters, metrics, openapi, stream, top_keys, upstash};
use std::future::ready;

/// The route of a path.
pub(crate) fn find(path: &str) -> Option<(&'static Route, Parts<'_>)> {
    ROUTES.iter().find_map(|route| Some((route, route.matches(path)?)))
}

/// The first row that matches counts; the busiest come first.
pub(crate) static ROUTES: &[Route] = &[
    Route {
        path: "/api/cache/{*key}",
        operations: &[
            Operation::new(
                READS,
                "getCache",
                "Read a key of database 0",
                Run::Call(|call| Box::pin(cache::handle(call))),
                node::read,
            ),
            Operation::new(
                &["PUT", "POST"],
                "setCache",
                "Write a key of database 0",
                Run::Call(|call| Box::pin(cache::handle(call))),
                node::written,
            )
            .query(&[node::TTL])
            .body(node::write_body)
            .headers(node::CONDITIONS),
            Operation::new(
                &["DELETE"],
                "deleteCache",
                "Delete a key of database 0",
                Run::Call(|call| Box::pin(cache::handle(call))),
                node::deleted,
            )
            .headers(node::CONDITIONS),
        ],
    },
    Route {
        path: "/api/stores/{name}/cache/{*key}",
        operations: &[
            Operation::new(
                READS,
                "getEntry",
                "Read a value as JSON",
                Run::Call(|call| Box::pin(entries::get(call))),
                store::read,
            )
            .headers(conditions::HEADERS),
            Operation::new(
                &["PUT"],
                "setEntry",
                "Write a value from JSON",
                Run::Call(|call| Box::pin(entries::put(call))),
                store::written,
            )
            .query(&[entry::TTL])
            .fields(entries::FIELDS)
            .headers(conditions::HEADERS),
            Operation::new(
                &["DELETE"],
                "deleteEntry",
                "Delete a key",
                Run::Call(|call| Box::pin(entries::delete(call))),
                store::deleted,
            )
            .headers(conditions::HEADERS),
        ],
    },
    Route {
        path: "/api/stores/{name}/raw/{*key}",
        operations: &[
            Operation::new(
                READS,
                "getRaw",
                "Read a value as it is, with its content type",
                Run::Call(|call| Box::pin(raw::get(call))),
                store::raw,
            )
            .headers(conditions::HEADERS),
            Operation::new(
                &["PUT"],
                "setRaw",
                "Store the body with its content type",
                Run::Call(|call| Box::pin(raw::put(call))),
                store::written,
            )
            .query(raw::QUERY)
            .body(store::raw_body)
            .headers(conditions::HEADERS),
            Operation::new(
                &["DELETE"],
                "deleteRaw",
                "Delete a key",
                Run::Call(|call| Box::pin(entries::delete(call))),
                store::deleted,
            )
            .headers(conditions::HEADERS),
        ],
    },
    Route {
        path: "/api/stores/{name}/batch",
        operations: &[Operation::new(
            &["POST"],
            "batch",
            "Read and write several keys in one transaction",
            Run::Call(|call| Box::pin(batch::run(call))),
            store::batch,
        )
        .fields(batch::FIELDS)],
    },
    Route {
        path: "/api/stores/{name}/counters/{*key}",
        operations: &[Operation::new(
            &["POST"],
            "increment",
            "Add to a counter",
            Run::Call(|call| Box::pin(counters::increment(call))),
            store::counted,
        )
        .query(&[counters::TTL])
        .fields(&[counters::BY, counters::TTL])],
    },
    Route {
        path: "/api/stores/{name}/leases/{*key}",
        operations: &[
            Operation::new(
                &["POST"],
                "acquireLease",
                "Read a value, or get the token to fill it",
                Run::Call(|call| Box::pin(leases::acquire(call))),
                store::leased,
            )
            .fields(leases::ACQUIRE),
            Operation::new(
                &["PUT"],
                "fillLease",
                "Write the value, unless the token is void",
                Run::Call(|call| Box::pin(leases::fill(call))),
                store::filled,
            )
            .query(&[leases::TOKEN, entry::TTL])
            .fields(entries::FIELDS),
            Operation::new(
                &["DELETE"],
                "releaseLease",
                "Give a token back",
                Run::Call(|call| Box::pin(leases::release(call))),
                store::released,
            )
            .query(&[leases::TOKEN]),
        ],
    },
    Route {
        path: "/api/stores/{name}/keys",
        operations: &[Operation::new(
            READS,
            "listKeys",
            "List keys by prefix or tag",
            Run::Call(|call| Box::pin(keys::list(call))),
            store::listed,
        )
        .query(keys::LIST)],
    },
    Route {
        path: "/api/stores/{name}/keys/{*key}",
        operations: &[
            Operation::new(
                READS,
                "describeKey",
                "The type, TTL and tags of a key",
                Run::Call(|call| Box::pin(keys::describe(call))),
                store::described,
            ),
            Operation::new(
                &["PATCH"],
                "updateKey",
                "Change the TTL or tags of a key",
                Run::Call(|call| Box::pin(keys::describe(call))),
                store::described,
            )
            .query(&[keys::TTL])
            .fields(keys::UPDATE),
        ],
    },
    Route {
        path: "/api/stores/{name}/invalidate",
        operations: &[Operation::new(
            &["POST"],
            "invalidateTags",
            "Invalidate all keys with any of these tags",
            Run::Call(|call| Box::pin(keys::invalidate(call))),
            store::done,
        )
        .fields(keys::INVALIDATE)],
    },
    Route {
        path: "/api/stores/{name}/prefixes/{*prefix}",
        operations: &[Operation::new(
            &["DELETE"],
            "deletePrefix",
            "Delete all keys with this prefix",
            Run::Call(|call| Box::pin(keys::delete_prefix(call))),
            store::done,
        )],
    },
    Route {
        path: "/api/stores",
        operations: &[
            Operation::new(
                READS,
                "listStores",
                "List the stores",
                Run::Call(|call| Box::pin(definitions::list(call))),
                store::stores,
            ),
            Operation::new(
                &["POST"],
                "createStore",
                "Create a store",
                Run::Call(|call| Box::pin(definitions::create(call))),
                store::created,
            )
            .fields(definitions::CREATE),
        ],
    },
    Route {
        path: "/api/stores/{name}",
        operations: &[
            Operation::new(
                READS,
                "getStore",
                "The rules and statistics of a store",
                Run::Call(|call| Box::pin(definitions::show(call))),
                store::shown,
            ),
            Operation::new(
                &["PATCH"],
                "updateStore",
                "Change the rules of a store",
                Run::Call(|call| Box::pin(definitions::show(call))),
                store::shown,
            )
            .fields(definitions::UPDATE),
            Operation::new(
                &["DELETE"],
                "dropStore",
                "Drop a store with its keys",
                Run::Call(|call| Box::pin(definitions::remove(call))),
                store::done,
            ),
        ],
    },
    Route { path: "/redis/stores/{database}", operations: &[command("redisInStore")] },
    Route {
        path: "/redis/stores/{database}/pipeline",
        operations: &[commands("redisPipelineInStore", "Run commands in order")],
    },
    Route {
        path: "/redis/stores/{database}/multi-exec",
        operations: &[commands("redisTransactionInStore", "Run commands atomically")],
    },
    Route { path: "/redis/stores/{database}/{*command}", operations: &[in_path("redisPathInStore")] },
    Route { path: "/redis", operations: &[command("redis")] },
    Route { path: "/redis/pipeline", operations: &[commands("redisPipeline", "Run commands in order")] },
    Route {
        path: "/redis/multi-exec",
        operations: &[commands("redisTransaction", "Run commands atomically")],
    },
    Route { path: "/redis/{*command}", operations: &[in_path("redisPath")] },
    Route {
        path: "/health",
        operations: &[Operation::new(
            READS,
            "health",
            "Whether this node has a quorum",
            Run::Probe(admin::health),
            || node::probe("healthy"),
        )],
    },
    Route {
        path: "/livez",
        operations: &[Operation::new(
            READS,
            "live",
            "Whether this process answers, and needs no restart",
            Run::Probe(admin::live),
            || node::probe("alive"),
        )],
    },
    Route {
        path: "/readyz",
        operations: &[Operation::new(
            READS,
            "ready",
            "Whether to send clients here",
            Run::Probe(admin::ready),
            || node::probe("ready"),
        )],
    },
    Route {
        path: "/metrics",
        operations: &[Operation::new(
            READS,
            "metrics",
            "Prometheus metrics",
            Run::Show(metrics::response),
            || openapi::text("text/plain"),
        )
        .needs(b"info")],
    },
    Route {
        path: "/api/filter/stats",
        operations: &[Operation::new(
            READS,
            "filterStats",
            "Statistics of filters and resyncs",
            Run::Show(filters::stats),
            node::filters,
        )
        .needs(b"info")],
    },
    Route {
        path: "/api/keys/hot",
        operations: &[Operation::new(
            READS,
            "hotKeys",
            "The most requested keys",
            Run::Call(|call| Box::pin(top_keys::top(call, By::Requests))),
            || node::top("key", "requests_per_second"),
        )
        .query(&[node::COUNT])],
    },
    Route {
        path: "/api/keys/big",
        operations: &[Operation::new(
            READS,
            "bigKeys",
            "The keys that take most memory",
            Run::Call(|call| Box::pin(top_keys::top(call, By::Bytes))),
            || node::top("key", "bytes"),
        )
        .query(&[node::COUNT])],
    },
    Route {
        path: "/api/keys/prefixes",
        operations: &[Operation::new(
            READS,
            "bigPrefixes",
            "Memory by key prefix",
            Run::Call(|call| Box::pin(top_keys::top(call, By::BytesOfPrefix))),
            || node::top("prefix", "bytes"),
        )
        .query(&[node::COUNT])],
    },
    Route {
        path: "/api/cluster/status",
        operations: &[Operation::new(
            READS,
            "clusterStatus",
            "The state of the cluster",
            Run::Show(admin::status),
            node::status,
        )
        .needs(b"info")],
    },
    Route {
        path: "/api/cluster/members",
        operations: &[Operation::new(
            READS,
            "clusterMembers",
            "The members of the cluster",
            Run::Show(admin::members),
            node::members,
        )
        .needs(b"info")],
    },
    Route {
        path: "/api/cluster/doctor",
        operations: &[Operation::new(
            READS,
            "clusterDoctor",
            "What will hurt in production, and how to mend it",
            Run::Call(|call| Box::pin(admin::doctor(call.server))),
            node::findings,
        )
        .needs(b"info")],
    },
    Route {
        path: "/api/cluster/finalize",
        operations: &[Operation::new(
            &["POST"],
            "finalize",
            "End a rolling upgrade",
            Run::Call(|call| Box::pin(admin::finalize(call.server))),
            node::done,
        )
        .needs(b"shutdown")],
    },
    Route {
        path: "/api/cluster/leave",
        operations: &[Operation::new(
            &["POST"],
            "leave",
            "Hand over all partitions and stop this node",
            Run::Call(|call| Box::pin(admin::leave(call))),
            node::done,
        )
        .query(&[admin::WAIT])
        .needs(b"shutdown")],
    },
    Route {
        path: "/api/cluster/drain/{*node}",
        operations: &[
            Operation::new(
                &["POST"],
                "drain",
                "Move all partitions off a member",
                Run::Call(|call| Box::pin(admin::drain(call.server, call.parts[0], false))),
                node::done,
            )
            .needs(b"shutdown"),
            Operation::new(
                &["DELETE"],
                "undrain",
                "Give a drained member its share again",
                Run::Call(|call| Box::pin(admin::drain(call.server, call.parts[0], true))),
                node::done,
            )
            .needs(b"shutdown"),
        ],
    },
    Route {
        path: "/api/cluster/forget/{*node}",
        operations: &[Operation::new(
            &["POST"],
            "forget",
            "Remove a permanently lost member",
            Run::Call(|call| Box::pin(admin::forget(call))),
            node::done,
        )
        .query(&[admin::OLDER_COPIES])
        .needs(b"shutdown")],
    },
    Route {
        path: "/api/cluster/recover",
        operations: &[
            Operation::new(
                &["GET"],
                "planRecovery",
                "What a recovery would do",
                Run::Call(|call| Box::pin(admin::recover(call.server, false))),
                node::done,
            )
            .needs(b"shutdown"),
            Operation::new(
                &["POST"],
                "recover",
                "Make this node the only voter",
                Run::Call(|call| Box::pin(admin::recover(call.server, true))),
                node::done,
            )
            .needs(b"shutdown"),
        ],
    },
    Route {
        path: "/api/events/stream",
        operations: &[Operation::new(
            &["GET"],
            "events",
            "The state of the cluster as server-sent events",
            Run::Call(|call| {
                Box::pin(ready(stream::open(call.server, call.activity, call.request.headers().clone())))
            }),
            || openapi::text("text/event-stream"),
        )
        .needs(stream::NEEDS)],
    },
    Route {
        path: "/",
        operations: &[Operation::new(
            READS,
            "page",
            "The dashboard",
            Run::Show(|server| server.page.response()),
            || openapi::text("text/html"),
        )
        .needs(b"info")],
    },
    Route {
        path: "/console",
        operations: &[Operation::new(READS, "console", "The console", CONSOLE, || {
            openapi::text("text/html")
        })],
    },
    Route {
        path: "/console/{*file}",
        operations: &[Operation::new(READS, "consoleFile", "A file of the console", CONSOLE, || {
            openapi::text("*/*")
        })],
    },
    Route {
        path: "/openapi.json",
        operations: &[Operation::new(
            READS,
            "openapi",
            "This document",
            Run::Show(|_| openapi::response()),
            node::document,
        )],
    },
    Route {
        path: "/internal/link",
        operations: &[Operation::new(&["GET"], "link", "A link between nodes", Run::Link, Default::default)],
    },
];

const CONSOLE: Run = Run::Call(|call| Box::pin(ready(console::file(call.server, call.user, call.parts[0]))));
const UPSTASH: Run =
    Run::Call(|call| Box::pin(upstash::handle(call.server, call.activity, call.user, call.request)));

const fn command(id: &'static str) -> Operation {
    Operation::new(&["POST", "PUT"], id, "Run a command", UPSTASH, openapi::upstash::reply)
        .body(openapi::upstash::command_body)
}

const fn commands(id: &'static str, summary: &'static str) -> Operation {
    Operation::new(&["POST", "PUT"], id, summary, UPSTASH, openapi::upstash::replies)
        .body(openapi::upstash::commands_body)
}

const fn in_path(id: &'static str) -> Operation {
    let summary = "Run the command whose arguments are the segments of the path, or subscribe";
    Operation::new(&["GET", "HEAD", "POST", "PUT"], id, summary, UPSTASH, openapi::upstash::reply_or_events)
        .body(openapi::upstash::argument_body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_lead_to_their_rows() {
        for route in ROUTES {
            let (found, _) = find(route.path).expect(route.path);
            assert_eq!(found.path, route.path, "an earlier row hides it");
        }
        let parts = |path| find(path).map(|(_, parts)| parts);
        assert_eq!(parts("/api/cache/a/b%20c"), Some(["a/b%20c", ""]));
        assert_eq!(parts("/api/stores/cache/cache/raw//"), Some(["cache", "raw//"]));
        for path in ["/api/cache", "/api", "/health/", "/api/stores/a/b", "/api/stores/a/batch/c"] {
            assert_eq!(parts(path), None, "{path}");
        }
    }
}
