//! More clients want partitions of several nodes reserved than can be served in time.

use crate::harness::client::text;
use crate::harness::{Cluster, Setup};
use std::time::Duration;

#[test]
fn a_script_that_has_waited_long_is_done_whole_or_not_at_all() {
    let mut cluster =
        Cluster::settled(Setup { forward_timeout: Duration::from_millis(400), ..Setup::default() });
    let keys: Vec<String> = (0..3).map(|node| cluster.key_on(node, "counter")).collect();
    let script = b"for i = 1, 20 do for j = 1, 3 do redis.call('incr', KEYS[j]) end end return 1";
    let clients: Vec<_> = (0..30).map(|number| cluster.connect(number % 3)).collect();
    let words: Vec<&[u8]> =
        [&b"EVAL"[..], script, b"3"].into_iter().chain(keys.iter().map(String::as_bytes)).collect();
    clients.iter().for_each(|client| cluster.send_words(*client, &words));
    let replies: Vec<String> = clients.iter().map(|client| text(&cluster.wait(*client))).collect();
    let done = replies.iter().filter(|reply| *reply == "(1)").count();
    assert!((1..clients.len()).contains(&done), "some are to wait in vain: {replies:?}");
    for key in &keys {
        cluster.check(clients[0], &format!("GET {key}"), &format!("\"{}\"", 20 * done));
    }
}
