//! Blocking commands and subscriptions.

use crate::{send, start, wait_for_info};
use std::net::Shutdown;

#[test]
fn a_blocked_command_ends_with_its_client_or_the_server() {
    let mut node = start(&[]);
    let block = || {
        wait_for_info(&node, "blocked_clients:0");
        let sent = send(&node, "POST /redis/blpop/q/0", &[], "");
        wait_for_info(&node, "blocked_clients:1");
        sent
    };
    drop(block());
    let served = block();
    let push = send(&node, "POST /redis/rpush/q/job", &[], "");
    // Only a request that waits takes this for the client's end.
    push.0.get_ref().shutdown(Shutdown::Write).expect("it is connected");
    assert_eq!(push.answer(), r#"200 {"result":1}"#);
    assert_eq!(served.answer(), r#"200 {"result":["q","job"]}"#);
    let last = block();
    node.terminate();
    assert!(last.answer().starts_with("504"));
}

#[test]
fn messages_are_events_of_one_line() {
    let node = start(&[]);
    let mut events = send(&node, "POST /redis/psubscribe/a*/b*", &[], "[]");
    assert!(events.paragraph().contains("text/event-stream"));
    assert_eq!([events.paragraph(), events.paragraph()], ["data: psubscribe,a*,1", "data: psubscribe,b*,2"]);
    for (payload, shown) in
        [("x,y", "x,y"), ("", ""), ("x\n\ndata: y", r#""x\n\ndata: y""#), ("[1,\n2]", "[1,2]")]
    {
        assert_eq!(node.client().ask(&["PUBLISH", "a1", payload]), "1");
        assert_eq!(events.paragraph(), format!("data: pmessage,a*,a1,{shown}"));
    }
    drop(events);
    wait_for_info(&node, "pubsub_patterns:0");
}

#[test]
fn a_subscription_ends_when_access_is_revoked() {
    let node = start(&[]);
    let (mut admin, ann) = (node.client(), ["authorization: Bearer ann:pw"]);
    for change in
        [("ACL SETUSER ann resetchannels", "OK"), ("ACL SETUSER ann <pw", "OK"), ("ACL DELUSER ann", "1")]
    {
        admin.check(&[("ACL SETUSER ann reset on >pw &a +subscribe", "OK")]);
        assert!(send(&node, "GET /redis/subscribe/b", &ann, "").answer().contains("NOPERM"));
        let mut events = send(&node, "GET /redis/subscribe/a", &ann, "");
        events.paragraph();
        assert_eq!(events.paragraph(), "data: subscribe,a,1");
        admin.check(&[change]);
        assert_eq!(events.paragraph(), "", "{change:?}");
    }
}

#[test]
fn a_subscriber_that_does_not_read_is_disconnected() {
    let node = start(&["--client-output-buffer-limit", "pubsub 1mb 0 0"]);
    let mut events = send(&node, "POST /redis/subscribe/a", &[], "");
    events.paragraph();
    let mut publisher = node.client();
    let payload = "x".repeat(100_000);
    assert!((0..1_000).any(|_| publisher.ask(&["PUBLISH", "a", &payload]) == "0"));
}

#[test]
fn a_request_waits_for_the_fill_of_a_lease() {
    let node = start(&[]);
    let mut holder = node.client();
    let miss = holder.ask(&["CACHE.GET", "k", "LEASE", "60000"]);
    let [gone, served] = [(); 2].map(|()| send(&node, "POST /redis/cache.get/k?WAIT=60000", &[], ""));
    wait_for_info(&node, "blocked_clients:2");
    drop(gone);
    wait_for_info(&node, "blocked_clients:1");
    assert_eq!(holder.ask(&["CACHE.FILL", "k", miss.rsplit(' ').next().expect("a token"), "v"]), "1");
    assert_eq!(served.answer(), r#"200 {"result":["hit","v",null]}"#);
}
