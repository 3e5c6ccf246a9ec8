//! Clients: connections that write commands and read replies.

pub(crate) use super::platform::SHARD_PORT;
use super::{Cluster, PATIENCE};
use node::{SlabId, Worker};
use protocol::Value;
use std::collections::VecDeque;
use stdx::Random;

/// A client's number.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ClientId(usize);

/// A connection.
pub(crate) struct Client {
    node: usize,
    worker: usize,
    pub(crate) key: SlabId,
    /// Written and not yet read by the node.
    outgoing: Vec<u8>,
    /// Received and not yet a whole reply.
    incoming: Vec<u8>,
    replies: VecDeque<Value>,
    pub(crate) is_open: bool,
    /// What it gets is not decoded.
    is_raw: bool,
    /// It leaves its replies with its node.
    has_stopped_reading: bool,
    /// What it writes reaches its node in one piece.
    writes_at_once: bool,
}

impl Client {
    pub(crate) fn is_at(&self, node: usize, worker: usize) -> bool {
        self.is_open && (self.node, self.worker) == (node, worker)
    }

    /// The process of that node has ended.
    pub(crate) fn lose(&mut self, node: usize) {
        self.is_open &= self.node != node;
    }

    pub(crate) fn write_to(&mut self, worker: &mut Worker, random: &mut Random) {
        if self.outgoing.is_empty() || worker.is_choked(self.key) {
            return;
        }
        let len = self.outgoing.len();
        let is_cut = !self.writes_at_once && random.chance(0.2);
        let cut = if is_cut { random.below(len as u64) as usize } else { len };
        if let Some(input) = worker.input(self.key) {
            input.extend(self.outgoing.drain(..cut));
            worker.process(self.key);
        }
    }

    pub(crate) fn read_from(&mut self, worker: &mut Worker) {
        if self.has_stopped_reading {
            return;
        }
        if let Some(output) = worker.output(self.key) {
            self.incoming.append(output);
        }
        worker.trim(self.key);
        while !self.is_raw
            && let Some((value, len)) = protocol::decode(&self.incoming).expect("nodes write valid replies")
        {
            self.incoming.drain(..len);
            self.replies.push_back(value);
        }
        if worker.is_closing(self.key) {
            worker.closed(self.key);
            self.is_open = false;
        }
    }
}

impl Cluster {
    /// Connects a client to a worker of a node.
    pub(crate) fn connect(&mut self, node: usize) -> ClientId {
        self.connect_to(node, 1)
    }

    /// A new client of this local port.
    pub(crate) fn connect_to(&mut self, node: usize, port: u16) -> ClientId {
        let worker = self.random.below(self.setup.workers as u64) as usize;
        let addr = format!("127.0.0.1:{}", 9 + self.clients.len());
        let accepted = self.nodes[node].workers[worker].accept(addr, format!("127.0.0.1:{port}"), 0);
        self.clients.push(Client {
            node,
            worker,
            key: accepted.expect("fewer clients than the limit"),
            outgoing: Vec::new(),
            incoming: Vec::new(),
            replies: VecDeque::new(),
            is_open: true,
            is_raw: false,
            has_stopped_reading: false,
            writes_at_once: false,
        });
        ClientId(self.clients.len() - 1)
    }

    /// Closes the connection of a client.
    pub(crate) fn close(&mut self, client: ClientId) {
        let client = &mut self.clients[client.0];
        client.is_open = false;
        self.nodes[client.node].workers[client.worker].closed(client.key);
    }

    /// Whether its node has read all that a client has written.
    pub(crate) fn has_arrived(&self, client: ClientId) -> bool {
        self.clients[client.0].outgoing.is_empty()
    }

    /// Whether its node has stopped reading from a client.
    pub(crate) fn is_choked(&self, client: ClientId) -> bool {
        let client = &self.clients[client.0];
        self.nodes[client.node].workers[client.worker].is_choked(client.key)
    }

    /// Whether its node wants the connection of a client to be closed.
    pub(crate) fn is_closed(&self, client: ClientId) -> bool {
        let client = &self.clients[client.0];
        self.nodes[client.node].workers[client.worker].is_closing(client.key)
    }

    /// Writes a command whose arguments are separated by spaces.
    pub(crate) fn send(&mut self, client: ClientId, command: &str) {
        let words: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
        self.send_words(client, &words);
    }

    /// Has its worker run a command at once, by the map and the time with which its last turn began.
    pub(crate) fn send_within_turn(&mut self, client: ClientId, command: &str) {
        self.write_at_once(client);
        self.send(client, command);
        let client = &mut self.clients[client.0];
        client.write_to(&mut self.nodes[client.node].workers[client.worker], &mut self.random);
    }

    /// Writes a command.
    pub(crate) fn send_words(&mut self, client: ClientId, words: &[&[u8]]) {
        protocol::encode_command(&mut self.clients[client.0].outgoing, words);
    }

    /// From now on, the node of a client reads all that it has written in one piece.
    pub(crate) fn write_at_once(&mut self, client: ClientId) {
        self.clients[client.0].writes_at_once = true;
    }

    /// From now on, a client reads nothing.
    pub(crate) fn stop_reading(&mut self, client: ClientId) {
        self.clients[client.0].has_stopped_reading = true;
    }

    /// What a client has got since the last call. From the first on, that need not be replies.
    pub(crate) fn take_bytes(&mut self, client: ClientId) -> Vec<u8> {
        self.clients[client.0].is_raw = true;
        std::mem::take(&mut self.clients[client.0].incoming)
    }

    /// The next reply, if there is one.
    pub(crate) fn reply(&mut self, client: ClientId) -> Option<Value> {
        self.clients[client.0].replies.pop_front()
    }

    /// The next reply.
    pub(crate) fn wait(&mut self, client: ClientId) -> Value {
        let deadline = self.now() + PATIENCE;
        loop {
            if let Some(value) = self.reply(client) {
                return value;
            }
            assert!(self.now() < deadline, "no reply (seed {})", self.setup.seed);
            self.round();
        }
    }

    /// Writes a command and returns its reply.
    pub(crate) fn call(&mut self, client: ClientId, command: &str) -> Value {
        self.send(client, command);
        self.wait(client)
    }

    /// Writes a command and compares its reply, as text.
    pub(crate) fn check(&mut self, client: ClientId, command: &str, expected: &str) {
        let reply = self.call(client, command);
        assert_eq!(text(&reply), expected, "{command} (seed {})", self.setup.seed);
    }
}

/// A reply as one line: `OK`, `(3)`, `"bytes"`, `nil`, `[a b]`, and errors from their dash on.
pub(crate) fn text(value: &Value) -> String {
    let lossy = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match value {
        Value::Simple(bytes) => lossy(bytes),
        Value::Error(bytes) => format!("-{}", lossy(bytes)),
        Value::Integer(number) => format!("({number})"),
        Value::Bulk(bytes) => format!("\"{}\"", lossy(bytes)),
        Value::Verbatim { text, .. } => lossy(text),
        Value::Null | Value::NullArray => "nil".into(),
        Value::Array(items) | Value::Push(items) | Value::Set(items) => {
            format!("[{}]", items.iter().map(text).collect::<Vec<_>>().join(" "))
        }
        other => format!("{other:?}"),
    }
}

/// The code of an error reply, such as `INDOUBT`; empty for anything else.
pub(crate) fn code(value: &Value) -> String {
    match value {
        Value::Error(bytes) => {
            let text = String::from_utf8_lossy(bytes);
            text.split(' ').next().unwrap_or_default().to_owned()
        }
        _ => String::new(),
    }
}
