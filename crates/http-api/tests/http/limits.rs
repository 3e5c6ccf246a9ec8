//! What is refused, and how the connection fares.

use crate::server::{BODY_MAX, Server};
use serde_json::json;
use std::sync::atomic::Ordering;
use std::time::Duration;

#[test]
fn bad_bodies_are_refused_with_the_reason() {
    let server = Server::start();
    let mut client = server.client();
    for (body, why) in [
        ("{\"value\": }", "column 11"),
        ("{}", "\"value\" is missing"),
        ("[1]", "JSON object"),
        ("{\"value\":\"x\"", "EOF"),
        ("value=x", "JSON object"),
    ] {
        let answer = client.put("/api/cache/k", body);
        assert_eq!((answer.status, &answer.json()["success"]), (400, &json!(false)));
        assert!(
            answer.json()["message"].as_str().is_some_and(|text| text.contains(why)),
            "{body}: {}",
            answer.text()
        );
    }
    assert_eq!(client.ask("PUT", "/api/cache/k", "", b"").status, 400, "no body at all");
    assert!(server.store.get(b"k").is_none());
}

#[test]
fn bodies_are_limited_in_every_framing() {
    let server = Server::start();
    let mut client = server.client();
    let envelope = "{\"value\":\"\"}".len();
    let fits = format!("{{\"value\":\"{}\"}}", "x".repeat(BODY_MAX - envelope));
    assert_eq!(client.put("/api/cache/k", &fits).status, 200);
    let read = client.get("/api/cache/k").json();
    assert_eq!(read["data"]["value"].as_str().map(str::len), Some(BODY_MAX - envelope));
    let over = format!("{fits} ");
    let refused = client.put("/api/cache/big", &over);
    assert_eq!(refused.status, 413);
    assert!(refused.text().contains("http-max-body"), "{}", refused.text());
    assert_eq!(client.get("/api/cache/k").status, 200, "the connection goes on");

    client.send(b"PUT /api/cache/chunks HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n");
    client.send(b"6\r\n{\"valu\r\n9\r\ne\":\"abc\"}\r\n0\r\n\r\n");
    assert_eq!(client.answer().status, 200);
    assert_eq!(server.store.get(b"chunks").as_deref(), Some(&b"abc"[..]));

    let mut client = server.client();
    client.send(b"PUT /api/cache/big HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n");
    client.send(format!("{:x}\r\n{over}\r\n", over.len()).as_bytes());
    client.send(b"0\r\n\r\n");
    assert_eq!(client.answer().status, 413);
    assert_eq!(client.get("/api/cache/k").status, 200, "the connection goes on");

    // A client that sends `Expect: 100-continue` is refused at once.
    let mut client = server.client();
    client.send(
        format!(
            "PUT /api/cache/big HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: {}\r\n\r\n",
            BODY_MAX + 1
        )
        .as_bytes(),
    );
    let refused = client.answer();
    assert_eq!((refused.status, refused.header("connection")), (413, Some("close")));
    assert!(client.is_closed());
    assert!(server.store.get(b"big").is_none());
}

#[test]
fn the_body_of_a_refused_request_is_drained() {
    let server = Server::start();
    let mut client = server.client();
    // Exceeds the socket buffers: a client that writes all of it first would meet a closed connection.
    let body = vec![b' '; 16 * 1024 * 1024];
    assert_eq!(client.ask("PUT", "/api/cache/k", "If-Match: \"v1\"\r\n", &body).status, 412);
    assert_eq!(client.ask("POST", "/nothing", "", &body).status, 404);
    assert_eq!(client.ask("PUT", "/api/cache/k", "", &body).status, 413);
    server.door.closed.store(true, Ordering::Relaxed);
    assert_eq!(client.ask("PUT", "/api/cache/k", "Authorization: Bearer wrong\r\n", &body).status, 401);
    assert_eq!(client.get("/health").status, 200, "the connection goes on");
}

#[test]
fn a_half_closed_client_gets_its_reply() {
    let server = Server::start();
    for _ in 0..20 {
        let mut client = server.client();
        client.send(b"PUT /api/cache/k HTTP/1.1\r\nHost: x\r\nContent-Length: 13\r\n\r\n{\"value\":\"v\"}");
        client.raw().shutdown(std::net::Shutdown::Write).expect("it is open");
        assert_eq!(client.answer().status, 200);
        assert!(client.is_closed());
    }
}

#[test]
fn unknown_paths_and_methods_are_refused() {
    let server = Server::start();
    let mut client = server.client();
    for path in ["/nothing", "/api/cache", "/health/", "/api/filter/check"] {
        let answer = client.get(path);
        assert_eq!((answer.status, &answer.json()["error"]), (404, &json!("Not Found")));
    }
    for (method, path, allow) in [
        ("PATCH", "/api/cache/k", "GET, HEAD, PUT, POST, DELETE"),
        ("POST", "/health", "GET, HEAD"),
        ("DELETE", "/metrics", "GET, HEAD"),
        ("GET", "/api/cluster/leave", "POST"),
        ("GET", "/api/cluster/forget/x", "POST"),
        ("OPTIONS", "/", "GET, HEAD"),
    ] {
        let answer = client.ask(method, path, "", b"");
        assert_eq!((answer.status, answer.header("allow")), (405, Some(allow)), "{method} {path}");
        assert_eq!(answer.json()["success"], json!(false));
    }
    assert!(!server.cluster.left.load(Ordering::Relaxed));
}

#[test]
fn every_response_carries_a_correlation_id() {
    let server = Server::start();
    let mut client = server.client();
    let given = client.ask("GET", "/api/cache/k", "X-Correlation-ID: order 7/a\r\n", b"");
    assert_eq!(given.header("x-correlation-id"), Some("order 7/a"));
    let mut made = Vec::new();
    for (path, headers) in [
        ("/api/cache/k", ""),
        ("/health", ""),
        ("/nothing", ""),
        ("/metrics", "x-correlation-id: \t \r\n"),
        ("/", ""),
    ] {
        let id = client.ask("GET", path, headers, b"").header("x-correlation-id").expect("an id").to_owned();
        assert!(id.len() == 16 && id.bytes().all(|digit| digit.is_ascii_hexdigit()), "{id}");
        assert!(!made.contains(&id), "{id} was made twice");
        made.push(id);
    }
    let long = client.ask("GET", "/health", &format!("X-Correlation-ID: {}\r\n", "x".repeat(129)), b"");
    assert_eq!(long.header("x-correlation-id").map(str::len), Some(16));
}

#[test]
fn passwords_are_asked_for_except_by_probes() {
    let server = Server::start();
    server.store.put(b"k", b"v");
    server.door.closed.store(true, Ordering::Relaxed);
    let mut client = server.client();
    for path in ["/api/cache/k", "/metrics", "/", "/api/cluster/status", "/api/events/stream", "/nothing"] {
        let refused = client.get(path);
        assert_eq!(refused.status, 401, "{path}");
        assert!(refused.header("www-authenticate").is_some_and(|asked| asked.starts_with("Basic ")));
        assert_eq!(client.ask("GET", path, "Authorization: Bearer wrong\r\n", b"").status, 401);
    }
    assert_eq!(client.put("/api/cache/k", "{\"value\":1}").status, 401);
    for path in ["/health", "/livez", "/readyz"] {
        assert_eq!(client.get(path).status, 200, "{path}");
    }
    for header in ["Authorization: Bearer sesame\r\n", "Authorization: Basic ZGVmYXVsdDpzZXNhbWU=\r\n"] {
        assert_eq!(client.ask("GET", "/api/cache/k", header, b"").status, 200);
        assert_eq!(client.ask("GET", "/api/cluster/status", header, b"").status, 200);
    }
    assert_eq!(server.store.get(b"k").as_deref(), Some(&b"v"[..]));
}

#[test]
fn acls_apply_over_http() {
    let server = Server::start();
    server.store.put(b"k", b"v");
    server.door.closed.store(true, Ordering::Relaxed);
    let mut client = server.client();
    let header = "Authorization: Bearer reader:sesame\r\n";
    assert_eq!(client.ask("GET", "/api/cache/k", header, b"").status, 200);
    assert_eq!(client.ask("GET", "/api/cache/other", header, b"").status, 403);
    let refused = client.ask("PUT", "/api/cache/k", header, b"{\"value\":1}");
    assert!(refused.status == 403 && refused.text().contains("\"error\":\"NOPERM\""), "{}", refused.text());
    for (method, path) in
        [("DELETE", "/api/cache/k"), ("GET", "/metrics"), ("GET", "/"), ("POST", "/api/cluster/leave")]
    {
        assert_eq!(client.ask(method, path, header, b"").status, 403, "{path}");
    }
    assert_eq!(server.store.get(b"k").as_deref(), Some(&b"v"[..]));
}

#[test]
fn cross_origin_requests_change_nothing() {
    let server = Server::start();
    server.store.put(b"k", b"v");
    // Each on a connection of its own: a request refused before its body was read may end its connection.
    let post = |path, headers, body| server.client().ask("POST", path, headers, body).status;
    let foreign = "Sec-Fetch-Site: cross-site\r\n";
    assert_eq!(post("/api/cluster/leave", foreign, b""), 403);
    assert_eq!(post("/api/cache/k", foreign, b"{\"value\":1}"), 403);
    assert_eq!(post("/api/cache/k", "Sec-Fetch-Site: same-origin\r\n", b"{\"value\":1}"), 200);
    // Without encryption browsers name only the page's origin.
    for (header, status) in [
        ("Origin: http://elsewhere\r\n", 403),
        ("Origin: null\r\n", 403),
        ("Origin: http://x:1\r\n", 403),
        ("Origin: http://x\r\n", 200),
    ] {
        assert_eq!(post("/api/cache/k", header, b"{\"value\":1}"), status, "{header}");
    }
    assert!(!server.cluster.left.load(Ordering::Relaxed));
}

#[test]
fn requests_may_be_pipelined() {
    let server = Server::start();
    server.store.put(b"k", b"v");
    let mut client = server.client();
    let requests =
        ["far:k", "k", "none"].map(|key| format!("GET /api/cache/{key} HTTP/1.1\r\nHost: x\r\n\r\n"));
    client.send(requests.concat().as_bytes());
    let statuses = [client.answer(), client.answer(), client.answer()].map(|answer| answer.status);
    assert_eq!(statuses, [404, 200, 404]);
}

#[test]
fn a_malformed_request_closes_only_its_connection() {
    let server = Server::start();
    for nonsense in [&b"*1\r\n$4\r\nPING\r\n"[..], b"\x16\x03\x01\x02", b"GET\r\n\r\n", &[b'x'; 200_000]] {
        let mut client = server.client();
        // The server may close before everything is written.
        let _ = std::io::Write::write_all(&mut client.raw(), nonsense);
        let _ = client.raw().shutdown(std::net::Shutdown::Write);
        while !client.is_closed() {
            client.skip();
        }
    }
    assert_eq!(server.client().get("/livez").status, 200);
}

#[test]
fn shutdown_lets_running_requests_finish() {
    let mut server = Server::start();
    let mut idle = server.client();
    assert_eq!(idle.get("/livez").status, 200);
    let mut busy = server.client();
    busy.send(b"PUT /api/cache/k HTTP/1.1\r\nHost: x\r\nContent-Length: 11\r\n\r\n{\"value");
    std::thread::sleep(Duration::from_millis(100));
    server.stop();
    std::thread::sleep(Duration::from_millis(100));
    assert!(idle.is_closed());
    assert!(std::net::TcpStream::connect(server.address).is_err(), "nothing new is accepted");
    busy.send(b"\":1}");
    let answer = busy.answer();
    assert_eq!((answer.status, answer.header("connection")), (200, Some("close")));
    server.join();
    assert!(server.store.get(b"k").is_some());
}

/// Old clients send a stray CRLF after a body, and pipelining ones the start of the next request.
#[test]
fn trailing_input_does_not_delay_a_response() {
    let server = Server::start();
    let put = b"PUT /api/cache/k HTTP/1.1\r\nHost: x\r\nContent-Length: 13\r\n\r\n{\"value\":\"v\"}";
    for more in [&b"\r\n"[..], b"GET /api/cache/k HTT"] {
        let mut client = server.client();
        client.send(&[&put[..], more].concat());
        assert_eq!(client.answer().status, 200);
    }
    for (request, status) in [
        (b"GET /health\x01 nonsense\r\n\r\n".to_vec(), 400),
        (format!("GET /{} HTTP/1.1\r\nHost: x\r\n\r\n", "x".repeat(70_000)).into_bytes(), 414),
        (format!("GET / HTTP/1.1\r\n{}\r\n", "a: b\r\n".repeat(70)).into_bytes(), 431),
    ] {
        let mut client = server.client();
        client.send(&request);
        assert_eq!(client.answer().status, status);
        assert!(client.is_closed());
    }
}

#[test]
fn a_write_can_demand_that_its_key_is_there_or_not() {
    let server = Server::start();
    let mut client = server.client();
    let mut put = |header: &str, value: &str| {
        let body = format!("{{\"value\":\"{value}\"}}");
        client.ask("PUT", "/api/cache/k", &format!("{header}\r\n"), body.as_bytes()).status
    };
    assert_eq!(put("If-Match: *", "early"), 412);
    assert_eq!(put("If-None-Match: *", "first"), 200);
    assert_eq!((put("If-None-Match: *", "late"), put("If-Match: \"tag\"", "tagged")), (412, 412));
    assert_eq!(server.store.get(b"k").as_deref(), Some(&b"first"[..]));
    assert_eq!(put("If-Match: *", "second"), 200);
    assert_eq!(server.store.get(b"k").as_deref(), Some(&b"second"[..]));
    assert_eq!(put("If-None-Match: \"tag\"", "third"), 200);
    assert_eq!(server.store.get(b"k").as_deref(), Some(&b"third"[..]));
}

#[test]
fn protected_mode_refuses_all_but_probes_and_links() {
    let server = Server::start();
    server.door.protected.store(true, Ordering::Relaxed);
    let mut client = server.client();
    for path in ["/api/cache/k", "/", "/metrics"] {
        let refused = client.ask("GET", path, "Authorization: Bearer sesame\r\n", b"");
        assert!(refused.status == 403 && refused.text().contains("protected mode"), "{path}");
    }
    assert_eq!(client.put("/api/cache/k", "{\"value\":\"v\"}").status, 403);
    assert_eq!((client.get("/livez").status, server.store.get(b"k")), (200, None));
}

#[test]
fn a_public_host_name_needs_a_password() {
    let server = Server::start();
    let mut client = server.client();
    let mut ask = |headers: &str| {
        client.send(format!("GET /api/cache/k HTTP/1.1\r\n{headers}\r\n").as_bytes());
        client.answer()
    };
    assert_eq!(ask("Host: localhost:8080\r\n").status, 404);
    let refused = ask("Host: evil.example:8080\r\n");
    assert!(refused.status == 401 && refused.text().contains("use localhost"), "{}", refused.text());
    assert_eq!(ask("Host: evil.example:8080\r\nAuthorization: Bearer open:any\r\n").status, 401);
    assert_eq!(ask("Host: evil.example:8080\r\nAuthorization: Bearer sesame\r\n").status, 404);
}
