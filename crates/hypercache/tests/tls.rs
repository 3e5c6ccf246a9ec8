//! RESP and HTTP over TLS: a real process, with certificates that `openssl` makes.

#[path = "support/process.rs"]
#[allow(dead_code, reason = "shared with other tests")]
mod process;
#[allow(dead_code, reason = "this test speaks through TLS")]
mod support;

use process::Process;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use support::{Wait, free_ports, program};

const WAIT_MAX: Duration = Duration::from_secs(20);
const NEW_KEY: &str = "req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

/// Ways to wait for clients. io_uring is taken where there is one.
const LOOPS: [&str; 2] = ["--io-backend auto", "--io-backend epoll"];

/// A node that answers over TLS only, and the directory of its certificates.
struct Server {
    process: Process,
    resp: u16,
    https: u16,
}

impl Server {
    /// `more`: arguments besides those for TLS.
    fn start(clients: &str, more: &str) -> Server {
        let mut process = Process::unstarted(free_ports(), "server", "n", &[]);
        let dir = &process.dir;
        let openssl = |arguments: &str| openssl(dir.path(), arguments);
        openssl(&format!("{NEW_KEY} -x509 -days 2 -subj /CN=authority -keyout ca.key -out ca.crt"));
        for name in ["node", "client"] {
            certify(dir.path(), name);
        }
        let [resp, https, _] = free_ports();
        let arguments = format!(
            "--io-threads 2 --port 0 --tls-port {resp} --https-port {https} \
             --tls-cert-file node.crt --tls-key-file node.key --tls-ca-cert-file ca.crt --tls-auth-clients {clients} {more}"
        );
        arguments
            .split(' ')
            .collect::<Vec<_>>()
            .chunks(2)
            .for_each(|flag| process.set_flag(flag[0], flag[1]));
        process.restart();
        let server = Server { process, resp, https };
        let begun = Wait::begin();
        while server.ask(server.resp, true, b"SET begun yes\r\n", 5).is_none_or(|reply| reply != b"+OK\r\n") {
            assert!(begun.has_time_left(), "it does not begin to serve");
        }
        server
    }

    /// A connection; handshakes happen with the first bytes.
    fn connect(&self, port: u16, has_certificate: bool) -> Option<StreamOwned<ClientConnection, TcpStream>> {
        let file = |name: &str| self.process.dir.path().join(name);
        let mut roots = RootCertStore::empty();
        roots
            .add(CertificateDer::from_pem_file(file("ca.crt")).expect("a certificate"))
            .expect("an authority");
        #[expect(deprecated, reason = "the provider that the server has")]
        let provider = Arc::new(ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let config = config.expect("versions of TLS").with_root_certificates(roots);
        let config = match has_certificate {
            true => {
                let certificate = CertificateDer::from_pem_file(file("client.crt")).expect("a certificate");
                let key = PrivateKeyDer::from_pem_file(file("client.key")).expect("a key");
                config.with_client_auth_cert(vec![certificate], key).expect("a pair")
            }
            false => config.with_no_client_auth(),
        };
        let name = ServerName::try_from("localhost").expect("a name");
        let session = ClientConnection::new(Arc::new(config), name).expect("a client");
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok()?;
        stream.set_read_timeout(Some(WAIT_MAX)).expect("a plain socket");
        Some(StreamOwned::new(session, stream))
    }

    /// The first `len` bytes of what this is answered with; `None` if the connection does not come about.
    fn ask(&self, port: u16, has_certificate: bool, request: &[u8], len: usize) -> Option<Vec<u8>> {
        let mut stream = self.connect(port, has_certificate)?;
        let mut reply = vec![0; len];
        stream.write_all(request).and_then(|()| stream.read_exact(&mut reply)).ok()?;
        Some(reply)
    }
}

fn openssl(dir: &Path, arguments: &str) {
    let output = Command::new("openssl").current_dir(dir).args(arguments.split(' ')).output();
    let output = output.expect("`cargo xtask ci` installs openssl");
    assert!(output.status.success(), "openssl {arguments}: {}", String::from_utf8_lossy(&output.stderr));
}

/// A new key and a new certificate for `localhost`.
fn certify(dir: &Path, name: &str) {
    openssl(
        dir,
        &format!(
            "{NEW_KEY} -subj /CN={name} -addext subjectAltName=DNS:localhost -keyout new.key -out new.csr"
        ),
    );
    openssl(dir, "x509 -req -in new.csr -CA ca.crt -CAkey ca.key -days 2 -copy_extensions copy -out new.crt");
    for end in ["key", "crt"] {
        std::fs::rename(dir.join(format!("new.{end}")), dir.join(format!("{name}.{end}"))).expect("a file");
    }
}

#[test]
#[ignore = "needs the program openssl"]
fn clients_with_a_certificate_are_served_and_others_are_not() {
    let server = Server::start("yes", LOOPS[0]);
    assert_eq!(server.ask(server.resp, false, b"PING\r\n", 7), None);
    assert_eq!(server.ask(server.resp, true, b"PING\r\n", 7), Some(b"+PONG\r\n".to_vec()));
    let request = b"GET /api/cache/begun HTTP/1.1\r\nhost: localhost\r\n\r\n";
    assert_eq!(server.ask(server.https, true, request, 15), Some(b"HTTP/1.1 200 OK".to_vec()));
    assert_eq!(server.ask(server.https, false, request, 15), None);
}

/// The server sees whose connection it is, and a client that has said all it wants to say gets all replies.
#[test]
#[ignore = "needs the program openssl"]
fn a_half_closed_client_gets_every_reply() {
    LOOPS.into_iter().for_each(|kind| half_closed(&Server::start("no", kind)));
}

fn half_closed(server: &Server) {
    let mut client = server.connect(server.resp, false).expect("it listens");
    let value = vec![b'v'; 3_000_000];
    let mut request = Vec::new();
    protocol::encode_command(&mut request, &[&b"SET"[..], b"large", &value]);
    protocol::encode_command(&mut request, &["CLIENT", "INFO"]);
    protocol::encode_command(&mut request, &["GET", "large"]);
    client.write_all(&request).expect("the server reads");
    client.conn.send_close_notify();
    client.flush().expect("the server reads");
    client.sock.shutdown(Shutdown::Write).expect("a socket");
    let mut replies = Vec::new();
    if let Err(error) = client.read_to_end(&mut replies) {
        panic!("{error} behind {} bytes", replies.len());
    }
    let port = client.sock.local_addr().expect("a socket").port();
    let head = String::from_utf8_lossy(replies.get(..200).expect("replies")).into_owned();
    assert!(head.starts_with("+OK\r\n$") && head.contains(&format!(" addr=127.0.0.1:{port} ")), "{head}");
    assert!(replies.ends_with(&[&value[..], b"\r\n"].concat()), "{} bytes", replies.len());
}

/// Without TLS, all but the first of these replies would go from the store to the socket.
#[test]
#[ignore = "needs the program openssl"]
fn repeated_reads_of_a_large_value_are_encrypted() {
    for kind in LOOPS {
        let server = Server::start("no", kind);
        let mut client = server.connect(server.resp, false).expect("it listens");
        let value: Vec<u8> = (0..300_000).map(|at| (at % 251) as u8).collect();
        let mut check = |command: &[&[u8]], expected: &[u8]| {
            let (mut request, mut reply) = (Vec::new(), vec![0; expected.len()]);
            protocol::encode_command(&mut request, command);
            client.write_all(&request).expect("the server reads");
            client.read_exact(&mut reply).expect("a reply");
            assert!(reply == expected, "{kind}");
        };
        check(&[b"SET", b"large", &value], b"+OK\r\n");
        (0..3).for_each(|_| check(&[b"GET", b"large"], &[b"$300000\r\n", &value[..], b"\r\n"].concat()));
    }
}

#[test]
#[ignore = "needs the program openssl"]
fn a_new_certificate_is_noticed() {
    let server = Server::start("no", LOOPS[0]);
    let certificate = || {
        let mut client = server.connect(server.resp, false)?;
        client.write_all(b"PING\r\n").ok()?;
        client.read_exact(&mut [0; 7]).ok()?;
        client.conn.peer_certificates()?.first().map(|certificate| certificate.to_vec())
    };
    let mut old_client = server.connect(server.resp, false).expect("it listens");
    old_client.write_all(b"PING\r\n").expect("the server reads");
    let old = certificate().expect("a connection");
    // What cannot be used changes nothing.
    std::fs::write(server.process.dir.path().join("node.crt"), "rubbish").expect("a file");
    assert_eq!(certificate(), Some(old.clone()));
    certify(server.process.dir.path(), "node");
    let changed = Wait::begin();
    while certificate().expect("a connection") == old {
        assert!(changed.has_time_left(), "the old certificate is still in use");
    }
    old_client.read_exact(&mut [0; 7]).expect("connections stay as they are");
    old_client.sock.set_nonblocking(true).expect("a socket");
    let more = old_client.read(&mut [0; 1]).map_err(|error| error.kind());
    assert_eq!(more, Err(ErrorKind::WouldBlock), "it is open");
}

#[test]
#[ignore = "needs the program openssl"]
fn config_set_loads_a_key_that_could_not_be_read_before() {
    let server = Server::start("no", LOOPS[0]);
    let certificate = || {
        let mut client = server.connect(server.resp, false).expect("it listens");
        client.conn.complete_io(&mut client.sock).expect("a handshake");
        client.conn.peer_certificates().expect("a chain")[0].to_vec()
    };
    let reload = || server.ask(server.resp, false, b"CONFIG SET tls-key-file node.key\r\n", 4);
    let old = certificate();
    certify(server.process.dir.path(), "node");
    let [key, away] = ["node.key", "away.key"].map(|name| server.process.dir.path().join(name));
    std::fs::rename(&key, &away).expect("a file");
    assert_eq!(reload(), Some(b"-ERR".to_vec()));
    std::fs::rename(&away, &key).expect("a file");
    assert_eq!(reload(), Some(b"+OK\r".to_vec()));
    assert_ne!(certificate(), old);
}

#[test]
#[ignore = "needs the program openssl"]
fn import_uses_tls_to_source_and_target() {
    let (source, target) = (Server::start("yes", LOOPS[0]), Server::start("no", LOOPS[1]));
    assert_eq!(source.ask(source.resp, true, b"SET moved over\r\n", 5), Some(b"+OK\r\n".to_vec()));
    let authorities =
        [&source, &target].map(|server| std::fs::read(server.process.dir.path().join("ca.crt")));
    let authorities = authorities.map(|file| file.expect("a certificate")).concat();
    std::fs::write(source.process.dir.path().join("both.crt"), authorities).expect("a file");
    let url = |server: &Server| format!("rediss://localhost:{}", server.resp);
    let import = |trusted: &str| {
        let (from, to) = (url(&source), url(&target));
        let words = ["import", &from, "--scan", "--flush", "--to", &to, "--cacert", trusted];
        let identity = ["--cert", "client.crt", "--key", "client.key"];
        program()
            .current_dir(&source.process.dir)
            .args(words)
            .args(identity)
            .output()
            .expect("the binary runs")
    };
    let stderr = String::from_utf8_lossy(&import("ca.crt").stderr).into_owned();
    assert!(stderr.contains("invalid peer certificate"), "{stderr}");
    let output = import("both.crt");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(target.ask(target.resp, false, b"GET moved\r\n", 10), Some(b"$4\r\nover\r\n".to_vec()));
}

/// Replies that end with the session, not with a connection that is cut off.
fn rest(client: &mut StreamOwned<ClientConnection, TcpStream>) -> Vec<u8> {
    let mut replies = Vec::new();
    client.read_to_end(&mut replies).expect("it says that it ends");
    replies
}

#[test]
#[ignore = "needs the program openssl"]
fn the_last_reply_is_followed_by_the_end_of_the_session() {
    for kind in LOOPS {
        let server = Server::start("no", &format!("{kind} --maxclients 2 --io-threads 1"));
        let mut client = server.connect(server.resp, false).expect("it listens");
        client.write_all(b"PING\r\nQUIT\r\nPING\r\n").expect("the server reads");
        assert_eq!(rest(&mut client), b"+PONG\r\n+OK\r\n", "{kind}");

        let mut others: Vec<_> =
            (0..2).map(|_| server.connect(server.resp, false).expect("it listens")).collect();
        for other in &mut others {
            other.write_all(b"PING\r\n").expect("the server reads");
            other.read_exact(&mut [0; 7]).expect("the server answers");
        }
        let mut one_too_many = server.connect(server.resp, false).expect("it listens");
        one_too_many.conn.complete_io(&mut one_too_many.sock).expect("a handshake");
        assert_eq!(rest(&mut one_too_many), b"-ERR max number of clients reached\r\n", "{kind}");
    }
}

#[test]
#[ignore = "needs the program openssl"]
fn records_may_arrive_in_any_pieces() {
    for kind in LOOPS {
        let server = Server::start("no", kind);
        let mut client = server.connect(server.resp, false).expect("it listens");
        client.write_all(b"PING\r\n").expect("the server reads");
        client.read_exact(&mut [0; 7]).expect("the server answers");
        client.sock.set_nodelay(true).expect("a socket");
        // One command in three records, which come byte by byte, with the first half of a fourth.
        for piece in [&b"*2\r\n$4\r\nEC"[..], b"HO\r\n$5\r\nhe", b"llo\r\n", b"PING\r\n"] {
            client.conn.writer().write_all(piece).expect("room");
        }
        let mut records = Vec::new();
        while client.conn.wants_write() {
            client.conn.write_tls(&mut records).expect("a vector");
        }
        let (first, last) = records.split_at(records.len() - 10);
        first.iter().for_each(|byte| client.sock.write_all(&[*byte]).expect("the server reads"));
        let mut reply = [0; 11];
        client.read_exact(&mut reply).expect("the server answers");
        assert_eq!(&reply, b"$5\r\nhello\r\n", "{kind}");
        client.sock.write_all(last).expect("the server reads");
        let mut reply = [0; 7];
        client.read_exact(&mut reply).expect("the server answers");
        assert_eq!(&reply, b"+PONG\r\n", "{kind}");

        // What is no record ends this connection, and no other.
        client.sock.write_all(&[0xff; 100]).expect("the server reads");
        assert!(client.read(&mut [0; 1]).is_err(), "{kind}: an alert");
        assert_eq!(server.ask(server.resp, false, b"PING\r\n", 7), Some(b"+PONG\r\n".to_vec()));
    }
}

#[test]
#[ignore = "needs the program openssl"]
fn a_client_that_does_not_read_is_disconnected_and_blocks_no_other() {
    for kind in LOOPS {
        let server = Server::start("no", &format!("{kind} --io-threads 1"));
        let limit = b"CONFIG SET client-output-buffer-limit 'normal 20mb 0 0'\r\n";
        assert_eq!(server.ask(server.resp, false, limit, 5), Some(b"+OK\r\n".to_vec()));
        let mut request = Vec::new();
        protocol::encode_command(&mut request, &[&b"SET"[..], b"large", &vec![b'v'; 1 << 20]]);
        assert_eq!(server.ask(server.resp, false, &request, 5), Some(b"+OK\r\n".to_vec()));
        let mut client = server.connect(server.resp, false).expect("it listens");
        for _ in 0..4 {
            if client.write_all(&b"GET large\r\n".repeat(10)).is_err() {
                break;
            }
            assert_eq!(server.ask(server.resp, false, b"PING\r\n", 7), Some(b"+PONG\r\n".to_vec()));
        }
        let clients = || {
            let mut other = server.connect(server.resp, false).expect("it listens");
            other.write_all(b"CLIENT LIST\r\nQUIT\r\n").expect("the server reads");
            String::from_utf8(rest(&mut other)).expect("text").matches(" addr=").count()
        };
        let cut_off = Wait::begin();
        while clients() > 1 {
            assert!(cut_off.has_time_left(), "{kind}: it is still there");
        }
        let mut rest = Vec::new();
        assert!(client.read_to_end(&mut rest).is_err(), "{kind}: {} bytes and a proper end", rest.len());
        assert!(rest.len() < 30 << 20, "{kind}: {} bytes", rest.len());
    }
}

#[test]
#[ignore = "needs the program openssl"]
fn backup_and_restore_speak_tls() {
    for more in LOOPS {
        let server = Server::start("yes", more);
        let check = |request: &[u8], reply: &[u8]| {
            assert_eq!(server.ask(server.resp, true, request, reply.len()).as_deref(), Some(reply));
        };
        let run = |words: &str| {
            let words = format!(
                "{words} rediss://localhost:{} --cacert ca.crt --cert client.crt --key client.key",
                server.resp
            );
            let output = program()
                .current_dir(&server.process.dir)
                .args(words.split(' '))
                .output()
                .expect("the binary runs");
            assert!(output.status.success(), "{output:?}");
        };
        check(b"SETRANGE long 4999999 x\r\n", b":5000000\r\n");
        run("backup file --from");
        check(b"FLUSHALL\r\n", b"+OK\r\n");
        run("restore file --to");
        check(b"STRLEN long\r\n", b":5000000\r\n");
    }
}

#[test]
#[ignore = "needs the program openssl"]
fn a_version_1_certificate_is_explained() {
    const VERSION_3: [u8; 5] = [0xa0, 3, 2, 1, 2];
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = |name| dir.path().join(name);
    openssl(dir.path(), &format!("{NEW_KEY} -x509 -subj /CN=old -keyout key -outform DER -out der"));
    // Which flags make a v1 certificate depends on the version of openssl.
    let mut der = std::fs::read(file("der")).expect("a certificate");
    let version = der.windows(5).position(|bytes| bytes == VERSION_3).expect("a version");
    der[version + 4] = 0;
    std::fs::write(file("der"), der).expect("written");
    openssl(dir.path(), "x509 -inform DER -in der -out crt");
    let text = "tls-port 1\ntls-cert-file crt\ntls-key-file key\ntls-auth-clients no";
    std::fs::write(file("conf"), text).expect("written");
    let output = program().current_dir(&dir).args(["config", "check", "conf"]).output().expect("it runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(errors.contains("tls-cert-file crt: the certificate is X.509 v1"), "{errors}");
}

#[test]
#[ignore = "needs the program openssl"]
fn the_shard_port_of_a_node_without_a_plain_port_uses_tls() {
    for backend in LOOPS {
        let [port, ..] = free_ports();
        let server = Server::start("yes", &format!("{backend} --shard-port {port}"));
        let reply = b"$30\r\n# Cluster\r\ncluster_enabled:1";
        assert_eq!(server.ask(port, true, b"INFO cluster\r\n", reply.len()), Some(reply.to_vec()));
        assert_eq!(server.ask(port, false, b"PING\r\n", 7), None);
    }
}
