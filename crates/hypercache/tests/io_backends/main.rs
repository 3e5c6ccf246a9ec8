//! The event loops: whatever clients do, all behave the same and none drops data or stops serving.

#[cfg(target_os = "linux")]
mod forbidden;
mod scripts;
mod server;
mod together;

use commands::events::Events;
use hypercache::config::IoBackend;
use hypercache::io::Backend;
use node::{Limits, SoftLimit};
use server::{Client, Server, bulk, encode};
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;
use store::eviction::Policy;

const WITHOUT_URING: Backend = if cfg!(target_os = "linux") { Backend::Epoll } else { Backend::Mio };

/// Runs a scenario on every backend that this kernel has.
fn on_each(threads: usize, limits: Limits, scenario: impl Fn(&mut Server)) {
    for (asked, expected) in [
        (IoBackend::Mio, Backend::Mio),
        (IoBackend::Epoll, WITHOUT_URING),
        (IoBackend::Uring, Backend::Uring),
    ] {
        match Server::start(asked, threads, limits) {
            Ok(mut server) => {
                assert_eq!(server.backend(), expected);
                eprintln!("on {}", server.backend());
                scenario(&mut server);
            }
            Err(error) if asked == IoBackend::Uring => eprintln!("skipped on io_uring: {error}"),
            Err(error) => panic!("{asked:?}: {error}"),
        }
    }
}

/// What every scenario ends with: the server serves a new client.
fn still_serves(server: &Server) {
    server.client().check(&[b"PING"], b"+PONG\r\n");
}

fn key(index: usize) -> Vec<u8> {
    format!("key:{index}").into_bytes()
}

#[test]
fn auto_picks_an_available_backend() {
    let uring = Server::start(IoBackend::Uring, 1, Limits::default());
    let auto = Server::start(IoBackend::Auto, 1, Limits::default()).expect("epoll is always there");
    match uring {
        Ok(_) => assert_eq!(auto.backend(), Backend::Uring),
        Err(error) => {
            assert_eq!(auto.backend(), WITHOUT_URING);
            assert!(error.to_string().starts_with("io-backend uring: "), "{error}");
        }
    }
    still_serves(&auto);
}

#[test]
fn pipelines_are_answered_in_order() {
    on_each(2, Limits::default(), |server| {
        for _ in 0..3 {
            let mut client = server.client();
            let (mut requests, mut replies) = (Vec::new(), Vec::new());
            for index in 0..20_000 {
                let value = vec![b'a' + (index % 26) as u8; index % 300];
                encode(&mut requests, &[b"SET", &key(index), &value]);
                encode(&mut requests, &[b"GET", &key(index)]);
                replies.extend_from_slice(b"+OK\r\n");
                replies.extend_from_slice(&bulk(&value));
            }
            let mut writing = client.stream.try_clone().expect("a second handle");
            let writer = std::thread::spawn(move || writing.write_all(&requests));
            client.expect(&replies);
            writer.join().expect("no panic").expect("the server reads");
        }
        still_serves(server);
    });
}

#[test]
fn commands_may_arrive_byte_by_byte() {
    on_each(1, Limits::default(), |server| {
        let mut client = server.client();
        for byte in b"*2\r\n$4\r\nECHO\r\n$5\r\nhello\r\n" {
            client.stream.write_all(&[*byte]).expect("the server reads");
        }
        client.expect(&bulk(b"hello"));
    });
}

#[test]
fn large_values_go_in_and_out() {
    on_each(2, Limits::default(), |server| {
        let value: Vec<u8> =
            (0..16 << 20).map(|index: u32| (index.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
        let mut client = server.client();
        client.check(&[b"SET", b"large", &value], b"+OK\r\n");
        for _ in 0..2 {
            client.check(&[b"GET", b"large"], &bulk(&value));
        }
        // Half of a command that never comes whole, and the end.
        client
            .stream
            .write_all(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1000000\r\nbegins")
            .expect("the server reads");
        drop(client);
        still_serves(server);
    });
}

/// A ring receives into small buffers after thousands of short commands.
#[test]
fn long_commands_may_follow_many_short_ones() {
    on_each(1, Limits::default(), |server| {
        let mut client = server.client();
        for len in [1_000, 300_000] {
            (0..5_000).for_each(|index| client.check(&[b"ECHO", &key(index)], &bulk(&key(index))));
            let value: Vec<u8> = (0..len).map(|index: u32| (index % 251) as u8).collect();
            client.check(&[b"ECHO", &value], &bulk(&value));
        }
    });
}

#[test]
fn many_connections_at_once() {
    on_each(2, Limits::default(), |server| {
        let mut clients: Vec<_> = (0..500).map(|_| server.client()).collect();
        for round in 0..3 {
            for (index, client) in clients.iter_mut().enumerate() {
                client.send(&[b"SET", &key(index), format!("{round}").as_bytes()]);
                client.send(&[b"GET", &key(index)]);
            }
            for client in &mut clients {
                client.expect(b"+OK\r\n");
                client.expect(&bulk(format!("{round}").as_bytes()));
            }
        }
        still_serves(server);
    });
}

#[test]
fn clients_over_the_limit_get_an_error() {
    on_each(2, Limits { clients_max: 4, ..Limits::default() }, |server| {
        let mut clients: Vec<_> = (0..4).map(|_| server.client()).collect();
        clients.iter_mut().for_each(|client| client.check(&[b"PING"], b"+PONG\r\n"));
        assert_eq!(server.client().rest(), node::MAX_CLIENTS_REACHED);
        drop(clients);
        let mut tries = 0;
        loop {
            let mut client = server.client();
            client.send(&[b"PING"]);
            let mut reply = [0; 7];
            if client.stream.read_exact(&mut reply).is_ok() && &reply == b"+PONG\r\n" {
                return;
            }
            tries += 1;
            assert!(tries < 200, "closed connections count no more");
            std::thread::sleep(Duration::from_millis(10));
        }
    });
}

#[test]
fn abrupt_disconnects_do_not_affect_other_clients() {
    on_each(2, Limits::default(), |server| {
        let mut steady = server.client();
        steady.check(&[b"SET", b"large", &vec![b'x'; 4 << 20]], b"+OK\r\n");
        for round in 0..100 {
            let mut client = server.client();
            // Unread replies make the kernel send a reset when the socket is closed.
            let reset = socket2::SockRef::from(&client.stream).set_linger(Some(Duration::ZERO));
            reset.expect("a plain socket");
            for _ in 0..round % 5 {
                client.send(&[b"GET", b"large"]);
            }
            if round % 5 > 0 && round % 3 == 0 {
                client.stream.read_exact(&mut [0; 100]).expect("the reply begins");
            }
            drop(client);
            steady.check(&[b"PING"], b"+PONG\r\n");
        }
        still_serves(server);
    });
}

#[test]
fn a_blocked_client_is_forgotten_if_it_has_reset_before_its_input_was_read() {
    on_each(2, Limits::default(), |server| {
        let mut steady = server.client();
        // The pause stops the reading of each client. Whether a reset is missed depends on how much is left then.
        steady.check(&[b"CLIENT", b"PAUSE", b"60000", b"WRITE"], b"+OK\r\n");
        let mut commands = Vec::new();
        (0..100).for_each(|_| encode(&mut commands, &[b"SET", b"k", &[b'v'; 1_000]]));
        for count in 10..40 {
            let mut client = server.client();
            socket2::SockRef::from(&client.stream).set_linger(Some(Duration::ZERO)).expect("a plain socket");
            client.stream.set_write_timeout(Some(Duration::from_millis(50))).expect("a plain socket");
            client.send(&[b"BLPOP", b"list", b"0"]);
            let sent = (0..count).take_while(|_| client.stream.write_all(&commands).is_ok()).count();
            assert!(sent > 0, "the server reads at first");
            std::thread::sleep(Duration::from_millis(20));
        }
        steady.check(&[b"CLIENT", b"UNPAUSE"], b"+OK\r\n");
        wait_until_alone(&mut steady);
        steady.check(&[b"RPUSH", b"list", b"element"], b":1\r\n");
        steady.check(&[b"LLEN", b"list"], b":1\r\n");
    });
}

#[test]
fn a_half_closed_client_gets_every_reply() {
    on_each(2, Limits::default(), |server| {
        let value = vec![b'v'; 3 << 20];
        server.client().check(&[b"SET", b"large", &value], b"+OK\r\n");
        let mut client = server.client();
        client.send(&[b"GET", b"large"]);
        client.send(&[b"GET", b"large"]);
        client.send(&[b"PING"]);
        client.stream.shutdown(Shutdown::Write).expect("a plain socket");
        let expected = [bulk(&value), bulk(&value), b"+PONG\r\n".to_vec()].concat();
        assert!(client.rest() == expected, "all replies, then the end");
        let mut silent = server.client();
        silent.stream.shutdown(Shutdown::Write).expect("a plain socket");
        assert!(silent.rest().is_empty());
    });
}

#[test]
fn draining_clients_get_every_reply() {
    on_each(2, Limits::default(), |server| {
        let value = vec![b'v'; 32 << 20];
        server.client().check(&[b"SET", b"large", &value], b"+OK\r\n");
        let (mut waiting, mut silent, mut client) = (server.client(), server.client(), server.client());
        waiting.send(&[b"BLPOP", b"list", b"0"]);
        client.send(&[b"GET", b"large"]);
        client.expect(b"$33554432\r\n");
        assert!(server.see_off_clients() > 0, "this one has not got everything");
        assert!(silent.rest().is_empty() && waiting.rest().is_empty());
        for piece in value.chunks(1 << 20) {
            // Whether this is still read or not, it must not cost the reply that is on its way.
            client.send(&[b"PING"]);
            client.expect(piece);
        }
        assert!(client.rest().starts_with(b"\r\n"));
        while server.see_off_clients() > 0 {
            std::thread::yield_now();
        }
        // The port may still be open for a moment, but no client is served there.
        while let Ok(mut late) = TcpStream::connect(server.address) {
            assert!(!matches!(late.read(&mut [0]), Ok(1)));
        }
    });
}

#[test]
fn quit_is_answered_and_then_the_connection_ends() {
    on_each(1, Limits::default(), |server| {
        let mut client = server.client();
        client.send(&[b"PING"]);
        client.send(&[b"QUIT"]);
        client.send(&[b"PING"]);
        assert_eq!(client.rest(), b"+PONG\r\n+OK\r\n");
    });
}

#[test]
fn a_slow_reader_blocks_no_other_client() {
    on_each(1, Limits::default(), |server| {
        let value = vec![b's'; 8 << 20];
        let mut quick = server.client();
        quick.check(&[b"SET", b"large", &value], b"+OK\r\n");
        let mut slow = server.client();
        for _ in 0..4 {
            slow.send(&[b"GET", b"large"]);
        }
        for index in 0..1_000 {
            quick.check(&[b"SET", &key(index), b"v"], b"+OK\r\n");
        }
        slow.send(&[b"PING"]);
        for _ in 0..4 {
            slow.expect(&bulk(&value));
        }
        slow.expect(b"+PONG\r\n");
    });
}

#[test]
fn a_reader_beyond_the_limit_is_cut_off() {
    let limits =
        Limits { output_bytes_max_normal: 8 << 20, output_bytes_max_pubsub: 8 << 20, ..Limits::default() };
    on_each(1, limits, |server| {
        let mut quick = server.client();
        quick.check(&[b"SET", b"large", &vec![b's'; 4 << 20]], b"+OK\r\n");
        let mut slow = server.client();
        slow.check(&[b"PING"], b"+PONG\r\n");
        for _ in 0..20 {
            // Fails once the server has had enough.
            let mut request = Vec::new();
            encode(&mut request, &[b"GET", b"large"]);
            if slow.stream.write_all(&request).is_err() {
                break;
            }
        }
        wait_until_alone(&mut quick);
        let mut left = Vec::new();
        match slow.stream.read_to_end(&mut left) {
            Ok(_) => {}
            Err(error) => assert_eq!(error.kind(), ErrorKind::ConnectionReset),
        }
        assert!(left.len() < 20 * (4 << 20));
    });
}

#[test]
fn a_reader_over_the_soft_limit_for_too_long_is_cut_off() {
    let limits = Limits { output_soft_normal: SoftLimit { bytes: 1 << 20, seconds: 1 }, ..Limits::default() };
    on_each(1, limits, |server| {
        let mut quick = server.client();
        quick.check(&[b"SET", b"large", &vec![b's'; 4 << 20]], b"+OK\r\n");
        let mut slow = server.client();
        // All of it leaves the server's own buffer at once.
        (0..10).for_each(|_| slow.send(&[b"GET", b"large"]));
        wait_until_alone(&mut quick);
    });
}

#[test]
fn eviction_reaches_maxmemory_without_further_commands() {
    const LIMIT: u64 = 16 << 20;
    let eviction = Policy::parse("allkeys-lru").expect("a policy");
    let limits = Limits { memory_bytes_max: LIMIT, eviction, ..Limits::default() };
    on_each(1, limits, |server| {
        let mut client = server.client();
        let mut requests = Vec::new();
        (0..150_000).for_each(|index| encode(&mut requests, &[b"SET", &key(index), &[b's'; 64]]));
        client.stream.write_all(&requests).expect("the server reads");
        client.expect(&b"+OK\r\n".repeat(150_000));
        // Each is as large as thousands of the keys evicted for it.
        for index in 0..100 {
            client.check(&[b"SET", &key(index), &vec![b'l'; 1 << 20]], b"+OK\r\n");
        }
        let mut tries = 0;
        while server.shared.data_bytes() > LIMIT {
            tries += 1;
            assert!(tries < 2_000, "{} bytes are left", server.shared.data_bytes());
            std::thread::sleep(Duration::from_millis(10));
        }
    });
}

/// Waits until the server has closed all other clients.
fn wait_until_alone(client: &mut Client) {
    let mut tries = 0;
    loop {
        client.send(&[b"CLIENT", b"LIST"]);
        let mut list = vec![0; 64 * 1024];
        let len = client.stream.read(&mut list).expect("a reply");
        let list = String::from_utf8_lossy(&list[..len]).into_owned();
        if list.matches(" addr=").count() == 1 {
            break;
        }
        tries += 1;
        assert!(tries < 500, "a client is still connected: {list}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn a_stalled_client_is_throttled_and_resumes() {
    on_each(1, Limits::default(), |server| {
        let mut admin = server.client();
        let mut client = server.client();
        client.check(&[b"PING"], b"+PONG\r\n");
        admin.check(&[b"CLIENT", b"PAUSE", b"300", b"ALL"], b"+OK\r\n");
        let value = vec![b'p'; 100_000];
        let (mut requests, mut replies) = (Vec::new(), Vec::new());
        for index in 0..100 {
            encode(&mut requests, &[b"SET", &key(index), &value]);
            replies.extend_from_slice(b"+OK\r\n");
        }
        let mut writing = client.stream.try_clone().expect("a second handle");
        let writer = std::thread::spawn(move || writing.write_all(&requests));
        client.expect(&replies);
        writer.join().expect("no panic").expect("the server reads");
    });
}

#[test]
fn malformed_input_is_refused() {
    on_each(1, Limits::default(), |server| {
        let mut client = server.client();
        client.stream.write_all(b"*1\r\n$4\r\nPING\r\n*1\r\n!oops\r\n").expect("the server reads");
        let rest = String::from_utf8(client.rest()).expect("text");
        assert!(rest.starts_with("+PONG\r\n-ERR Protocol error"), "{rest}");
        still_serves(server);
    });
}

#[test]
fn messages_cross_threads() {
    on_each(2, Limits::default(), |server| {
        let mut subscribers: Vec<_> = (0..4).map(|_| server.client()).collect();
        for client in &mut subscribers {
            client.check(&[b"SUBSCRIBE", b"news"], b"*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n");
        }
        let mut publisher = server.client();
        for _ in 0..200 {
            publisher.check(&[b"PUBLISH", b"news", b"now"], b":4\r\n");
        }
        for client in &mut subscribers {
            client.expect(&b"*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$3\r\nnow\r\n".repeat(200));
        }
    });
}

#[test]
fn events_of_a_key_come_in_the_order_of_its_changes() {
    let limits = Limits { events: Events::parse("EA").expect("letters"), ..Limits::default() };
    on_each(2, limits, |server| {
        let mut subscribers: Vec<_> = (0..2).map(|_| server.client()).collect();
        for subscriber in &mut subscribers {
            subscriber.send(&[b"PSUBSCRIBE", b"__key*"]);
            (0..6).for_each(|_| drop(subscriber.line()));
        }
        let mut writers: Vec<_> = (0..4).map(|_| server.client()).collect();
        std::thread::scope(|scope| {
            for (number, writer) in writers.iter_mut().enumerate() {
                let command: &[&[u8]] =
                    if number % 2 == 0 { &[b"SETNX", b"k", b"v"] } else { &[b"DEL", b"k"] };
                scope.spawn(move || (0..2_000).for_each(|_| _ = (writer.send(command), writer.line())));
            }
        });
        server.client().check(&[b"SADD", b"end", b"v"], b":1\r\n");
        for subscriber in &mut subscribers {
            let mut events: Vec<String> = Vec::new();
            while events.last().is_none_or(|event| !event.ends_with("sadd")) {
                let message: Vec<String> = (0..9).map(|_| subscriber.line()).collect();
                events.push(message[6].trim_end().to_owned());
            }
            let is_twice = |pair: &&[String]| pair[0] == pair[1];
            assert_eq!(events.windows(2).filter(is_twice).count(), 0, "of {}", events.len());
        }
    });
}

#[test]
fn shutdown_flushes_replies_and_closes_all_connections() {
    on_each(2, Limits::default(), |server| {
        let mut clients: Vec<_> = (0..20).map(|_| server.client()).collect();
        clients.iter_mut().for_each(|client| client.check(&[b"PING"], b"+PONG\r\n"));
        let value = vec![b'e'; 1 << 20];
        let mut reader = server.client();
        reader.check(&[b"SET", b"large", &value], b"+OK\r\n");
        reader.send(&[b"GET", b"large"]);
        let mut first = [0; 1];
        reader.stream.read_exact(&mut first).expect("the reply begins");
        let threads = server.stop();
        let rest = reader.rest();
        assert!([&first[..], &rest[..]].concat() == bulk(&value), "the reply is whole");
        threads.join();
        clients.iter_mut().for_each(|client| assert!(client.rest().is_empty()));
        std::net::TcpListener::bind(server.address).expect("the port is free");
    });
}

#[test]
fn nothing_follows_replies_that_were_thrown_away() {
    on_each(1, Limits { output_bytes_max_normal: 1_000, ..Limits::default() }, |server| {
        let mut client = server.client();
        client.check(&[b"SET", b"large", &[b'x'; 2_000]], b"+OK\r\n");
        let mut requests = Vec::new();
        encode(&mut requests, &[b"GET", b"large"]);
        encode(&mut requests, &[b"BLPOP", b"nothing", b"0.2"]);
        client.stream.write_all(&requests).expect("the server reads");
        assert_eq!(client.rest(), b"", "a later reply would be taken for that of GET");
    });
}

#[test]
fn a_client_that_does_not_read_can_be_killed() {
    on_each(1, Limits::default(), |server| {
        let mut slow = server.client();
        slow.check(&[b"SET", b"large", &vec![b'x'; 8 << 20]], b"+OK\r\n");
        slow.check(&[b"CLIENT", b"SETNAME", b"slow"], b"+OK\r\n");
        for _ in 0..4 {
            slow.send(&[b"GET", b"large"]);
        }
        let mut other = server.client();
        // Until the replies are on their way.
        other.check(&[b"BLPOP", b"nothing", b"0.1"], b"*-1\r\n");
        other.check(&[b"CLIENT", b"KILL", b"SKIPME", b"yes", b"TYPE", b"normal"], b":1\r\n");
        for _ in 0..100 {
            other.send(&[b"INFO", b"clients"]);
            let length: usize = other.line().trim_start_matches('$').trim().parse().expect("a bulk");
            let mut info = vec![0; length + 2];
            other.stream.read_exact(&mut info).expect("all of it");
            if String::from_utf8_lossy(&info).contains("connected_clients:1\r\n") {
                return;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        panic!("it is still there");
    });
}

#[test]
fn a_client_that_sends_too_much_sees_the_disconnect() {
    on_each(1, Limits::default(), |server| {
        let mut client = server.client();
        let (mut requests, mut replies) = (Vec::new(), b"*-1\r\n".to_vec());
        encode(&mut requests, &[b"BLPOP", b"nothing", b"0.3"]);
        for _ in 0..20 {
            encode(&mut requests, &[b"SET", b"k", &vec![b'x'; 100_000]]);
            replies.extend_from_slice(b"+OK\r\n");
        }
        client.stream.write_all(&requests).expect("the server reads");
        client.stream.shutdown(Shutdown::Write).expect("connected");
        // A client that disconnected while blocked may get no replies.
        assert!(replies.starts_with(&client.rest()));
    });
}

#[test]
fn a_large_pipeline_blocks_no_other_client() {
    on_each(1, Limits::default(), |server| {
        let (mut greedy, mut other) = (server.client(), server.client());
        let mut requests = Vec::new();
        for _ in 0..500 {
            encode(&mut requests, &[b"EVAL", b"for i = 1, 500000 do end", b"0"]);
        }
        greedy.stream.write_all(&requests).expect("the server reads");
        greedy.expect(b"$-1\r\n");
        other.check(&[b"PING"], b"+PONG\r\n");
        greedy.stream.set_nonblocking(true).expect("a plain socket");
        let mut replies = vec![0; 5 * 499];
        let there = greedy.stream.peek(&mut replies).unwrap_or(0);
        assert!(there < replies.len() / 2, "{there} bytes of replies came first");
    });
}

#[test]
fn a_blocked_client_is_served_before_the_writers_next_command() {
    on_each(1, Limits::default(), |server| {
        let mut waiting: Vec<_> = (0..3).map(|_| server.client()).collect();
        let mut other = server.client();
        for client in &mut waiting {
            client.send(&[b"BLPOP", b"q", b"0"]);
            // Its place in line.
            other.check(&[b"BLPOP", b"nothing", b"0.01"], b"*-1\r\n");
        }
        let mut requests = Vec::new();
        encode(&mut requests, &[b"RPUSH", b"q", b"a", b"b", b"c", b"d"]);
        encode(&mut requests, &[b"LPOP", b"q"]);
        other.stream.write_all(&requests).expect("the server reads");
        for (client, element) in waiting.iter_mut().zip([b"a", b"b", b"c"]) {
            client.expect(&[b"*2\r\n$1\r\nq\r\n$1\r\n", &element[..], b"\r\n"].concat());
        }
        other.expect(b":4\r\n$1\r\nd\r\n");
        for client in &mut waiting {
            client.send(&[b"BLPOP", b"q", b"0"]);
            other.check(&[b"BLPOP", b"nothing", b"0.01"], b"*-1\r\n");
        }
        let mut requests = Vec::new();
        [b"a", b"b", b"c"].iter().for_each(|element| encode(&mut requests, &[b"LPUSH", b"q", &element[..]]));
        other.stream.write_all(&requests).expect("the server reads");
        for (client, element) in waiting.iter_mut().zip([b"a", b"b", b"c"]) {
            client.expect(&[b"*2\r\n$1\r\nq\r\n$1\r\n", &element[..], b"\r\n"].concat());
        }
        other.expect(b":1\r\n:1\r\n:1\r\n");
        waiting[0].check(&[b"XGROUP", b"CREATE", b"s", b"g", b"$", b"MKSTREAM"], b"+OK\r\n");
        waiting[0].send(&[b"XREADGROUP", b"GROUP", b"g", b"a", b"BLOCK", b"0", b"STREAMS", b"s", b">"]);
        other.check(&[b"BLPOP", b"nothing", b"0.01"], b"*-1\r\n");
        other.check(&[b"FLUSHALL"], b"+OK\r\n");
        assert!(waiting[0].line().starts_with("-NOGROUP "), "the group is gone");
    });
}

#[test]
fn a_persistently_slow_reader_is_disconnected() {
    let soft = SoftLimit { bytes: 1 << 20, seconds: 1 };
    on_each(1, Limits { output_soft_normal: soft, ..Limits::default() }, |server| {
        let (mut slow, mut other) = (server.client(), server.client());
        slow.check(&[b"SET", b"large", &vec![b'x'; 8 << 20]], b"+OK\r\n");
        for _ in 0..4 {
            slow.send(&[b"GET", b"large"]);
        }
        other.check(&[b"BLPOP", b"nothing", b"3.5"], b"*-1\r\n");
        assert!(slow.stream.read_to_end(&mut Vec::new()).unwrap_or(0) < 4 * (8 << 20));
    });
}
