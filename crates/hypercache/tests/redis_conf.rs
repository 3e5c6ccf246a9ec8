//! A real process in the place of redis-server: its file, flags, sockets, log and process id.

#[allow(dead_code, reason = "a daemon is no child to wait for")]
mod support;

use rustix::process::{Pid, Signal, kill_process};
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use support::{Client, Wait, free_ports, program};

const RDB: &[u8] = b"REDIS0004\xff";

/// Kills the process in this pidfile if a test fails.
struct Daemon(PathBuf);

impl Daemon {
    fn signal(&self, signal: Signal) -> Option<()> {
        let pid = std::fs::read_to_string(&self.0).ok()?.trim().parse().ok()?;
        kill_process(Pid::from_raw(pid)?, signal).ok()
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}

/// The exit code and standard error of the program, with `text` in the file `conf`.
fn run(dir: &Path, text: &str, arguments: &str, environment: &[(&str, &str)]) -> (Option<i32>, String) {
    std::fs::write(dir.join("conf"), text).expect("written");
    let mut command = program();
    command.current_dir(dir).args(arguments.split(' ')).envs(environment.iter().copied());
    let output = command.output().expect("it runs");
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

fn ping(mut stream: impl Read + Write) {
    let mut reply = [0; 7];
    stream.write_all(b"PING\r\n").and_then(|()| stream.read_exact(&mut reply)).expect("served");
    assert_eq!(&reply, b"+PONG\r\n");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs 127.0.0.2")]
fn a_daemon_starts_from_a_redis_conf() {
    for backend in ["auto", "epoll"] {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let file = |name| dir.path().join(name);
        let read = |name| std::fs::read_to_string(file(name)).expect(name);
        std::fs::write(file("dump.rdb"), RDB).expect("written");
        std::fs::create_dir(file("appendonlydir")).expect("created");
        for name in ["appendonly.aof.1.base.rdb", "appendonly.aof.1.incr.aof", "appendonly.aof.manifest"] {
            std::fs::write(file("appendonlydir").join(name), "").expect("written");
        }
        drop(UnixListener::bind(file("sock")).expect("a stale socket"));
        let [port, http, gossip] = free_ports();
        let text = "daemonize yes\ndir .\npidfile pid\nlogfile log\nunixsocket sock\nunixsocketperm 660\n";
        let arguments = format!(
            "server conf --bind 127.0.0.1 127.0.0.2 -::1 --port {port} --http-port {http} \
             --gossip-port {gossip} --repl-ping-slave-period 5 --tcp-backlog 64 --io-backend {backend}"
        );
        let daemon = Daemon(file("pid"));
        assert_eq!(run(dir.path(), text, &arguments, &[]), (Some(0), String::new()));
        ping(std::net::TcpStream::connect(("127.0.0.2", port)).expect("it listens"));
        ping(UnixStream::connect(file("sock")).expect("it listens"));
        assert_eq!(file("sock").metadata().expect("there").permissions().mode() & 0o777, 0o660);
        assert!(read("log").contains("loading ./dump.rdb") && read("log").contains("repl-ping-slave-period"));
        assert!(read("log").contains("aof.manifest is not loaded"));

        std::fs::rename(file("log"), file("log.1")).expect("rotated");
        let mut client = Client::connect(port).expect("it listens");
        client.check(&[("CONFIG SET repl-ping-slave-period 6 list-compress-depth 1", "OK"); 2]);
        client.check(&[("CONFIG GET list-compress-depth", "list-compress-depth 0"), ("SET a 1", "OK")]);
        assert!(client.ask(&["CONFIG", "SET", "cluster-enabled", "yes"]).contains("join"));
        assert_eq!(read("log").matches("no effect here: list-compress-depth\n").count(), 1);

        daemon.signal(Signal::TERM).expect("the pidfile names it");
        let wait = Wait::begin();
        while file("pid").exists() || file("sock").exists() {
            assert!(wait.has_time_left(), "its files are not removed");
        }
        assert_eq!(std::fs::read(file("dump.rdb")).expect("there"), RDB);
    }
}

#[test]
fn a_node_leaves_the_socket_and_pidfile_of_another_alone() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = |name| dir.path().join(name);
    let text = "daemonize yes\nport 0\nhttp-port 0\ngossip-port 0";
    let start = |flags| run(dir.path(), text, &format!("server conf --pidfile pid {flags}"), &[]);
    let (first, second) = (Daemon(file("first")), Daemon(file("pid")));
    assert_eq!(start("--dir a --unixsocket a.sock").0, Some(0));
    std::fs::copy(&second.0, &first.0).expect("copied");
    let (code, errors) = start("--dir b --unixsocket a.sock");
    assert!(code == Some(1) && errors.contains("unixsocket a.sock"), "{errors}");
    ping(UnixStream::connect(file("a.sock")).expect("it still listens"));

    assert_eq!(start("--dir b --unixsocket b.sock").0, Some(0));
    first.signal(Signal::TERM).expect("it runs");
    let wait = Wait::begin();
    // The socket is removed after the pidfile.
    while file("a.sock").exists() {
        assert!(wait.has_time_left(), "the first node does not stop");
    }
    std::fs::remove_file(&first.0).expect("removed");
    assert!(second.0.exists());
}

#[cfg(target_os = "linux")]
#[test]
fn passwords_in_flags_work_but_leave_the_process_list() {
    let listed = |pid: &str| {
        let arguments = std::fs::read_to_string(format!("/proc/{}/cmdline", pid.trim())).expect("it runs");
        arguments.trim_end_matches('\0').replace('\0', " ")
    };
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (daemon, [port, ..]) = (Daemon(dir.path().join("pid")), free_ports());
    let text = "daemonize yes\ndir .\npidfile pid\nhttp-port 0\ngossip-port 0";
    let flags = format!("--requirepass hunter2 --cluster-secret=hunter3hunter3hunter3 --port {port}");
    assert_eq!(run(dir.path(), text, &format!("server conf {flags}"), &[]).0, Some(0));
    let shown = listed(&std::fs::read_to_string(&daemon.0).expect("a pidfile"));
    assert!(
        shown.ends_with(&format!(" server conf --requirepass * --cluster-secret=* --port {port}")),
        "{shown}"
    );
    Client::connect(port).expect("it listens").check(&[("AUTH hunter2", "OK")]);

    // This server never answers, so the tool runs until it is killed.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = silent.local_addr().expect("bound").to_string();
    let arguments = ["backup", "file.rdb", "--from", &address, "--requirepass", "app:hunter2"];
    let mut tool = program().current_dir(&dir).args(arguments).spawn().expect("it runs");
    let _connection = silent.accept().expect("it connects");
    let shown = listed(&tool.id().to_string());
    tool.kill().and_then(|()| tool.wait()).expect("a child of ours");
    assert!(shown.ends_with(&format!("{address} --requirepass *")), "{shown}");
}

#[test]
fn check_agrees_with_the_server() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let check = |text, environment| run(dir.path(), text, "config check conf", environment);
    assert_eq!(check("bind = '0.0.0.0'", &[]).0, Some(2));
    assert_eq!(check("bind = '0.0.0.0'", &[("HYPERCACHE_REQUIREPASS", "x")]).0, Some(0));
    let tls = "tls-port 1\ntls-cert-file no.crt\ntls-key-file no.key\ntls-auth-clients no";
    for (text, cause) in [
        (tls, "no.crt"),
        (tls, "no.key"),
        ("bind *\nuser a on", "needs no password"),
        ("logfile no/log", "logfile no/log"),
    ] {
        let (code, errors) = check(text, &[]);
        assert!(code == Some(2) && errors.contains(cause), "{errors}");
    }
    let (code, errors) = run(dir.path(), "logfile no/log\ndaemonize yes", "server conf", &[]);
    assert!(code == Some(1) && errors.contains("logfile no/log"), "{errors}");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs a loopback address of its own")]
fn default_ports_give_way_and_the_choice_outlasts_a_restart() {
    let ports = free_ports();
    let [high, low] = ports[0].to_be_bytes();
    let dirs = ports.map(|_| tempfile::tempdir().expect("a temporary directory"));
    let daemons = dirs.each_ref().map(|dir| Daemon(dir.path().join("pid")));
    let start = |nth: usize, more: &str| {
        let text = format!("daemonize yes\ndir .\npidfile pid\nlogfile log\nport {}\n{more}", ports[nth]);
        run(dirs[nth].path(), &text, &format!("server conf --bind 127.1.{high}.{low} 127.0.0.1"), &[])
    };
    for order in [[0, 1], [1, 0]] {
        for nth in order {
            assert_eq!(start(nth, ""), (Some(0), String::new()));
            Client::connect(ports[nth]).expect("it listens").check(&[
                ("CONFIG GET http-port", ["http-port 8080", "http-port 18080"][nth]),
                ("CONFIG GET gossip-port", ["gossip-port 7946", "gossip-port 17946"][nth]),
            ]);
        }
        let (code, error) = start(2, ["http-port 8080", "advertise-http-port 80"][order[0]]);
        assert!(code == Some(1) && error.contains("cannot open the HTTP port 8080"), "{error}");
        for daemon in &daemons[..2] {
            daemon.signal(Signal::TERM).expect("it runs");
            let lock = std::fs::File::open(daemon.0.with_file_name("lock")).expect("there");
            let stopping = Wait::begin();
            while daemon.0.exists() || lock.try_lock().is_err() {
                assert!(stopping.has_time_left(), "it does not stop");
            }
            lock.unlock().expect("it is held");
        }
    }
    let log = std::fs::read_to_string(dirs[1].path().join("log")).expect("a log");
    assert!(log.contains("the HTTP port 8080 is taken: using 18080"), "{log}");
}
