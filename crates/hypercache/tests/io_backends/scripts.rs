//! Long-running scripts, and how other clients are served meanwhile.

use super::server::bulk;
use super::{on_each, still_serves};
use node::Limits;
use std::time::Duration;
use stdx::Clock;

/// An endless script whose message never leaves.
const ENDLESS: [&[u8]; 3] = [b"EVAL", b"redis.call('PUBLISH', 'c', 'm') while true do end", b"0"];

#[test]
fn a_client_that_connects_during_a_long_script_is_served() {
    on_each(2, Limits::default(), |server| {
        let clock = Clock::system();
        for _ in 0..2 {
            // Each time another thread has it.
            let mut busy = server.client();
            busy.check(&[b"PING"], b"+PONG\r\n");
            busy.send(&ENDLESS);
            std::thread::sleep(Duration::from_millis(400));
            let began = clock.mono();
            for _ in 0..4 {
                still_serves(server);
            }
            server.client().check(&[b"SCRIPT", b"KILL"], b"+OK\r\n");
            let took = clock.mono().since(began);
            assert!(took < Duration::from_secs(3), "{took:?}: they waited for its end");
            let reply = busy.line();
            assert!(reply.starts_with("-ERR Script killed by user with SCRIPT KILL"), "{reply}");
        }
    });
}

#[test]
fn a_long_script_blocks_no_other_client() {
    on_each(1, Limits::default(), |server| {
        let (mut busy, mut other) = (server.client(), server.client());
        other.check(&[b"SET", b"n", b"1"], b"+OK\r\n");
        busy.send(&[b"EVAL", b"redis.call('GET', KEYS[1]) while true do end", b"1", b"n"]);
        busy.send(&[b"PING"]);
        std::thread::sleep(Duration::from_millis(100));
        let clock = Clock::system();
        let began = clock.mono();
        for _ in 0..100 {
            other.check(&[b"GET", b"n"], &bulk(b"1"));
        }
        let took = clock.mono().since(began);
        assert!(took < Duration::from_secs(2), "{took:?}: they waited for the script");
        other.check(&[b"SCRIPT", b"KILL"], b"+OK\r\n");
        let reply = busy.line();
        assert!(reply.starts_with("-ERR Script killed by user with SCRIPT KILL"), "{reply}");
        busy.expect(b"+PONG\r\n");
        other.check(&[b"SCRIPT", b"KILL"], b"-NOTBUSY No scripts in execution right now.\r\n");
        // Its client is killed, and it ends.
        busy.send(&[b"CLIENT", b"ID"]);
        let id = busy.line().trim().trim_start_matches(':').to_owned();
        busy.send(&[b"EVAL", b"while true do end", b"0"]);
        std::thread::sleep(Duration::from_millis(100));
        other.check(&[b"CLIENT", b"KILL", b"ID", id.as_bytes()], b":1\r\n");
        std::thread::sleep(Duration::from_millis(100));
        other.check(&[b"SCRIPT", b"KILL"], b"-NOTBUSY No scripts in execution right now.\r\n");
    });
}

#[test]
fn an_endless_script_that_writes_holds_up_only_its_keys_and_leaves_no_trace() {
    let scripts: [&[u8]; 3] = [
        b"redis.call('DEL', KEYS[1]) redis.call('SET', 'new', 'x') while true do end",
        b"while true do redis.call('INCR', KEYS[1]) end",
        b"while redis.call('RPOPLPUSH', 'list', 'list') do redis.call('PERSIST', 'n') end",
    ];
    on_each(1, Limits::default(), |server| {
        let (mut busy, mut other, mut waiting) = (server.client(), server.client(), server.client());
        other.check(&[b"SET", b"n", b"1", b"EXAT", b"9999999999"], b"+OK\r\n");
        other.check(&[b"RPUSH", b"list", b"a", b"b", b"c"], b":3\r\n");
        for script in scripts {
            busy.send(&[b"EVAL", script, b"1", b"n"]);
            std::thread::sleep(Duration::from_millis(100));
            waiting.send(&[b"GET", b"n"]);
            other.check(&[b"GET", b"free"], b"$-1\r\n");
            other.check(&[b"SCRIPT", b"KILL"], b"+OK\r\n");
            let reply = busy.line();
            assert!(reply.starts_with("-ERR Script killed by user with SCRIPT KILL"), "{reply}");
            waiting.expect(&bulk(b"1"));
            other.check(&[b"EXPIRETIME", b"n"], b":9999999999\r\n");
            other.check(&[b"LINDEX", b"list", b"0"], &bulk(b"a"));
            other.check(&[b"DBSIZE"], b":2\r\n");
        }
    });
}

#[test]
fn a_long_script_that_ends_has_written_once() {
    // The first ends only if it reads what it has written; the second locks many keys.
    const COUNT: &[u8] = b"local n = 1 while redis.call('INCR', KEYS[1]) < 30000 do n = n + 1 end return n";
    const FILL: &[u8] = b"local n = 0 repeat n = n + redis.call('INCR', 'k' .. n) until n >= 30000 return n";
    on_each(1, Limits::default(), |server| {
        let mut client = server.client();
        for script in [COUNT, FILL] {
            client.check(&[b"EVAL", script, b"1", b"n"], b":30000\r\n");
        }
        client.check(&[b"GET", b"n"], &bulk(b"30000"));
        client.check(&[b"DBSIZE"], b":30001\r\n");
    });
}

#[test]
fn a_long_script_sees_a_consistent_state() {
    const SUM: &[u8] =
        b"local sum = 0 for i = 1, 10000 do sum = sum + redis.call('GET', KEYS[1]) end return sum";
    const LATE: &[u8] = b"for i = 1, 20000000 do end return redis.call('INCR', KEYS[1])";
    on_each(1, Limits::default(), |server| {
        let (mut busy, mut other) = (server.client(), server.client());
        other.check(&[b"SET", b"n", b"1"], b"+OK\r\n");
        busy.check(&[b"EVAL", SUM, b"1", b"n"], b":10000\r\n");
        for round in 1..20 {
            let text = (round % 5 + 1).to_string();
            busy.send(&[b"EVAL", SUM, b"1", b"n"]);
            std::thread::sleep(Duration::from_millis(round));
            other.check(&[b"SET", b"n", text.as_bytes()], b"+OK\r\n");
            let reply = busy.line();
            let sum: u32 = reply.trim().trim_start_matches(':').parse().expect(&reply);
            assert_eq!(sum % 10_000, 0, "it has seen two values");
        }
        // Its writes apply once, however often it restarts.
        other.check(&[b"SET", b"n", b"0"], b"+OK\r\n");
        for count in [&b":1\r\n"[..], b":2\r\n", b":3\r\n"] {
            busy.check(&[b"EVAL", LATE, b"1", b"n"], count);
        }
        busy.check(&[b"EVAL", b"for i = 1, 20000000 do end return ARGV[1]", b"0", b"end"], &bulk(b"end"));
        busy.check(
            &[b"EVAL", b"for i = 1, 20000000 do end error('x')", b"0"],
            b"-ERR user_script:1: x script: ",
        );
        busy.line();
    });
}

#[test]
fn a_script_is_killed_through_any_thread() {
    for threads in [1, 2] {
        on_each(threads, Limits::default(), |server| {
            let clock = Clock::system();
            let mut busy = server.client();
            let mut others: Vec<_> = (0..2 * threads).map(|_| server.client()).collect();
            // None of them is still on its way in.
            others.iter_mut().for_each(|client| client.check(&[b"PING"], b"+PONG\r\n"));
            for other in &mut others {
                let began = clock.mono();
                busy.send(&ENDLESS);
                std::thread::sleep(Duration::from_millis(50));
                other.check(&[b"SCRIPT", b"KILL"], b"+OK\r\n");
                let reply = busy.line();
                assert!(reply.starts_with("-ERR Script killed by user with SCRIPT KILL"), "{reply}");
                let took = clock.mono().since(began);
                assert!(took < Duration::from_secs(3), "{took:?}: it has ended by itself");
            }
            busy.check(&[b"SCRIPT", b"KILL"], b"-NOTBUSY No scripts in execution right now.\r\n");
        });
    }
}
