//! Long requests and replies travel in pieces, which others may pass and their own client may not.

use crate::harness::client::text;
use crate::harness::{Cluster, Setup, fails_with};

/// Many pieces.
const LONG_BYTES: usize = 8 << 20;

fn one_link() -> Cluster {
    Cluster::settled(Setup { workers: 1, ..Setup::default() })
}

#[test]
fn a_request_does_not_pass_a_long_one_of_its_client() {
    let test = || {
        let mut cluster = one_link();
        let (client, key) = (cluster.connect(0), cluster.key_on(1, "k"));
        cluster.send_words(client, &[b"SET", key.as_bytes(), &vec![b'v'; LONG_BYTES / 4]]);
        cluster.send(client, &format!("SET {key} short"));
        assert_eq!([(); 2].map(|()| text(&cluster.wait(client))), ["OK"; 2]);
        cluster.check(client, &format!("STRLEN {key}"), "(5)");
    };
    test();
    assert!(fails_with("overtake-a-long-request", test));
}

#[test]
fn a_long_reply_does_not_hold_up_its_link() {
    let mut cluster = one_link();
    let ([reader, other], [long, short]) =
        ([(); 2].map(|()| cluster.connect(0)), ["long", "short"].map(|name| cluster.key_on(1, name)));
    cluster.check(reader, &format!("SETRANGE {long} {} v", LONG_BYTES - 1), &format!("({LONG_BYTES})"));
    cluster.check(other, &format!("SET {short} v"), "OK");
    let before = cluster.net.bytes_sent;
    cluster.send(reader, &format!("GET {long}"));
    cluster.until("the reply is on its way", |cluster| cluster.net.bytes_sent > before + LONG_BYTES / 64);
    cluster.check(other, &format!("GET {short}"), "\"v\"");
    assert!(cluster.net.bytes_sent < before + LONG_BYTES, "the short reply has waited for the long one");
    assert!(matches!(cluster.wait(reader), protocol::Value::Bulk(value) if value.len() == LONG_BYTES));
}
