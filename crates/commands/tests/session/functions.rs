//! FUNCTION: what its subcommands take and answer. Expected bytes are those of redis-server 7.0.15.

use crate::double::Client;
use commands::host::RunningScript;
use std::time::Duration;

fn loaded() -> Client {
    let mut client = Client::resp3();
    client.check("FUNCTION LOAD a:f", "$1\r\na\r\n");
    client.check("FUNCTION LOAD b:g/flag", "$1\r\nb\r\n");
    client
}

#[test]
fn libraries_are_listed() {
    let mut client = loaded();
    let a = "%3\r\n$12\r\nlibrary_name\r\n$1\r\na\r\n$6\r\nengine\r\n$3\r\nLUA\r\n$9\r\nfunctions\r\n*1\r\n%3\r\n$4\r\nname\r\n$1\r\nf\r\n\
        $11\r\ndescription\r\n_\r\n$5\r\nflags\r\n~0\r\n";
    let b = "%4\r\n$12\r\nlibrary_name\r\n$1\r\nb\r\n$6\r\nengine\r\n$3\r\nLUA\r\n$9\r\nfunctions\r\n*1\r\n%3\r\n$4\r\nname\r\n$1\r\ng\r\n\
        $11\r\ndescription\r\n$5\r\nreads\r\n$5\r\nflags\r\n~2\r\n+no-writes\r\n+allow-oom\r\n$12\r\nlibrary_code\r\n$8\r\nb:g/flag\r\n";
    client.check("FUNCTION LIST LIBRARYNAME A", &format!("*1\r\n{a}"));
    client.check("FUNCTION LIST withcode libraryname [b-c]", &format!("*1\r\n{b}"));
    client.check("FUNCTION LIST LIBRARYNAME x*", "*0\r\n");
    for (line, error) in [
        ("FUNCTION LIST LIBRARYNAME", "library name argument was not given"),
        ("FUNCTION LIST WITHCODE WITHCODE", "Unknown argument WITHCODE"),
        ("FUNCTION LIST LIBRARYNAME a LIBRARYNAME b", "Unknown argument LIBRARYNAME"),
    ] {
        client.check(line, &format!("-ERR {error}\r\n"));
    }
}

#[test]
fn libraries_come_and_go() {
    let mut client = loaded();
    let count = |client: &Client| client.host.libraries.len();
    client.check("FUNCTION LOAD x y a:f", "-ERR Unknown option given: x\r\n");
    client.check("FUNCTION LOAD a:f", "-ERR exists\r\n");
    client.check("FUNCTION LOAD replace REPLACE a:h", "$1\r\na\r\n");
    client.check("FUNCTION DELETE x", "-ERR Library not found\r\n");
    client.check("FUNCTION DELETE a", "+OK\r\n");
    assert_eq!(count(&client), 1);
    client.check("FUNCTION FLUSH x", "-ERR FUNCTION FLUSH only supports SYNC|ASYNC option\r\n");
    let syntax = |word| {
        format!("-ERR unknown subcommand or wrong number of arguments for '{word}'. Try FUNCTION HELP.\r\n")
    };
    client.check("FUNCTION FLUSH sync async", &syntax("FLUSH"));
    assert_eq!(count(&client), 1);
    client.check("FUNCTION FLUSH async", "+OK\r\n");
    assert_eq!(count(&client), 0);
    client.check("FUNCTION RESTORE x", "-ERR DUMP payload version or checksum are wrong\r\n");
    client.check(
        "FUNCTION RESTORE x y",
        "-ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.\r\n",
    );
    client.check("FUNCTION RESTORE x y z", &syntax("RESTORE"));
}

#[test]
fn payloads_are_those_of_redis() {
    let mut client = Client::new();
    // redis-server 7.0.15 without libraries.
    let empty = b"\n\x00]\x9b\\@\x0f\x7f\xa2\xda";
    assert_eq!(client.run(&[b"FUNCTION", b"RESTORE", empty]), "+OK\r\n");
    let payload = rdb::dump_libraries([&b"a:f"[..], b"b:g"].into_iter());
    for (policy, expected, names) in [
        (&b"append"[..], "+OK\r\n", "ab"),
        (b"append", "-ERR exists\r\n", "ab"),
        (b"replace", "+OK\r\n", "ab"),
    ] {
        assert_eq!(client.run(&[b"FUNCTION", b"RESTORE", &payload, policy]), expected);
        assert_eq!(client.host.libraries.keys().flatten().copied().collect::<Vec<u8>>(), names.as_bytes());
    }
    client.check("FUNCTION LOAD c:h", "$1\r\nc\r\n");
    assert_eq!(client.run(&[b"FUNCTION", b"RESTORE", &payload, b"FLUSH"]), "+OK\r\n");
    assert_eq!(client.host.libraries.len(), 2);
}

#[test]
fn what_runs_is_told() {
    let mut client = loaded();
    let engines = "$7\r\nengines\r\n%1\r\n$3\r\nLUA\r\n%2\r\n$15\r\nlibraries_count\r\n:2\r\n$15\r\nfunctions_count\r\n:2\r\n";
    client.check("FUNCTION STATS", &format!("%2\r\n$14\r\nrunning_script\r\n_\r\n{engines}"));
    client.host.running = Some(RunningScript {
        name: b"f".to_vec(),
        words: vec![b"FCALL".to_vec(), b"F".to_vec(), b"0".to_vec()],
        duration: Duration::from_millis(17),
    });
    let running = "%3\r\n$4\r\nname\r\n$1\r\nf\r\n$7\r\ncommand\r\n*3\r\n$5\r\nFCALL\r\n$1\r\nF\r\n$1\r\n0\r\n$11\r\nduration_ms\r\n:17\r\n";
    client.check("FUNCTION STATS", &format!("%2\r\n$14\r\nrunning_script\r\n{running}{engines}"));
    client.check("FUNCTION KILL", "-NOTBUSY No scripts in execution right now.\r\n");
}
