//! Health, administration, dashboard, links.

use crate::server::Server;
use serde_json::json;
use std::sync::atomic::Ordering;

#[test]
fn health_liveness_and_readiness() {
    let server = Server::start();
    let mut client = server.client();
    let health = |healthy: bool| json!({"healthy": healthy, "node": "node-1", "cluster_size": 3});
    let answer = client.get("/health");
    assert_eq!((answer.status, answer.json()), (200, health(true)));
    let answer = client.get("/readyz");
    assert_eq!((answer.status, answer.json()), (200, json!({"ready": true, "node": "node-1"})));
    server.cluster.ready.store(false, Ordering::Relaxed);
    let answer = client.get("/readyz");
    assert_eq!(answer.status, 503);
    assert!(
        answer.json()["reason"].as_str().is_some_and(|why| why.contains("partition")),
        "{}",
        answer.text()
    );
    server.cluster.healthy.store(false, Ordering::Relaxed);
    assert!(client.get("/readyz").text().contains("lease"));
    let answer = client.get("/health");
    let mut expected = health(false);
    expected["reason"] = answer.json()["reason"].clone();
    assert_eq!((answer.status, answer.json()), (503, expected));
    assert!(answer.text().contains("lost contact with the quorum"), "{}", answer.text());
    assert_eq!(client.get("/livez").status, 200, "alive, whatever the cluster does");
    server.cluster.failure.set("the disk is \"full\"".to_owned()).expect("once");
    let answer = client.get("/health");
    assert_eq!((answer.status, &answer.json()["reason"]), (503, &json!("the disk is \"full\"")));
    assert_eq!(client.get("/livez").status, 503, "only a restart helps it");
}

#[test]
fn admin_routes_reach_the_cluster() {
    let server = Server::start();
    let mut client = server.client();
    assert_eq!(client.get("/api/cluster/status").json(), crate::double::status());
    let members =
        json!({"members": [{"name": "node-1"}], "total_count": 1, "node": "node-1", "quorum": true});
    assert_eq!(client.get("/api/cluster/members").json(), members);
    let answer = client.ask("POST", "/api/cluster/forget/node%202", "", b"{}");
    assert_eq!((answer.status, &answer.json()["success"]), (200, &json!(true)));
    assert_eq!(*server.cluster.forgotten.lock(), ["node 2"]);
    let answer = client.ask("POST", "/api/cluster/forget/nobody", "", b"");
    assert_eq!((answer.status, &answer.json()["message"]), (409, &json!("no member is called nobody")));
    assert_eq!(client.ask("POST", "/api/cluster/forget/", "", b"").status, 400);
    let answer = client.ask("POST", "/api/cluster/forget/node%202?older_copies=all", "", b"");
    assert!(answer.status == 400 && answer.text().contains("keep-newest"), "{}", answer.text());
    assert_eq!(client.ask("POST", "/api/cluster/forget/node%202?by=cron", "", b"").status, 200);
    for (method, drained) in [("POST", &["node 2"][..]), ("DELETE", &[])] {
        let answer = client.ask(method, "/api/cluster/drain/node%202", "", b"{}");
        assert_eq!((answer.status, &answer.json()["success"]), (200, &json!(true)));
        assert_eq!(*server.cluster.drained.lock(), drained);
    }
    for (method, message) in [("GET", "would be done"), ("POST", "done")] {
        assert_eq!(client.ask(method, "/api/cluster/recover", "", b"").json()["message"], message);
    }
    let answer = client.ask("POST", "/api/cluster/leave", "", b"{}");
    assert_eq!((answer.status, &answer.json()["success"]), (200, &json!(true)));
    assert!(server.cluster.left.load(Ordering::Relaxed));
}

#[test]
fn filter_and_resync_statistics_are_reported() {
    let server = Server::start();
    let answer = server.client().get("/api/filter/stats");
    assert_eq!((answer.status, answer.header("cache-control")), (200, Some("no-store")));
    let expected = json!({
        "node": "node-1",
        "stats": {
            "filters": 3, "size": 40, "capacity": 100, "load_factor": 0.4, "memory_usage": 600,
            "cuckoo": {"filters": 2, "size": 30, "capacity": 80, "load_factor": 0.375, "memory_usage": 500},
            "bloom": {"filters": 1, "size": 10, "capacity": 20, "load_factor": 0.5, "memory_usage": 100},
        },
        "digests": {
            "syncs_by_backlog": 0, "syncs_by_difference": 7, "syncs_whole": 0, "bytes_sent": 70, "bytes_spared": 0,
        },
    });
    assert_eq!(answer.json(), expected);
    assert_eq!(server.client().ask("POST", "/api/filter/stats", "", b"").status, 405);
}

#[test]
fn the_dashboard_comes_with_a_policy() {
    let server = Server::start();
    let answer = server.client().get("/");
    assert_eq!((answer.status, answer.header("content-type")), (200, Some("text/html; charset=utf-8")));
    assert_eq!(answer.text(), http_api::dashboard::page());
    let policy = answer.header("content-security-policy").expect("a policy");
    assert!(policy.contains("default-src 'none'") && policy.contains("script-src 'sha256-"), "{policy}");
}

#[test]
fn links_get_the_connection_itself() {
    let server = Server::start();
    server.door.closed.store(true, Ordering::Relaxed);
    let mut client = server.client();
    let answer =
        client.ask("GET", "/internal/link", "Connection: Upgrade\r\nUpgrade: hypercache-link\r\n", b"");
    assert_eq!((answer.status, answer.header("upgrade")), (101, Some("hypercache-link")));
    assert_eq!(client.read_exact(6), b"linked");
    assert_eq!(server.client().get("/internal/link").status, 426);
}

#[test]
fn hot_keys_are_listed() {
    let server = Server::start();
    let mut client = server.client();
    let keys = json!([{"key": "hot", "requests_per_second": 90}, {"key": "warm", "requests_per_second": 7}]);
    assert_eq!(client.get("/api/keys/hot?count=2").json(), json!({ "keys": keys }));
    assert_eq!(client.get("/api/keys/hot?count=many").status, 400);
    assert_eq!(client.get("/api/keys/big").json(), json!({ "keys": [{"key": "big", "bytes": 70_000}] }));
    let prefixes = json!({ "keys": [{"prefix": "user:", "bytes": 90_000}] });
    assert_eq!(client.get("/api/keys/prefixes?count=1").json(), prefixes);
}
