//! Entity tags: 304, 412, and compare-and-set under contention.

use super::Api;

#[test]
fn conditions_follow_rfc_9110() {
    let api = Api::one_node(&[]);
    let put = |body| api.expect(200, "PUT cache/k", "", body).header("etag").expect("a tag").to_owned();
    assert_ne!(put(r#"{"value":"1"}"#), put(r#"{"value":1}"#), "the content type counts");
    // The status of a read, of a write, and of a write to a missing key.
    for (headers, read, write, missing) in [
        ("If-Match: $", 200, 200, 412),
        ("If-Match: \"a,b\" , $", 200, 200, 412),
        ("If-Match: \"a\"\nIf-Match: $", 200, 200, 412),
        ("If-Match: W/$", 412, 412, 412),
        ("If-Match: \"a\"", 412, 412, 412),
        ("If-Match: *", 200, 200, 412),
        ("If-None-Match: $", 304, 412, 200),
        ("If-None-Match: \"a\", W/$", 304, 412, 200),
        ("If-None-Match: \"a\"", 200, 200, 200),
        ("If-None-Match: *", 304, 412, 200),
        ("If-Match: \"a\"\nIf-None-Match: $", 412, 412, 412),
        ("If-Match: *\nIf-None-Match: $", 304, 412, 412),
        ("If-None-Match: unquoted", 400, 400, 400),
    ] {
        for (request, body) in [("PUT cache/k", r#"{"value":2}"#), ("PUT raw/k", "2"), ("DELETE cache/k", "")]
        {
            let etag = put(r#"{"value":1}"#);
            let headers = headers.replace('$', &etag);
            for request in ["GET cache/k", "HEAD raw/k"] {
                let answer = api.expect(read, request, &headers, "");
                assert_eq!(answer.header("etag"), (read < 400).then_some(&*etag));
            }
            api.expect(write, request, &headers, body);
            assert_eq!(api.ask("GET raw/k", "", "").body == b"1", write != 200, "{request} {headers}");
            api.ok("DELETE raw/k", "");
            api.expect(missing, request, &headers, body);
        }
    }
}

#[test]
fn compare_and_set_loses_no_update() {
    let api = Api::three_nodes();
    api.ok("PUT raw/n", "0");
    let add_one = || loop {
        let read = api.expect(200, "GET raw/n", "", "");
        let next = read.text().parse::<u32>().expect("a number") + 1;
        let condition = format!("If-Match: {}", read.header("etag").expect("a tag"));
        match api.ask("PUT raw/n", &condition, next.to_string()).status {
            200 => break,
            status => assert!(matches!(status, 412 | 503), "{status}"),
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..5 {
            scope.spawn(|| (0..20).for_each(|_| add_one()));
        }
    });
    api.redis(&[("GET n", "100")]);
}
