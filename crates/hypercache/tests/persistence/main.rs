//! Persistence as a user sees it: recovery after a crash, a shutdown and damage, and `hypercache check`.

mod memory;
mod node;
mod old_cluster;
#[path = "../support/process.rs"]
#[allow(dead_code, reason = "shared with other tests")]
mod process;
mod stores;
#[path = "../support/mod.rs"]
mod support;

use node::{Node, check_directory, load};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use support::{Client, Wait};

/// The first files of a log.
const SEGMENT: &str = "aof-0000000001.log";
const SNAPSHOT: &str = "snapshot-0000000001.snap";
/// Keys of one partition, by their tag.
const TOGETHER: &str = "{together}";

/// Writes some of everything.
fn write_everything(client: &mut Client) {
    for index in 0..100 {
        assert_eq!(client.ask(&["SET", &format!("key:{index}"), &format!("value:{index}")]), "OK");
    }
    client.check(&[
        ("SET gone v", "OK"),
        ("DEL gone", "1"),
        ("SET replaced old", "OK"),
        ("SET replaced new", "OK"),
        ("INCRBY counter 41", "41"),
        ("INCR counter", "42"),
        ("APPEND text abc", "3"),
        ("SETRANGE text 5 xyz", "8"),
        ("SET mortal v PXAT 4000000000123", "OK"),
        ("SET immortal v EX 1000", "OK"),
        ("PERSIST immortal", "1"),
        ("SET brief v PX 1", "OK"),
        ("JSON.SET json $ [[1],[]]", "OK"),
        ("JSON.ARRAPPEND json [0] 2", "2"),
        ("CF.RESERVE cuckoo 1000", "OK"),
        ("CF.ADD cuckoo one", "1"),
        ("CF.ADD cuckoo two", "1"),
        ("CF.DEL cuckoo one", "1"),
        ("BF.RESERVE bloom 0.001 1000", "OK"),
        ("BF.MADD bloom one two", "1 1"),
        ("PEXPIREAT bloom 4000000000456", "1"),
    ]);
    for db in 1..16 {
        let select = format!("SELECT {db}");
        let value = format!("SET here {db}");
        client.check(&[(&select, "OK"), (&value, "OK")]);
    }
    client.check(&[("SET moved v", "OK"), ("FLUSHDB", "OK"), ("EXISTS here moved", "0"), ("SELECT 0", "OK")]);
    // FLUSHDB replies once prepared. These writes put its commit on disk, so that its keys are not loaded.
    client.check(&[("SET last v", "OK"), ("DEL last", "1")]);
}

/// Finds what [`write_everything`] has written.
#[track_caller]
fn check_everything(client: &mut Client) {
    for index in 0..100 {
        assert_eq!(client.ask(&["GET", &format!("key:{index}")]), format!("value:{index}"));
    }
    client.check(&[
        ("GET gone", "(nil)"),
        ("GET replaced", "new"),
        ("GET counter", "42"),
        ("GET text", "abc\0\0xyz"),
        ("PEXPIRETIME mortal", "4000000000123"),
        ("PEXPIRETIME immortal", "-1"),
        ("GET brief", "(nil)"),
        ("JSON.GET json [0]", "[1,2]"),
        ("CF.MEXISTS cuckoo one two", "0 1"),
        ("BF.MEXISTS bloom one two three", "1 1 0"),
        ("PEXPIRETIME bloom", "4000000000456"),
        ("SELECT 15", "OK"),
        ("DBSIZE", "0"),
    ]);
    for db in 1..15 {
        client.check(&[(&format!("SELECT {db}"), "OK"), ("GET here", &db.to_string()), ("DBSIZE", "1")]);
    }
    client.check(&[("SELECT 0", "OK")]);
}

/// All that [`write_everything`] leaves: 100 numbered keys, 8 others in database 0, 14 in the others.
const KEYS: u64 = 100 + 8 + 14;

#[test]
fn everything_comes_back_after_a_crash_a_save_and_a_shutdown() {
    let mut node = Node::start("always");
    write_everything(&mut node.client());
    node.process.kill();
    node.restart();
    check_everything(&mut node.client());
    assert_eq!((node.info("loading"), node.info("aof_enabled")), ("0".to_owned(), "1".to_owned()));
    let loaded: u64 = node.info("rdb_last_load_keys_loaded").parse().expect("a number");
    // The key with the short TTL may have been removed before the crash or not.
    assert!((KEYS..=KEYS + 1).contains(&loaded), "{loaded}");

    node.client().check(&[("SET lost v", "OK"), ("DEL lost", "1"), ("SET cut-short 0123456789", "OK")]);
    assert_eq!(node.client().ask(&["BGSAVE"]), "Background saving started");
    node.wait_for("aof_rewrites", "1");
    node.client().check(&[
        ("SET late v", "OK"),
        ("DEL cut-short", "1"),
        ("JSON.ARRAPPEND json [1] 3", "1"),
        ("CF.ADD cuckoo late", "1"),
        ("PEXPIREAT late 4000000000789", "1"),
    ]);
    node.client().check(&[("SELECT 15", "OK"), ("MSET here v moved v", "OK"), ("FLUSHDB", "OK")]);
    node.process.kill();
    let (code, said) = check_directory(&node.path(), None);
    assert!(code == Some(0) && said.contains("snapshot-") && said.ends_with("\nsound\n"), "{code:?} {said}");
    for _ in 0..2 {
        node.restart();
        check_everything(&mut node.client());
        node.client().check(&[
            ("EXISTS lost cut-short", "0"),
            ("JSON.GET json", "[[1,2],[3]]"),
            ("CF.EXISTS cuckoo late", "1"),
            ("PEXPIRETIME late", "4000000000789"),
        ]);
        node.shut_down();
    }
}

/// More than the log's buffer is to hold, while its writer is busy with the writes of others.
#[test]
fn large_values_do_not_hold_the_log_up() {
    let node = Node::start("always");
    let ended = AtomicBool::new(false);
    let large = "x".repeat(70 * 1024 * 1024);
    std::thread::scope(|scope| {
        let mut busy = node.client();
        let ended = &ended;
        scope.spawn(move || {
            while !ended.load(Ordering::Relaxed) {
                assert!(!busy.ask(&["INCR", "counter"]).starts_with('-'));
            }
        });
        let mut client = node.client();
        let replies = [(); 3].map(|()| client.ask(&["SET", "large", &large]));
        ended.store(true, Ordering::Relaxed);
        assert_eq!(replies, ["OK"; 3]);
    });
}

#[test]
fn a_cancelled_save_loses_nothing_and_is_no_failure() {
    let mut node = Node::start("always");
    node.client().check(&[
        ("BGSAVE CANCEL", "-ERR Background saving is currently not in progress or scheduled"),
        // At this rate the save would take half a minute.
        ("CONFIG SET save-bytes-per-second 1mb", "OK"),
        ("SETRANGE large 30000000 x", "30000001"),
        ("BGSAVE", "Background saving started"),
    ]);
    node.wait_for("rdb_bgsave_in_progress", "1");
    node.client().check(&[("BGSAVE CANCEL", "Background saving cancelled")]);
    node.wait_for("rdb_bgsave_in_progress", "0");
    assert_eq!([node.info("rdb_saves"), node.info("rdb_last_bgsave_status")], ["0", "ok"]);
    node.process.kill();
    node.restart();
    node.client().check(&[("STRLEN large", "30000001")]);
}

#[test]
fn acknowledged_writes_survive_a_kill() {
    let mut node = Node::start("always");
    for round in 0..2 {
        let writers: Vec<_> = (0..4)
            .map(|writer| {
                let mut client = node.client();
                std::thread::spawn(move || {
                    let key = format!("writer:{writer}");
                    let acknowledged =
                        (1..).take_while(|_| !client.ask(&["INCR", &key]).starts_with('-')).last();
                    (key, acknowledged.unwrap_or(0))
                })
            })
            .collect();
        node.client().check(&[("BGSAVE", "Background saving started")]);
        std::thread::sleep(Duration::from_millis(200 + 100 * round));
        node.process.kill();
        let (code, said) = check_directory(&node.path(), None);
        assert_eq!(code, Some(0), "{said}");
        node.restart();
        for writer in writers {
            let (key, acknowledged) = writer.join().expect("no panic");
            let found: u64 = node.client().ask(&["GETDEL", &key]).parse().unwrap_or(0);
            // The last one may have been logged without an answer.
            assert!((acknowledged..=acknowledged + 1).contains(&found), "{key}: {found}, not {acknowledged}");
        }
    }
}

#[test]
fn a_shutdown_loses_nothing_under_any_fsync_policy() {
    for appendfsync in ["everysec", "no"] {
        let mut node = Node::start(appendfsync);
        write_everything(&mut node.client());
        node.shut_down();
        node.restart();
        check_everything(&mut node.client());
    }
}

/// Ten keys in one partition, and fifty elsewhere; the offset of the sixth's value in the log.
fn node_with_ten_together() -> (Node, usize) {
    // The end of the process has to leave behind that all of it was durable.
    let mut node = Node::start("everysec");
    let mut client = node.client();
    let partition = |client: &mut Client, key: &str| {
        let slot: u64 = client.ask(&["CLUSTER", "KEYSLOT", key]).parse().expect("a slot");
        slot / 64
    };
    let together = partition(&mut client, TOGETHER);
    for index in 0..10 {
        client.check(&[(&format!("SET {TOGETHER}:{index} together-{index}"), "OK")]);
    }
    let mut apart = 0;
    for index in 0.. {
        let key = format!("apart:{index}");
        if apart < 50 && partition(&mut client, &key) != together {
            client.check(&[(&format!("SET {key} v"), "OK")]);
            apart += 1;
        } else if apart == 50 {
            break;
        }
    }
    drop(client);
    node.shut_down();
    let bytes = std::fs::read(node.last_segment()).expect("readable");
    let at = bytes.windows(10).position(|window| window == b"together-5").expect("it was logged");
    (node, at)
}

fn flip(file: &Path, at: usize) {
    let mut bytes = std::fs::read(file).expect("readable");
    bytes[at] ^= 1;
    std::fs::write(file, bytes).expect("writable");
}

/// The sentence that begins with the name of the damaged file.
fn sentence<'a>(text: &'a str, file: &str, end: &str) -> &'a str {
    let start = text.find(&format!("{file} is damaged at offset ")).unwrap_or_else(|| panic!("{text}"));
    let rest = &text[start..];
    &rest[..rest.find(end).unwrap_or_else(|| panic!("{text}")) + end.len()]
}

#[test]
fn a_damaged_log_is_refused_reported_and_salvaged() {
    let (mut node, at) = node_with_ten_together();
    let sound = check_directory(&node.path(), None);
    assert!(sound.0 == Some(0) && sound.1.contains("partitions that can be recovered: 256, whole: 256\n"));
    flip(&node.last_segment(), at);

    let refusal = node.refusal();
    let log_path = node.log_path().display().to_string();
    assert!(refusal.contains(&format!("`hypercache check {log_path} --extract FILE`")), "{refusal}");
    let (code, said) = check_directory(Path::new(&log_path), None);
    assert_eq!(code, Some(1), "{said}");
    assert_eq!(sentence(&said, SEGMENT, ")"), sentence(&refusal, SEGMENT, ")"), "the same place and reason");
    assert!(
        said.contains("partitions that cannot be recovered: 1 (") && said.ends_with("\ndamaged\n"),
        "{said}"
    );

    let file = node.path().join("rescued.resp");
    let (code, said) = check_directory(&node.path(), Some(&file));
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("55 keys are in "), "{said}");
    assert!(said.contains("5 keys as before the damage, 5 records from there on are missing"), "{said}");
    let (code, again) = check_directory(&node.path(), Some(&file));
    assert!(code == Some(2) && again.contains("nothing is extracted"), "what is there stays: {again}");

    let fresh = Node::start("no");
    let mut client = fresh.client();
    load(&mut client, &std::fs::read(file).expect("it was written"));
    client.check(&[("DBSIZE", "55")]);
    for index in 0..10 {
        let expected = if index < 5 { format!("together-{index}") } else { "(nil)".to_owned() };
        assert_eq!(client.ask(&["GET", &format!("{TOGETHER}:{index}")]), expected);
    }
}

#[test]
fn the_last_node_of_a_cluster_refuses_a_damaged_log() {
    let (mut node, _) = node_with_ten_together();
    node.restart();
    let other = Node::join(&node);
    let wait = Wait::begin();
    let mut client = node.client();
    while client.ask(&["SET", TOGETHER, "v"]) != "OK" || client.ask(&["WAIT", "1", "100"]) != "1" {
        assert!(wait.has_time_left(), "{}", node.process.log());
    }
    other.leave();
    client.check(&[(&format!("SET {TOGETHER}:last 0123456789"), "OK")]);
    // Its end leaves behind that this was durable.
    node.shut_down();
    let segment = node.last_segment();
    let bytes = std::fs::read(&segment).expect("readable");
    let at = bytes.windows(10).rposition(|found| found == b"0123456789").expect("it was logged");
    flip(&segment, at);
    let refusal = node.refusal();
    assert!(refusal.contains("No other node has the partition"), "{refusal}");
    flip(&segment, at);
    node.restart();
    node.client().check(&[(&format!("GET {TOGETHER}:last"), "0123456789")]);
}

#[test]
fn extracted_commands_recreate_all_data() {
    let mut node = Node::start("always");
    write_everything(&mut node.client());
    node.client().check(&[("BGSAVE", "Background saving started")]);
    node.wait_for("aof_rewrites", "1");
    node.process.kill();
    let file = node.path().join("all.resp");
    let (code, said) = check_directory(&node.path(), Some(&file));
    assert!(code == Some(0) && said.contains(&format!("{KEYS} keys are in ")), "{code:?} {said}");
    let fresh = Node::start("no");
    let mut client = fresh.client();
    load(&mut client, &std::fs::read(file).expect("it was written"));
    check_everything(&mut client);
}

#[test]
fn damage_to_an_unknown_partition_is_reported_once() {
    let (mut node, at) = node_with_ten_together();
    // Its header is before the database, the key and the lengths.
    flip(&node.last_segment(), at - TOGETHER.len() - 6 - 10);
    let refusal = node.refusal();
    let (code, said) = check_directory(&node.path(), None);
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("partitions that cannot be recovered: 256 (0-255)\n"), "{said}");
    let end = "(any partition)";
    assert_eq!(sentence(&said, SEGMENT, end), sentence(&refusal, SEGMENT, end));
    assert_eq!(said.matches(" is damaged at offset ").count(), 1, "{said}");
    let (_, said) = check_directory(&node.path(), Some(&node.path().join("rescued.resp")));
    assert!(said.contains("\n5 keys are in "), "nothing else stands before the damage: {said}");
}

#[test]
fn a_damaged_snapshot_is_refused_reported_and_salvaged() {
    let (mut node, _) = node_with_ten_together();
    node.restart();
    node.client().check(&[("BGSAVE", "Background saving started")]);
    node.wait_for("aof_rewrites", "1");
    node.shut_down();
    let snapshot = node.log_path().join(SNAPSHOT);
    let bytes = std::fs::read(&snapshot).expect("readable");
    flip(&snapshot, bytes.windows(8).position(|window| window == b"together").expect("it was saved"));
    let refusal = node.refusal();
    let file = node.path().join("rescued.resp");
    let (code, said) = check_directory(&node.path(), Some(&file));
    assert_eq!(code, Some(1), "{said}");
    assert_eq!(
        sentence(&said, SNAPSHOT, ")"),
        sentence(&refusal, SNAPSHOT, ")"),
        "the same place and reason"
    );
    assert!(said.contains("\nbut damaged in a snapshot: ") && said.contains("\n50 keys are in "), "{said}");
    // Without its last frame the snapshot has no table; what it holds is still found.
    std::fs::write(&snapshot, &bytes[..bytes.len() - 10]).expect("writable");
    std::fs::remove_file(&file).expect("it was written");
    let (code, said) = check_directory(&node.path(), Some(&file));
    assert!(code == Some(1) && said.contains("\n60 keys are in "), "{code:?} {said}");
}

#[test]
fn a_torn_tail_is_truncated_with_a_warning() {
    let mut node = Node::start("always");
    let cut: fn(&mut Vec<u8>) = |bytes| {
        // Behind the frames there are zeros, which may be missing.
        let end = bytes.iter().rposition(|byte| *byte != 0).expect("there are frames");
        bytes.truncate(end - 5);
    };
    let tear: [fn(&mut Vec<u8>); 2] = [|bytes| bytes.extend(b"rubbish"), cut];
    for (round, tear) in tear.into_iter().enumerate() {
        node.client().check(&[(&format!("SET round:{round} v"), "OK")]);
        node.process.kill();
        let segment = node.last_segment();
        let mut bytes = std::fs::read(&segment).expect("readable");
        tear(&mut bytes);
        std::fs::write(&segment, bytes).expect("writable");
        let (code, said) = check_directory(&node.path(), None);
        assert!(code == Some(0) && said.contains("torn log tail will be truncated"), "{code:?} {said}");
        node.restart();
        assert!(node.process.log().contains("truncated a torn log tail"), "{}", node.process.log());
        assert_eq!(node.client().ask(&["GET", "round:0"]), "v");
    }
}

#[test]
fn a_log_is_not_forgotten_by_a_start_without_one() {
    let mut node = Node::start("always");
    node.client().check(&[("SET k v", "OK")]);
    node.shut_down();
    node.process.set_flag("--appendonly", "no");
    let refusal = node.refusal();
    node.process.set_flag("--appendonly", "yes");
    assert!(refusal.contains("start with appendonly yes, or move that directory away"), "{refusal}");
    node.restart();
    node.client().check(&[("GET k", "v")]);
}

#[test]
fn a_log_is_not_forgotten_by_a_start_with_another_directory() {
    let mut node = Node::start("always");
    node.client().check(&[("SET k v", "OK")]);
    node.shut_down();
    node.process.set_flag("--appenddirname", "other");
    let refusal = node.refusal();
    assert!(refusal.contains("restore it, or point appenddirname at it"), "{refusal}");
    node.process.set_flag("--appenddirname", "appendonlydir");
    let log = node.log_path();
    let aside = node.path().join("aside");
    std::fs::rename(&log, &aside).expect("its own directory");
    assert!(node.refusal().contains("restore it"), "{}", node.process.log());
    drop(std::fs::remove_dir_all(&log));
    std::fs::rename(&aside, &log).expect("its own directory");
    node.restart();
    node.client().check(&[("GET k", "v")]);
}

#[test]
fn a_copy_of_a_running_node_does_not_take_its_place() {
    let node = Node::start("always");
    node.client().check(&[("SET k v", "OK")]);
    let refusal = Node::from_copy(node.process.dir.path(), "data", support::free_ports(), None).refusal();
    assert!(refusal.contains("this directory was copied from"), "{refusal}");
    node.client().check(&[("SET k w", "OK"), ("GET k", "w")]);
}

#[test]
fn a_log_is_not_voided_by_a_node_that_does_not_know_its_cluster() {
    let mut node = Node::start("always");
    node.client().check(&[("SET k v", "OK")]);
    node.shut_down();
    // As after only the log's directory was copied.
    let raft_log = node.path().join("raft.log");
    let aside = node.path().join("aside");
    std::fs::rename(&raft_log, &aside).expect("it is there");
    let refusal = node.refusal();
    assert!(refusal.contains("holds 1 keys of a cluster that this node does not know"), "{refusal}");
    std::fs::rename(&aside, &raft_log).expect("it is there");
    node.restart();
    node.client().check(&[("GET k", "v")]);
}

#[test]
fn a_directory_has_one_process_and_needs_a_log() {
    let node = Node::start("always");
    let refusal = node.refusal_of_another();
    assert!(refusal.contains("is in use by process "), "{refusal}");
    assert_eq!(node.client().ask(&["PING"]), "PONG", "the first one goes on");
    let (code, said) = check_directory(&node.path().join("nowhere"), None);
    assert!(code == Some(2) && said.contains("nowhere: "), "{code:?} {said}");
    let empty = tempfile::tempdir().expect("a temporary directory");
    let (code, said) = check_directory(empty.path(), None);
    assert!(code == Some(2) && said.ends_with("there is no log here\n"), "{code:?} {said}");
}

#[test]
fn function_libraries_are_restored_from_the_raft_log() {
    let mut node = Node::start("no");
    let code = "#!lua name=l\nredis.register_function('double', function(k, v) return v[1] * 2 end)";
    assert_eq!(node.client().ask(&["FUNCTION", "LOAD", code]), "l");
    node.process.kill();
    node.restart();
    node.client().check(&[("FCALL double 0 21", "42"), ("FUNCTION DELETE l", "OK")]);
    node.shut_down();
    node.restart();
    assert!(node.client().ask(&["FCALL", "double", "0", "21"]).contains("Function not found"));
}

#[test]
fn save_blocks_only_its_caller() {
    let node = Node::start("everysec");
    let mut client = node.client();
    client.check(&[("CONFIG SET save-bytes-per-second 1mb", "OK")]);
    let value = "v".repeat(1_000_000);
    for index in 0..3 {
        assert_eq!(client.ask(&["SET", &format!("large:{index}"), &value]), "OK");
    }
    let mut asker = node.client();
    asker.send(b"SAVE\r\nSET after save\r\n").expect("sent");
    // The node has one thread for clients.
    node.wait_for("rdb_bgsave_in_progress", "1");
    client.check(&[("GET after", "(nil)"), ("SAVE", "-ERR Background save already in progress")]);
    assert_eq!((asker.reply(), asker.reply()), ("OK".to_owned(), "OK".to_owned()));
    client.check(&[("GET after", "save")]);
}

#[test]
fn reset_users_ends_a_lockout() {
    let mut node = Node::start("no");
    node.client().check(&[("ACL SETUSER default off", "OK")]);
    assert!(node.client().ask(&["GET", "k"]).starts_with("-NOAUTH"));
    node.process.kill();
    node.process.set_flag("--reset-users", "yes");
    node.restart();
    node.client().check(&[("CONFIG SET requirepass x", "OK")]);
    assert!(node.client().ask(&["GET", "k"]).starts_with("-NOAUTH"));
    node.client().check(&[("AUTH x", "OK"), ("DBSIZE", "0")]);
}
