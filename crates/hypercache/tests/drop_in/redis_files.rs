//! Nodes that start in a directory with Redis's data.

use crate::process::Process;
use crate::{again, has, path, ready, start, tool};
use std::fs;

/// Holds `a` = 1.
const RDB: &[u8] = b"REDIS0004\0\x01a\x011\xff";
const MANIFEST: &str = "appendonlydir/appendonly.aof.manifest";

/// Commands separated by `;`, as in an append-only file.
fn aof(commands: &str) -> Vec<u8> {
    let mut bytes = b"#TS:1700000000\r\n".to_vec();
    commands.split(';').for_each(|it| protocol::encode_command(&mut bytes, &Vec::from_iter(it.split(' '))));
    bytes
}

/// A node that has started in a directory with only these files.
fn start_with(files: &[(&str, &[u8])], flags: &[&str]) -> Process {
    let mut node = start(flags);
    node.kill();
    if path(&node, "").exists() {
        fs::remove_dir_all(path(&node, "")).expect("removed");
    }
    fs::create_dir_all(path(&node, "appendonlydir")).expect("created");
    files.iter().for_each(|(name, bytes)| fs::write(path(&node, name), bytes).expect("written"));
    node.restart();
    node
}

#[test]
fn a_dump_is_loaded_until_the_node_has_data_of_its_own() {
    let mut node = start_with(&[("my.rdb", RDB)], &["--dbfilename", "my.rdb", "--save", ""]);
    ready(&node).check(&[("INCR a", "2")]);
    node.terminate();
    node.set_flag("--save", "3600 1");
    again(&mut node).check(&[("INCR a", "2")]);
    node.kill();
    again(&mut node).check(&[("GET a", "1"), ("DEL a", "1")]);
    node.terminate();
    again(&mut node).check(&[("DBSIZE", "0")]);
    has(&node.log(), "my.rdb is not loaded, because this node has state of its own");
    assert_eq!(fs::read(path(&node, "my.rdb")).expect("there"), RDB);
}

#[test]
fn the_load_needs_no_permission_and_leaves_none() {
    let flags = ["--requirepass", "pw", "--rename-command", "RESTORE", "", "--maxclients", "1"];
    let node = start_with(&[("dump.rdb", RDB)], &flags);
    crate::process::wait_until(&node, |node| node.log().contains("listens"));
    crate::process::wait_until(&node, |node| {
        let mut client = node.client();
        client.ask(&["GET", "a"]).starts_with("-NOAUTH")
            && client.ask(&["AUTH", "pw"]) == "OK"
            && client.ask(&["GET", "a"]) == "1"
    });
}

#[test]
fn append_only_files_are_replayed_in_order_with_exact_ttls() {
    let manifest = b"file gone seq 1 type h\nfile \"the base\" seq 2 type b\nfile 1.aof seq 1 type i\n\
                     file 2.aof seq 2 type i startoffset 7\n";
    let first = aof("SET renewed 1 PXAT 5;SET expired 1 PXAT 5;INCR expired;SELECT 20;SET far 1");
    let second = aof("MULTI;INCR a;PEXPIREAT renewed 3000000000000;EXEC;MULTI;INCR a");
    let files = [
        (MANIFEST, &manifest[..]),
        ("appendonlydir/the base", RDB),
        ("appendonlydir/1.aof", &first),
        ("appendonlydir/2.aof", &second),
        ("dump.rdb", b"not chosen"),
    ];
    let expected = [
        ("MGET a expired", "2 (nil)"),
        ("PEXPIRETIME renewed", "3000000000000"),
        ("SELECT 20", "OK"),
        ("GET far", "1"),
    ];
    let mut node = start_with(&files, &["--appendonly", "yes", "--databases", "21"]);
    ready(&node).check(&expected);
    has(&node.log(), "2.aof is cut short");
    node.kill();
    again(&mut node).check(&expected);
    let manifest = path(&node, MANIFEST).display().to_string();
    assert_eq!(tool(&["import", &manifest, "--flush", "--to"], &node).0, Some(0));
    node.client().check(&expected);
    files.iter().for_each(|(name, bytes)| assert_eq!(fs::read(path(&node, name)).expect("there"), *bytes));
}

#[test]
fn an_unfinished_load_leaves_no_keys() {
    let sound = [RDB, &aof("INCR n")].concat();
    for is_repaired in [true, false] {
        let mut node = start_with(
            &[("appendonly.aof", &[&sound[..], &aof("NOSUCH k")].concat())],
            &["--appendonly", "yes"],
        );
        node.exits(1);
        node.restart();
        node.exits(1);
        let file = path(&node, "appendonly.aof");
        if is_repaired { fs::write(file, &sound) } else { fs::remove_file(file) }.expect("changed");
        again(&mut node).check(&[("MGET a n", if is_repaired { "1 1" } else { "(nil) (nil)" })]);
    }
}

#[test]
fn an_unloadable_file_fails_startup() {
    for (file, bytes, cause) in [
        ("dump.rdb", &RDB[..12], "cut short"),
        ("dump.rdb", include_bytes!("../import/redis-8.8-lacking-types.rdb"), "ring: it is an array"),
        ("appendonly.aof", &[aof("SELECT 16"), aof("SET a 1")].concat(), "`databases 16`"),
        ("appendonly.aof", b"*1\r\n$2\r\nPING\r\n", "at byte 0 is damaged"),
        ("appendonly.aof", b"*1\r\n$4000000000\r\nPI", "aof-load-truncated is no"),
        ("appendonlydir/appendonly.aof.1.base.rdb", RDB, "manifest: No such file"),
        (MANIFEST, b"", "names no file"),
        (MANIFEST, b"file lost seq 1 type b", "lost: No such file"),
        (MANIFEST, b"file ../a seq 1 type b", "not a path"),
        (MANIFEST, b"file a seq 2 type i\nfile b seq 1 type i", "line 2: `seq` does not increase"),
    ] {
        let mut node = start_with(&[(file, bytes)], &["--aof-load-truncated", "no"]);
        node.exits(1);
        has(&node.log(), cause);
    }
}

#[test]
fn only_a_new_single_node_loads() {
    let mut seed = start(&[]);
    ready(&seed);
    seed.terminate();
    fs::write(path(&seed, "dump.rdb"), RDB).expect("written");
    again(&mut seed).check(&[("DBSIZE", "0")]);
    has(&seed.log(), "dump.rdb is not loaded");

    let mut node = start_with(&[("dump.rdb", RDB)], &["--join", &format!("127.0.0.1:{}", seed.ports[2])]);
    node.exits(1);
    node.restart();
    node.exits(1);
    has(&node.log(), "`hypercache import");
}

#[test]
fn unsupported_keys_are_skipped_on_request() {
    // `seen` has the module type MBbloom--.
    let rdb = &b"REDIS0004\x07\x04seen\x81\x30\x16\xe5\xa2\x89\xbe\xf8\x04\x02\x05\0\0\x01a\x011\xff"[..];
    let mut node = start_with(&[("dump.rdb", rdb)], &["--skip-unsupported-keys", "no"]);
    node.exits(1);
    has(&node.log(), "`--skip-unsupported-keys yes`");
    node.set_flag("--skip-unsupported-keys", "yes");
    again(&mut node).check(&[("GET a", "1"), ("DBSIZE", "1")]);
    has(&node.log(), "skipped the key seen: it is a value of the module type MBbloom--");

    let commands = "BF.ADD seen x;BF.ADD seen y;SET named seen;COPY seen copy DB 1;RENAME seen a;BF.ADD a z;\
        BF.ADD seen anew;VADD points VALUES 1 1 p;SET points text XX;TS.CREATE series;PEXPIREAT series 9000000000000;\
        ARSET gone 0 v;DEL gone;RPUSH gone v;BF.LOADCHUNK chunks 1 bytes;BF.ADD chunks x;SELECT 1;SET series 1";
    let changed: Vec<u8> = rdb.iter().copied().chain(commands.split(';').flat_map(aof)).collect();
    let mut node = start_with(&[("appendonly.aof", &changed)], &["--skip-unsupported-keys", "no"]);
    node.exits(1);
    node.set_flag("--skip-unsupported-keys", "yes");
    again(&mut node).check(&[
        ("EXISTS a series chunks", "0"),
        ("MGET named points", "seen text"),
        ("BF.MEXISTS seen anew x", "1 0"),
        ("LRANGE gone 0 -1", "v"),
        ("TAG.LIST points", ""),
        ("DBSIZE", "4"),
        ("SELECT 1", "OK"),
        ("KEYS *", "series"),
    ]);
    for skipped in ["BF.ADD seen", "BF.ADD a", "VADD points", "TS.CREATE series", "BF.LOADCHUNK chunks"] {
        assert_eq!(node.log().matches(&format!("skipped every {skipped}: ")).count(), 1, "{}", node.log());
    }

    let expiring = [&rdb[..9], b"\xfc", &3_000_000_000_000_u64.to_le_bytes(), &rdb[9..]].concat();
    let replaced = [expiring, aof("SET seen text KEEPTTL")].concat();
    let node = start_with(&[("appendonly.aof", &replaced)], &["--skip-unsupported-keys", "yes"]);
    ready(&node).check(&[("GET seen", "text"), ("PEXPIRETIME seen", "3000000000000"), ("TAG.LIST seen", "")]);

    // The value of `seen`, with a version and a checksum.
    let payload = [b"\x07", &rdb[15..27], b"\x09\0\xee\xae\x06\xb8\x17\xb0\x23\x5b"].concat();
    let mut restored = Vec::new();
    for (key, at) in [("expiring", "3000000000000"), ("lasting", "0")] {
        protocol::encode_command(
            &mut restored,
            &[b"RESTORE", key.as_bytes(), at.as_bytes(), &payload, b"ABSTTL"],
        );
        restored.extend(aof(&format!("SET {key} text KEEPTTL")));
    }
    let node = start_with(&[("appendonly.aof", &restored)], &["--skip-unsupported-keys", "yes"]);
    ready(&node).check(&[("PEXPIRETIME expiring", "3000000000000"), ("PEXPIRETIME lasting", "-1")]);

    let unknown = [rdb, &aof("NEWCOMMAND a")].concat();
    let mut node = start_with(&[("appendonly.aof", &unknown)], &["--skip-unsupported-keys", "yes"]);
    node.exits(1);
    has(&node.log(), "NEWCOMMAND a: ERR unknown command");
}
