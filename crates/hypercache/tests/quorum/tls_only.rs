//! A cluster that takes nothing in plain text, and the command line against it.

use crate::process::{Process, is_ready, wait_until};
use crate::support::{free_ports, program};
use serde_json::{Value, json};
use std::process::Command;

const ENCRYPTED_LINKS: &str = "--tls-cluster yes --cluster-secret 0123456789abcdef";

/// A directory of self-signed certificates for `localhost`.
struct Certificates(tempfile::TempDir);

struct Node {
    process: Process,
    resp: u16,
    https: u16,
}

impl Certificates {
    fn new() -> Certificates {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let named = "subjectAltName=DNS:localhost";
        for (name, extension) in [("node", named), ("other", named), ("client", "basicConstraints=CA:FALSE")]
        {
            let words = format!(
                "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} \
                 -addext {extension} -keyout {name}.key -out {name}.crt"
            );
            let made = Command::new("openssl").current_dir(&dir).args(words.split(' ')).output();
            assert!(made.as_ref().is_ok_and(|made| made.status.success()), "{made:?}");
        }
        Certificates(dir)
    }

    fn start(&self, name: &str, seed: Option<&Node>, has_https: bool, more: &str) -> Node {
        let [resp, http, gossip] = free_ports();
        let https = if has_https { free_ports()[0] } else { 0 };
        let dir = self.0.path().display();
        let flags = format!(
            "--partitions 16 --tls-port {resp} --https-port {https} --tls-cert-file {dir}/node.crt \
             --tls-key-file {dir}/node.key --tls-ca-cert-file {dir}/client.crt {more}"
        );
        let flags: Vec<_> = flags.split_whitespace().collect();
        let process =
            Process::start_on([0, http, gossip], "server", name, seed.map(|it| &it.process), &flags);
        wait_until(&process, is_ready);
        Node { process, resp, https }
    }

    /// What a command prints, or its error.
    fn run(&self, line: &str) -> Result<String, String> {
        let output = program().current_dir(&self.0).args(line.split(' ')).output().expect("the binary runs");
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    #[track_caller]
    fn trusting(&self, line: &str) -> String {
        self.run(&format!("{line} --cacert node.crt --cert client.crt --key client.key")).expect(line)
    }
}

#[test]
#[ignore = "needs the program openssl"]
fn a_tls_only_cluster_is_administered_over_tls() {
    let files = Certificates::new();
    let a = files.start("a", None, true, ENCRYPTED_LINKS);
    let [b, mut c] = ["b", "c"].map(|name| files.start(name, Some(&a), true, ENCRYPTED_LINKS));
    let plain = a.process.http();
    for path in ["/", "/api/cache/k", "/api/cluster/status", "/api/cluster/leave", "/metrics", "/redis/ping"]
    {
        for answer in [plain.get(path), plain.post(path, &json!({}))] {
            assert_eq!(answer.expect("an answer").status, 403, "{path}");
        }
    }
    assert!(plain.get("/livez").is_ok_and(|answer| answer.is_success()));
    assert!(a.process.refusal(&["cluster", "status"]).contains("use HTTPS"));

    let cluster = |node: &Node, words: &str| {
        files.trusting(&format!("cluster {words} --http https://localhost:{}", node.https))
    };
    let has_members = |count| {
        let status: Value = serde_json::from_str(&cluster(&a, "status --json")).expect("JSON");
        status["settled"] == true && status["members"].as_array().map(Vec::len) == Some(count)
    };
    wait_until(&a.process, |_| has_members(3));
    files.trusting(&format!("backup all.rdb --from rediss://localhost:{}", a.resp));
    for tool in ["restore", "import"] {
        files.trusting(&format!("{tool} all.rdb --to rediss://localhost:{}", b.resp));
    }
    assert!(cluster(&a, "drain b").contains("holds no partitions"));
    cluster(&a, "drain b --undo");
    assert!(cluster(&c, "leave").contains("has left"));
    c.process.exits(0);
    wait_until(&a.process, |_| has_members(2));
}

#[test]
#[ignore = "needs the program openssl"]
fn the_command_line_checks_the_certificate() {
    let files = Certificates::new();
    let node = files.start("a", None, true, "--tls-auth-clients no");
    files.trusting(&format!("cluster ready --http 127.0.0.1:{} --sni localhost", node.https));
    for (host, flags, cause) in [
        ("127.0.0.1", "--cacert node.crt", "not valid for name"),
        ("localhost", "--cacert node.crt --sni node", "not valid for name"),
        ("localhost", "--cacert other.crt", "the CA that signed it with --cacert"),
        ("localhost", "--cacert absent.crt", "--cacert absent.crt"),
        ("localhost", "--cert client.crt", "need each other"),
        ("http://localhost", "--cacert node.crt", "are for HTTPS"),
    ] {
        let error =
            files.run(&format!("cluster status --http {host}:{} {flags}", node.https)).expect_err(flags);
        assert!(error.contains(cause), "{flags}: {error}");
    }
}

#[test]
#[ignore = "needs the program openssl"]
fn plain_http_stays_unless_all_else_is_encrypted_or_it_is_turned_off() {
    let files = Certificates::new();
    for (has_https, flags, status) in [
        (false, ENCRYPTED_LINKS, 200),
        (true, "", 200),
        (true, &format!("{ENCRYPTED_LINKS} --http-plaintext yes"), 200),
        (false, "--http-plaintext no", 403),
    ] {
        let node = files.start("a", None, has_https, flags).process;
        assert_eq!(node.get("/metrics").map(|answer| answer.status), Some(status), "{flags}");
        assert_eq!(node.log().contains("takes commands in plain text"), flags.is_empty());
    }
}

#[test]
#[ignore = "needs the program openssl"]
fn the_doctor_names_a_certificate_that_has_expired() {
    let files = Certificates::new();
    let node = files.start("a", None, false, "").process;
    let has_expired = |node: &Process| {
        node.get("/api/cluster/doctor").unwrap().json().to_string().contains("A certificate of a has expired")
    };
    assert!(!has_expired(&node));
    let words = "x509 -in node.crt -signkey node.key -days 0 -out node.crt";
    assert!(Command::new("openssl").current_dir(&files.0).args(words.split(' ')).status().unwrap().success());
    wait_until(&node, has_expired);
}
