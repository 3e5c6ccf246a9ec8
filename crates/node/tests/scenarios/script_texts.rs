//! A script that is called by its digest crosses each link once, and runs whatever its primary has cached.

use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup};
use std::time::Duration;
use stdx::planted::guards_against;

/// Like those of BullMQ.
const SCRIPT_BYTES: usize = 40_000;

fn one_link() -> Cluster {
    Cluster::settled(Setup { workers: 1, ..Setup::default() })
}

/// Has only the client's node cache a script that adds `step` to a key. Returns its digest.
fn cache(cluster: &mut Cluster, client: ClientId, step: usize, bytes: usize) -> String {
    let script = format!("return KEYS[1] and redis.call('incrby', KEYS[1], {step}) --{}", "-".repeat(bytes));
    cluster.send_words(client, &[b"EVAL", script.as_bytes(), b"1", cluster.key_on(0, "own").as_bytes()]);
    assert!(cluster.wait(client).as_integer().is_some());
    String::from_utf8(scripting::sha1_hex(script.as_bytes()).into()).unwrap()
}

#[test]
fn a_link_carries_a_script_once() {
    let mut cluster = one_link();
    let (client, key) = (cluster.connect(0), cluster.key_on(1, "k"));
    let digest = cache(&mut cluster, client, 1, SCRIPT_BYTES);
    // Another node gets its backup.
    cluster.run(Duration::from_secs(2));
    let before = cluster.net.bytes_sent;
    for round in 0..10 {
        let digest = if round < 5 { digest.to_uppercase() } else { digest.clone() };
        let call = format!("EVALSHA {digest} 1 {key}");
        cluster.check(client, &call, &format!("({})", 3 * round + 1));
        cluster.check(client, "MULTI", "OK");
        (0..2).for_each(|_| cluster.check(client, &call, "QUEUED"));
        cluster.check(client, "EXEC", &format!("[({}) ({})]", 3 * round + 2, 3 * round + 3));
    }
    let sent = cluster.net.bytes_sent - before;
    assert!(sent < 2 * SCRIPT_BYTES, "{sent} bytes");
}

#[test]
fn scripts_of_any_number_and_size_run_at_a_primary_that_lacks_them_also_over_a_new_link() {
    let mut cluster = one_link();
    let (client, key) = (cluster.connect(0), cluster.key_on(2, "k"));
    let sizes = (0..60).map(|at| [10, SCRIPT_BYTES, 10 * SCRIPT_BYTES][at % 3]);
    let digests: Vec<_> =
        (1..).zip(sizes).map(|(step, bytes)| cache(&mut cluster, client, step, bytes)).collect();
    let mut sum = 0;
    for round in 0..3 {
        for (step, digest) in (1..).zip(&digests) {
            sum += step;
            cluster.check(client, &format!("EVALSHA {digest} 1 {key}"), &format!("({sum})"));
        }
        let now = cluster.now();
        cluster.net.break_links(0, 2, now, &mut stdx::Random::seeded(round));
        cluster.run(Duration::from_millis(300));
    }
    // Together they take several queries.
    let digests: Vec<_> = (0..12).map(|step| cache(&mut cluster, client, step, 5 * SCRIPT_BYTES)).collect();
    cluster.check(client, "MULTI", "OK");
    digests.iter().for_each(|digest| cluster.check(client, &format!("EVALSHA {digest} 1 {key}"), "QUEUED"));
    cluster.call(client, "EXEC");
    cluster.check(client, &format!("GET {key}"), &format!("\"{}\"", sum + 66));
}

#[test]
fn a_flush_removes_the_scripts_that_links_have_carried() {
    let mut cluster = one_link();
    let ([client, other], key) = ([0, 2].map(|node| cluster.connect(node)), cluster.key_on(2, "k"));
    let digest = cache(&mut cluster, client, 1, 10);
    let call = format!("EVALSHA {digest} 1 {key}");
    cluster.check(client, &call, "(1)");
    cluster.check(other, "SCRIPT FLUSH", "OK");
    for client in [client, other] {
        assert!(text(&cluster.call(client, &call)).contains("NOSCRIPT"));
        cluster.check(client, &format!("SCRIPT EXISTS {digest}"), "[(0)]");
    }
    cache(&mut cluster, client, 1, 10);
    cluster.check(client, &call, "(2)");
}

#[test]
fn a_long_request_finds_its_script_however_many_others_overtake_it() {
    guards_against(&["drop-an-overtaken-script"], || {
        let mut cluster = one_link();
        let ([slow, quick], key) = ([0, 0].map(|node| cluster.connect(node)), cluster.key_on(2, "k"));
        let digests: Vec<_> = (0..8).map(|step| cache(&mut cluster, slow, step, 5 * SCRIPT_BYTES)).collect();
        cluster.net.stall(0, 2, true);
        cluster.send_words(
            slow,
            &[b"EVALSHA", digests[0].as_bytes(), b"1", key.as_bytes(), &vec![b'v'; 2 << 20]],
        );
        cluster.until("it has arrived", |cluster| cluster.has_arrived(slow));
        cluster.run(Duration::from_millis(5));
        digests[1..].iter().for_each(|digest| cluster.send(quick, &format!("EVALSHA {digest} 1 {key}")));
        cluster.run(Duration::from_millis(20));
        cluster.net.stall(0, 2, false);
        assert!(cluster.wait(slow).as_integer().is_some());
        assert_eq!(digests[1..].iter().filter_map(|_| cluster.wait(quick).as_integer()).last(), Some(28));
    });
}
