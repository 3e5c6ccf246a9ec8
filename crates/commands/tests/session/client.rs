//! CLIENT.

use crate::double::Client;
use commands::host::{Pause, Unblock};
use commands::server::debug::{DebugAccess, is_allowed};
use commands::session::ReplyMode;
use std::time::Duration;

const SYNTAX: &str = "-ERR syntax error\r\n";

#[test]
fn names() {
    let mut client = Client::new();
    client.check("CLIENT ID", ":7\r\n");
    client.check("CLIENT GETNAME", "$-1\r\n");
    client.check("CLIENT SETNAME foo", "+OK\r\n");
    client.check("CLIENT GETNAME", "$3\r\nfoo\r\n");
    assert_eq!(
        client.run(&[b"CLIENT", b"SETNAME", b"a b"]),
        "-ERR Client names cannot contain spaces, newlines or special characters.\r\n"
    );
    client.check("CLIENT SETNAME \"\"", "+OK\r\n");
    client.check("CLIENT GETNAME", "$-1\r\n");
    client.check("CLIENT SETINFO LIB-NAME redis-py(x)", "+OK\r\n");
    client.check("CLIENT SETINFO lib-ver 5.0", "+OK\r\n");
    client.check("CLIENT SETINFO foo 5.0", "-ERR Unrecognized option 'foo'\r\n");
    assert_eq!(
        client.run(&[b"CLIENT", b"SETINFO", b"lib-ver", b"a b"]),
        "-ERR lib-ver cannot contain spaces, newlines or special characters.\r\n"
    );
    assert_eq!(
        (&client.session.lib_name[..], &client.session.lib_ver[..]),
        (&b"redis-py(x)"[..], &b"5.0"[..])
    );
}

#[test]
fn replies_beyond_the_first_16_kb_are_output_memory() {
    let mut client = Client::resp3();
    client.session.buffers.reply = 40_000;
    let line = client.send("CLIENT INFO");
    assert!(line.contains(" obl=16384 oll=2 omem=23616 "), "{line}");
}

#[test]
fn a_line_has_every_field() {
    let mut client = Client::resp3();
    client.host.clock.advance(Duration::from_secs(61));
    client.send("CLIENT SETNAME me");
    client.send("CLIENT SETINFO LIB-NAME lib");
    let line = "id=7 addr=127.0.0.1:50000 laddr=127.0.0.1:6379 fd=-1 name=me age=61 idle=0 flags=N db=0 sub=0 psub=0 \
                ssub=0 multi=-1 watch=0 qbuf=0 qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 \
                omem=0 omem-shared=0 omem-unshared=0 tot-mem=0 events=r cmd=client|info user=default \
                redir=-1 resp=3 lib-name=lib lib-ver= io-thread=0 tot-net-in=0 tot-net-out=0 tot-cmds=0 \
                read-events=0 avg-pipeline-len-sum=0 avg-pipeline-len-cnt=0\n";
    client.check("CLIENT INFO", &format!("={}\r\ntxt:{line}\r\n", line.len() + 4));
    client.session.version = protocol::Version::Resp2;
    let line = line.replace("resp=3", "resp=2");
    client.check("CLIENT INFO", &format!("${}\r\n{line}\r\n", line.len()));
}

#[test]
fn options_of_valkey() {
    let mut client = Client::resp3();
    client.check("CLIENT IMPORT-SOURCE OFF", "+OK\r\n");
    client.check("CLIENT IMPORT-SOURCE ON", "-ERR Server is not in import mode\r\n");
    client.check("CLIENT CAPA redirect", "+OK\r\n");
    assert!(client.text("CLIENT INFO").contains(" flags=N capa=r db=0 "));
}

#[test]
fn list_chooses() {
    let mut client = Client::resp3();
    client.host.connect(2);
    client.host.connect(9).blocked = true;
    let ids = |text: String| -> Vec<String> {
        text.lines().map(|line| line.split(' ').next().unwrap_or_default().to_owned()).collect()
    };
    assert_eq!(ids(client.text("CLIENT LIST")), ["id=2", "id=7", "id=9"]);
    assert_eq!(ids(client.text("CLIENT LIST ID 9 2 33")), ["id=2", "id=9"]);
    client.send("SUBSCRIBE a");
    assert_eq!(ids(client.text("CLIENT LIST TYPE PUBSUB")), ["id=7"]);
    assert_eq!(ids(client.text("client list type normal")), ["id=2", "id=9"]);
    client.check("CLIENT LIST TYPE replica", "=4\r\ntxt:\r\n");
    assert!(client.text("CLIENT LIST ID 9").contains(" flags=b "));
    client.check("CLIENT LIST TYPE x", "-ERR Unknown client type 'x'\r\n");
    client.check("CLIENT LIST ID x", "-ERR Invalid client ID\r\n");
    client.check("CLIENT LIST foo", SYNTAX);
}

#[test]
fn kill_in_both_forms() {
    let mut client = Client::new();
    for id in [1, 2, 3, 4] {
        client.host.connect(id);
    }
    client.check("CLIENT KILL 1.1.1.1:1", "-ERR No such client\r\n");
    client.check("CLIENT KILL 10.0.0.1:1000", "+OK\r\n");
    client.check("CLIENT KILL ID 2", ":1\r\n");
    client.check("CLIENT KILL ID 2", ":0\r\n");
    client.check("CLIENT KILL TYPE pubsub", ":0\r\n");
    client.check("CLIENT KILL ADDR 10.0.0.3:1000 USER default", ":1\r\n");
    client.check("CLIENT KILL MAXAGE 60", ":0\r\n");
    client.host.clock.advance(Duration::from_secs(60));
    client.host.connect(5);
    client.check("CLIENT KILL MAXAGE 60 SKIPME yes", ":1\r\n");
    assert_eq!(client.host.others.keys().collect::<Vec<_>>(), [&5]);
    assert!(!client.session.close_after_reply);
    client.check("CLIENT KILL LADDR 127.0.0.1:6379 SKIPME no", ":2\r\n");
    assert!(client.session.close_after_reply);
}

#[test]
fn kill_refuses() {
    let mut client = Client::new();
    client.check("CLIENT KILL ID 0", "-ERR client-id should be greater than 0\r\n");
    client.check("CLIENT KILL ID x", "-ERR client-id should be greater than 0\r\n");
    client.check("CLIENT KILL TYPE foo", "-ERR Unknown client type 'foo'\r\n");
    client.check("CLIENT KILL USER foo", "-ERR No such user 'foo'\r\n");
    client.check("CLIENT KILL foo bar", SYNTAX);
    client.check("CLIENT KILL ID 1 SKIPME foo", SYNTAX);
    client.check("CLIENT KILL ID 1 USER", SYNTAX);
    client.check("CLIENT KILL MAXAGE x", "-ERR maxage is not an integer or out of range\r\n");
    client.check("CLIENT KILL ID", "-ERR No such client\r\n");
}

#[test]
fn killing_oneself_in_the_old_form() {
    let mut client = Client::new();
    client.check("CLIENT KILL 127.0.0.1:50000", "+OK\r\n");
    assert!(client.session.close_after_reply);
}

#[test]
fn pause_and_unblock() {
    let mut client = Client::new();
    client.check("CLIENT PAUSE x", "-ERR timeout is not an integer or out of range\r\n");
    client.check("CLIENT PAUSE -1", "-ERR timeout is negative\r\n");
    client.check("CLIENT PAUSE 1 foo", "-ERR CLIENT PAUSE mode must be WRITE or ALL\r\n");
    client.check("CLIENT PAUSE 100 WRITE", "+OK\r\n");
    let until = client.host.clock.mono() + Duration::from_millis(100);
    assert_eq!(client.host.paused, Some((until, Pause::Write)));
    client.check("CLIENT PAUSE 50", "+OK\r\n");
    assert_eq!(client.host.paused, Some((until, Pause::All)));
    client.check("CLIENT UNPAUSE", "+OK\r\n");
    assert_eq!(client.host.paused, None);
    client.host.connect(9).blocked = true;
    client.check("CLIENT UNBLOCK 8", ":0\r\n");
    client.check("CLIENT UNBLOCK 9 ERROR", ":1\r\n");
    client.check("CLIENT UNBLOCK 9", ":0\r\n");
    assert_eq!(client.host.unblocked, [(9, Unblock::Error)]);
    client.check("CLIENT UNBLOCK x", "-ERR value is not an integer or out of range\r\n");
    client.check("CLIENT UNBLOCK 1 foo", "-ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR\r\n");
    client.check(
        "CLIENT UNBLOCK 1 timeout x",
        "-ERR unknown subcommand or wrong number of arguments for 'UNBLOCK'. Try CLIENT HELP.\r\n",
    );
}

#[test]
fn switches() {
    let mut client = Client::new();
    client.check("CLIENT NO-EVICT ON", "+OK\r\n");
    client.check("CLIENT NO-TOUCH on", "+OK\r\n");
    assert!(client.session.no_evict && client.session.no_touch);
    assert!(client.text("CLIENT INFO").contains(" flags=eT "));
    client.check("CLIENT NO-EVICT x", SYNTAX);
    client.check("CLIENT NO-TOUCH x", SYNTAX);
    client.check("CLIENT NO-TOUCH OFF", "+OK\r\n");
    assert!(!client.session.no_touch);
    client.check("CLIENT REPLY SKIP", "");
    assert_eq!(client.session.reply_mode, ReplyMode::SkipNext);
    client.check("CLIENT REPLY OFF", "");
    client.check("CLIENT REPLY SKIP", "");
    assert_eq!(client.session.reply_mode, ReplyMode::Off);
    client.check("CLIENT REPLY ON", "+OK\r\n");
    client.check("CLIENT REPLY x", SYNTAX);
    client.check("CLIENT nosuch", "-ERR unknown subcommand 'nosuch'. Try CLIENT HELP.\r\n");
    client.check("CLIENT", "-ERR wrong number of arguments for 'client' command\r\n");
}

#[test]
fn clients_of_the_unix_socket_are_local() {
    let debug = commands::table::lookup(b"debug").expect("a row");
    for (addr, laddr, is_unix) in [
        ("/run/cache.sock:0", "/run/cache.sock:0", true),
        ("cache.sock:0", "cache.sock:0", true),
        ("192.0.2.1:0", "192.0.2.2:6379", false),
        ("?:0", "192.0.2.2:6379", false),
        ("?:0", "?:0", false),
    ] {
        let mut client = Client::new();
        (client.session.addr, client.session.laddr) = (addr.to_owned(), laddr.to_owned());
        assert_eq!(client.text("CLIENT INFO").contains(" flags=U "), is_unix, "{addr}");
        assert_eq!(is_allowed(debug, DebugAccess::Local, &client.session), is_unix, "{addr}");
        assert!(!is_allowed(debug, DebugAccess::Nobody, &client.session));
    }
}

/// The caller, 7, with a plain client 1 and a client 2 that differs in all that a filter can ask for.
fn three_clients() -> Client {
    let mut client = Client::new();
    client.host.connect(1);
    client.host.clock.advance(Duration::from_secs(60));
    let other = client.host.connect(2);
    (other.name, other.lib_name, other.lib_ver) = (b"n".to_vec(), b"lib".to_vec(), b"5".to_vec());
    (other.db, other.no_evict, other.blocked) = (3, true, true);
    other.addr = "[::1]:9".to_owned();
    client.check("CLIENT CAPA future REDIRECT", "+OK\r\n");
    client
}

#[track_caller]
fn check_chosen(filter: &str, expected: &[u64]) {
    let mut client = three_clients();
    let text = client.text(&format!("CLIENT LIST {filter}"));
    let listed: Vec<u64> = text.lines().map(|line| line[3..4].parse().expect("an id")).collect();
    assert_eq!(listed, expected, "{filter}");
    client.send(&format!("CLIENT KILL {filter}"));
    for id in [1, 2] {
        assert_ne!(client.host.others.contains_key(&id), expected.contains(&id), "{filter}: {id}");
    }
    assert!(!client.session.close_after_reply, "{filter}");
}

#[test]
fn list_and_kill_choose_alike() {
    for filter in
        ["ID 2 9", "name n", "LIB-NAME lib", "LIB-VER 5", "DB 3", "FLAGS eb", "IP ::1", "ADDR [::1]:9"]
    {
        check_chosen(filter, &[2]);
        check_chosen(&format!("not-{filter}"), &[1, 7]);
    }
    for filter in ["NAME \"\"", "FLAGS ex", "IP 10.0.0", "TYPE primary", "IDLE 61", "NOT-USER default"] {
        check_chosen(filter, &[]);
    }
    for filter in ["IDLE 60", "MAXAGE 60 SKIPME yes", "ID 1 2 FLAGS N", "NOT-ID 2 NOT-ID 7"] {
        check_chosen(filter, &[1]);
    }
    check_chosen("CAPA r", &[7]);
    check_chosen("DB 0 DB 3", &[2]);
}

#[test]
fn a_wrong_filter_kills_no_client() {
    let mut client = three_clients();
    for (filter, error) in [
        ("NOT-ID 1 0", "client-id should be greater than 0"),
        ("NOT-ID x", "syntax error"),
        ("NOT-IDLE 1", "syntax error"),
        ("IDLE 0", "idle should be greater than 0"),
        ("DB x", "DB is not an integer or out of range"),
        ("not-db 16", "NOT-DB number should be between 0 and 15"),
        ("FLAGS Q", "Unknown flags found in the provided filter: Q"),
        ("NOT-CAPA x", "Unknown capa found in the NOT-CAPA filter: x"),
    ] {
        for command in ["LIST", "KILL"] {
            client.check(&format!("CLIENT {command} {filter}"), &format!("-ERR {error}\r\n"));
        }
    }
    assert_eq!(client.host.others.len(), 2);
}
