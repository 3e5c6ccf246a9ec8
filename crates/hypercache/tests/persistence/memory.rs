//! The limit of memory in a real process: its allocator counts, and another thread frees.

use super::node::Node;
use super::support::{Client, Wait};
use std::fs::read_to_string;
use std::path::Path;

/// A script that writes 40,000 keys, named by their numbers from 1 on.
const FILL_80_MB: &str = "for i = 1, 40000 do redis.call('set', i, string.rep('v', 2000)) end return 1";

/// A node without a log, whose buffers come and go, with a set of some 10 MB.
fn with_large_set() -> (Node, Client) {
    let node = Node::without_log();
    let mut client = node.client();
    for batch in 0..200 {
        let members: Vec<String> = (0..1_000).map(|nth| format!("member:{batch:10}:{nth:10}")).collect();
        let words = ["SADD", "large"].into_iter().chain(members.iter().map(String::as_str));
        assert_eq!(client.ask(&words.collect::<Vec<_>>()), "1000");
    }
    (node, client)
}

/// Sets the limit so that the large set has to go, and nothing else.
fn lower_limit(node: &Node, client: &mut Client) {
    let figure = |name| node.info(name).parse::<u64>().expect("a number");
    let large: u64 = client.ask(&["MEMORY", "USAGE", "large"]).parse().expect("a number");
    let limit = figure("used_memory") - figure("used_memory_startup") - large / 2;
    assert_eq!(client.ask(&["CONFIG", "SET", "maxmemory", &limit.to_string()]), "OK");
}

#[test]
fn evicting_a_large_key_evicts_no_others() {
    let (node, mut client) = with_large_set();
    client.check(&[("EXPIRE large 500", "1"), ("CONFIG SET maxmemory-policy volatile-ttl", "OK")]);
    (0..100).for_each(|nth| client.check(&[(&format!("SET key:{nth} v EX 1000"), "OK")]));
    lower_limit(&node, &mut client);
    client.check(&[("SET one more", "OK"), ("EXISTS large", "0"), ("DBSIZE", "101")]);
}

#[test]
fn there_is_room_right_after_a_deletion() {
    let (node, mut client) = with_large_set();
    lower_limit(&node, &mut client);
    assert!(client.ask(&["SET", "key", "v"]).contains("OOM"));
    client.send(b"DEL large\r\nSET key v\r\n").expect("it listens");
    assert_eq!([client.reply(), client.reply()], ["1", "OK"]);
}

#[test]
fn keys_that_are_older_than_the_policy_are_evicted() {
    let (node, mut client) = with_large_set();
    lower_limit(&node, &mut client);
    client.check(&[
        ("CONFIG SET maxmemory-policy allkeys-lru", "OK"),
        ("SET key v", "OK"),
        ("EXISTS large", "0"),
    ]);
}

#[test]
fn a_burst_of_writes_waits_for_the_log_and_evicts_nothing() {
    for appendfsync in ["everysec", "always"] {
        let mut node = Node::start(appendfsync);
        node.process.kill();
        node.process.set_flag("--maxmemory", "48mb");
        node.process.set_flag("--maxmemory-policy", "allkeys-lru");
        node.restart();
        let mut client = node.client();
        let set = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$100000\r\n{}\r\n", "v".repeat(100_000));
        (0..2_000).for_each(|_| client.send(set.as_bytes()).expect("it listens"));
        (0..2_000).for_each(|_| assert_eq!(client.reply(), "OK", "{appendfsync}"));
        assert_eq!(node.info("evicted_keys"), "0", "{appendfsync}");
    }
}

#[test]
fn fragmented_memory_is_compacted() {
    let (node, mut client) = with_large_set();
    let each = |client: &mut Client, body: &str| {
        for first in (0..100_000).step_by(10_000) {
            let script = format!("for i = {first}, {first} + 9999 do {body} end return 1");
            assert_eq!(client.ask(&["EVAL", &script, "0"]), "1");
        }
    };
    client.check(&[("CONFIG SET activedefrag no", "OK")]);
    each(&mut client, "redis.call('set', i, string.rep('v', 1000) .. i)");
    each(&mut client, "if i % 20 > 0 then redis.call('del', i) end");
    let resident = || node.info("used_memory_rss").parse::<u64>().expect("a number");
    let before = resident();
    client.check(&[("CONFIG SET active-defrag-ignore-bytes 10mb activedefrag yes", "OK")]);
    let wait = Wait::begin();
    while resident() > before - 90_000_000 || node.info("active_defrag_running") != "0" {
        assert!(wait.has_time_left(), "{before} bytes resident before, {} now", resident());
    }
    // Of the 5,000 keys that are left, only those in the newest span may stay where they are.
    let moved = node.info("active_defrag_key_hits").parse::<u64>().expect("a number");
    assert!(moved >= 4_900, "{moved} keys were moved");
    each(&mut client, "assert(redis.call('get', i) == (i % 20 == 0 and string.rep('v', 1000) .. i))");
    client.check(&[("SCARD large", "200000")]);
}

/// Fills a node, frees everything, and waits until the resident size has dropped by `bytes`. The wait is
/// shorter than the allocator's purge delay, after which a worker would purge.
fn goes_back(fill: &str, free: &[&str], reply: &str, bytes: u64) {
    let node = Node::without_log();
    let mut client = node.client();
    assert_eq!(client.ask(&["EVAL", fill, "0"]), "1");
    let resident = || node.info("used_memory_rss").parse::<u64>().expect("a number");
    let before = resident();
    assert_eq!(client.ask(free), reply);
    let wait = Wait::begin();
    while resident() > before - bytes {
        assert!(wait.has_time_left(), "{before} bytes resident before, {} now", resident());
    }
}

#[test]
fn flushed_memory_returns_to_the_system() {
    let fill = "for i = 1, 1000 do redis.call('set', i, string.rep('v', 100000)) end return 1";
    goes_back(fill, &["FLUSHALL"], "OK", 80_000_000);
}

#[test]
fn the_memory_thread_gives_back_what_deletions_have_freed() {
    let delete = "for i = 1, 40000 do redis.call('del', i) end return 1";
    goes_back(FILL_80_MB, &["EVAL", delete, "0"], "1", 50_000_000);
}

/// With it at idle priority, nodes on busy processors lost their leases.
#[test]
fn the_memory_thread_has_the_priority_of_the_process() {
    // Fields 19 and 41 of proc_pid_stat(5); the third is the first behind the name.
    let nice_and_policy = |task: &Path| {
        let stat = read_to_string(task.join("stat")).expect("it runs");
        let fields: Vec<_> = stat.rsplit_once(") ").expect("a name").1.split(' ').collect();
        [19, 41].map(|number| fields[number - 3].to_owned())
    };
    let (node, _client) = with_large_set();
    let tasks = node.proc_path().join("task").read_dir().expect("it runs");
    let is_it = |task: &Path| read_to_string(task.join("comm")).is_ok_and(|name| name == "memory\n");
    let thread =
        tasks.flatten().map(|task| task.path()).find(|task| is_it(task)).expect("a thread for memory");
    assert_eq!(nice_and_policy(&thread), nice_and_policy(&node.proc_path()));
}

/// Whether the kernel makes huge pages when it is asked to (since Linux 6.1), and only then.
fn huge_pages_are_up_to_the_process() -> bool {
    let release = read_to_string("/proc/sys/kernel/osrelease").expect("Linux");
    let version = release.split(|it: char| !it.is_ascii_digit()).map_while(|part| part.parse::<u32>().ok());
    let mode = read_to_string("/sys/kernel/mm/transparent_hugepage/enabled");
    version.ge([6, 1]) && mode.is_ok_and(|mode| mode.contains("[madvise]"))
}

#[test]
fn data_goes_into_huge_pages_unless_they_are_disabled() {
    if !huge_pages_are_up_to_the_process() {
        return eprintln!("skipped: this kernel decides on huge pages by itself");
    }
    let mut disabled = Node::without_log();
    let usual = Node::without_log();
    disabled.process.kill();
    disabled.process.set_flag("--disable-thp", "yes");
    disabled.restart();
    // The one that is to make none has longer for it.
    for node in [&disabled, &usual] {
        assert_eq!(node.client().ask(&["EVAL", FILL_80_MB, "0"]), "1");
    }
    let huge_kib = |node: &Node| -> u64 {
        let sums = read_to_string(node.proc_path().join("smaps_rollup")).expect("it runs");
        let figure = sums.split_whitespace().skip_while(|word| *word != "AnonHugePages:").nth(1);
        figure.and_then(|figure| figure.parse().ok()).expect("a number")
    };
    let wait = Wait::begin();
    while huge_kib(&usual) < 8 * 1024 {
        assert!(wait.has_time_left(), "{} KiB in huge pages", huge_kib(&usual));
    }
    assert_eq!(huge_kib(&disabled), 0);
    // That flag is what holds where the kernel is set to `always`.
    assert!(
        read_to_string(disabled.proc_path().join("status")).expect("it runs").contains("THP_enabled:\t0")
    );
}

#[test]
fn the_use_of_keys_survives_a_clean_restart() {
    for (mut node, stop) in [(Node::start("everysec"), "PING"), (Node::without_log(), "SAVE")] {
        node.process.kill();
        node.process.set_flag("--maxmemory-policy", "allkeys-lfu");
        node.restart();
        let mut client = node.client();
        client.ask(&["SET", "k", "v"]);
        (0..2_000).for_each(|_| drop(client.ask(&["GET", "k"])));
        let frequency = client.ask(&["OBJECT", "FREQ", "k"]);
        assert_ne!(frequency, "5");
        client.ask(&[stop]);
        node.shut_down();
        node.restart();
        assert_eq!(node.client().ask(&["OBJECT", "FREQ", "k"]), frequency, "after {stop}");
    }
}
