//! Helpers for tests with real processes: the binary, free ports, waits, and a client with text replies.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::process::{Child, Command, ExitStatus};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use stdx::{Clock, Mono, Random};

/// Longest a test waits for anything.
const WAIT_MAX: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(20);
/// Ports to choose from.
const PORTS: u64 = 18_000;

/// A wait that has an end.
pub(crate) struct Wait(Clock, Mono);

impl Wait {
    /// Begins now.
    pub(crate) fn begin() -> Wait {
        let clock = Clock::system();
        let now = clock.mono();
        Wait(clock, now)
    }

    /// Pauses; false once it has taken too long.
    pub(crate) fn has_time_left(&self) -> bool {
        std::thread::sleep(PAUSE);
        self.0.mono().since(self.1) < WAIT_MAX
    }
}

/// The program, without directives from this environment.
pub(crate) fn program() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_hypercache"));
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("HYPERCACHE_")) {
        command.env_remove(name);
    }
    command
}

/// Waits for the end of a process.
pub(crate) fn wait(child: &mut Child) -> ExitStatus {
    let wait = Wait::begin();
    loop {
        match child.try_wait().expect("a child of ours") {
            Some(status) => return status,
            None if wait.has_time_left() => {}
            None => {
                child.kill().expect("a child of ours");
                panic!("it does not end");
            }
        }
    }
}

/// Ports below those that the kernel gives to outgoing connections, so that a restarted node finds its own
/// again. Each is given out once: it is free as long as its node is not there.
pub(crate) fn free_ports() -> [u16; 3] {
    static NEXT: LazyLock<AtomicU64> = LazyLock::new(|| AtomicU64::new(Random::system().below(PORTS)));
    let mut held = Vec::new();
    while held.len() < 3 {
        let port = 12_000 + (NEXT.fetch_add(1, Ordering::Relaxed) % PORTS) as u16;
        let address = (Ipv4Addr::LOCALHOST, port);
        if let (Ok(tcp), Ok(udp)) = (TcpListener::bind(address), UdpSocket::bind(address)) {
            held.push((port, tcp, udp));
        }
    }
    [held[0].0, held[1].0, held[2].0]
}

/// A connection.
pub(crate) struct Client(BufReader<TcpStream>);

impl Client {
    /// A connection to this port, if it is open.
    pub(crate) fn connect(port: u16) -> Option<Client> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok()?;
        stream
            .set_read_timeout(Some(WAIT_MAX))
            .and_then(|()| stream.set_nodelay(true))
            .expect("a plain socket");
        Some(Client(BufReader::new(stream)))
    }

    /// Sends a command and gives the reply as text: errors begin with `-`, `-closed` on a closed connection,
    /// elements of an array are joined by spaces.
    pub(crate) fn ask(&mut self, words: &[&str]) -> String {
        let mut bytes = Vec::new();
        protocol::encode_command(&mut bytes, words);
        match self.send(&bytes) {
            Ok(()) => self.reply(),
            Err(_) => "-closed".to_owned(),
        }
    }

    /// Sends commands that must be answered so.
    #[track_caller]
    pub(crate) fn check(&mut self, asked: &[(&str, &str)]) {
        for (command, expected) in asked {
            let words: Vec<_> = command.split(' ').collect();
            assert_eq!(self.ask(&words), *expected, "{command}");
        }
    }

    /// Sends encoded commands.
    pub(crate) fn send(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        self.0.get_mut().write_all(bytes)
    }

    /// The next reply, in the form of [`Client::ask`].
    pub(crate) fn reply(&mut self) -> String {
        let mut line = String::new();
        if self.0.read_line(&mut line).is_err() || line.is_empty() {
            return "-closed".to_owned();
        }
        let line = line.trim_end();
        let (kind, rest) = line.split_at(1);
        match kind {
            "+" | ":" => rest.to_owned(),
            "$" | "*" if rest == "-1" => "(nil)".to_owned(),
            "$" => {
                let length: usize = rest.parse().expect("a length");
                let mut bytes = vec![0; length + 2];
                self.0.read_exact(&mut bytes).expect("a whole reply");
                bytes.truncate(length);
                String::from_utf8_lossy(&bytes).into_owned()
            }
            "*" => {
                let length: usize = rest.parse().expect("a length");
                (0..length).map(|_| self.reply()).collect::<Vec<_>>().join(" ")
            }
            _ => line.to_owned(),
        }
    }
}
