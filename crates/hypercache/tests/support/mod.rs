//! Helpers for tests with real processes: the binary, free ports, waits, and a client with text replies.

use harness::resp_client::{Reply, RespClient};
use std::net::Ipv4Addr;
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;
use stdx::{Clock, Mono};

/// Longest a test waits for anything.
const WAIT_MAX: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(20);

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

/// For RESP, HTTP and gossip.
pub(crate) fn free_ports() -> [u16; 3] {
    harness::ports::free_ports(3).expect("free ports").try_into().expect("three were asked for")
}

/// A connection.
pub(crate) struct Client(RespClient);

impl Client {
    /// A connection to this port, if it is open.
    pub(crate) fn connect(port: u16) -> Option<Client> {
        RespClient::connect((Ipv4Addr::LOCALHOST, port).into(), WAIT_MAX).ok().map(Client)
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
        self.0.send(bytes)
    }

    /// The next reply, in the form of [`Client::ask`].
    pub(crate) fn reply(&mut self) -> String {
        self.0.receive().map_or_else(|_| "-closed".to_owned(), text)
    }
}

fn text(reply: Reply) -> String {
    match reply {
        Reply::Simple(text) => text,
        Reply::Error(text) => format!("-{text}"),
        Reply::Integer(number) => number.to_string(),
        Reply::Bulk(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Reply::Nil => "(nil)".to_owned(),
        Reply::Array(all) => all.into_iter().map(text).collect::<Vec<_>>().join(" "),
    }
}
