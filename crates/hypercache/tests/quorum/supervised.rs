//! A node under systemd or in a container: secrets in files, notifications, health checks and the log.

use crate::process::{Process, is_ready, wait_until};
use std::os::unix::net::UnixDatagram;

#[test]
fn secrets_come_from_files_for_the_server_and_for_commands() {
    let mut node = Process::start("server", "a", None, &[]);
    node.kill();
    node.refusal(&["cluster", "ready"]);
    node.environment = vec![
        ("HYPERCACHE_REQUIREPASS_FILE", node.file("password", "\u{feff}sesame\r\n")),
        ("HYPERCACHE_CLUSTER_SECRET_FILE", node.file("secret", "one\n")),
        ("HYPERCACHE_CLUSTER_SECRET_ALSO_FILE", node.file("also", "two\n")),
        ("HYPERCACHE_USER_FILE", node.file("users", "app on >pw +@all\n")),
    ];
    node.restart();
    wait_until(&node, is_ready);
    node.client().check(&[
        ("GET k", "-NOAUTH Authentication required."),
        ("AUTH sesame", "OK"),
        ("AUTH app pw", "OK"),
        (
            "CONFIG GET cluster-secret*",
            "cluster-secret *** cluster-secret-also *** cluster-secret-optional no",
        ),
    ]);
    assert!(node.command(&["cluster", "status"]).contains("seen by a"));
    node.environment.clear();
    assert!(node.refusal(&["cluster", "status"]).contains("401"));
    assert_eq!(node.command(&["cluster", "ready"]), "ready\n");
}

#[test]
fn systemd_is_notified_of_start_and_stop() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("a socket");
    let mut node = Process::start("server", "a", None, &[]);
    node.kill();
    node.environment.push(("NOTIFY_SOCKET", path.display().to_string()));
    node.restart();
    wait_until(&node, is_ready);
    node.terminate();
    socket.set_nonblocking(true).expect("a socket");
    for expected in ["READY=1", "STOPPING=1"] {
        let mut buffer = [0; 64];
        let length = socket.recv(&mut buffer).expect("a notification");
        assert_eq!(&buffer[..length], expected.as_bytes());
    }
}

#[test]
fn every_line_of_either_log_format_names_the_node() {
    for format in ["text", "json"] {
        let flags = ["--log-format", format, "--loglevel", "debug", "--cluster-secret", "short"];
        let mut node = Process::start("server", "logger", None, &flags);
        wait_until(&node, is_ready);
        node.client().ask(&["EVAL", "redis.log(redis.LOG_WARNING, ARGV[1])", "0", "one\"\nforged"]);
        node.terminate();
        let log = node.log();
        assert!(log.contains("forged") && log.contains("may be guessed"), "{log}");
        for line in log.lines() {
            if format == "text" {
                assert!(line.contains(" [logger] "), "{line}");
            } else {
                let object: serde_json::Value = serde_json::from_str(line).expect(line);
                assert!(
                    object["node"] == "logger"
                        && ["time", "level", "message"].iter().all(|it| object[it].is_string()),
                    "{line}"
                );
            }
        }
    }
}
