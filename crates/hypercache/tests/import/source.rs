//! A mock primary, which sends a given snapshot and then the commands that a test names.

use parking_lot::Mutex;
use protocol::Value;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

pub(crate) struct Source {
    pub(crate) port: u16,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    snapshot: Vec<u8>,
    stream: Vec<u8>,
    replica: Option<TcpStream>,
    knows_version: bool,
    /// The reply to CLUSTER SLOTS; empty without a cluster.
    cluster: String,
    own_slots: String,
    /// The version of its JSON module, as INFO shows it.
    json_version: u32,
}

impl Source {
    pub(crate) fn start(snapshot: &[u8]) -> Source {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let port = listener.local_addr().expect("it is bound").port();
        let state = Arc::new(Mutex::new(State { snapshot: snapshot.to_vec(), ..State::default() }));
        let source = Source { port, state: Arc::clone(&state) };
        std::thread::spawn(move || {
            for connection in listener.incoming().map_while(Result::ok) {
                let state = Arc::clone(&state);
                std::thread::spawn(move || serve(connection, &state));
            }
        });
        source
    }

    /// Two primaries: the first holds `b` = 1, and the second `a` = 2.
    pub(crate) fn cluster() -> [Source; 2] {
        let sources =
            [b"REDIS0004\0\x01b\x011\xff", b"REDIS0004\0\x01a\x012\xff"].map(|it| Source::start(it));
        let mut reply = "*2".to_owned();
        for (source, (first, last)) in sources.iter().zip([(0, 8191), (8192, 16383)]) {
            reply += &format!("\r\n*3\r\n:{first}\r\n:{last}\r\n*2\r\n$9\r\n127.0.0.1\r\n:{}", source.port);
            source.set_slots(&format!("{first}-{last}"));
        }
        sources.iter().for_each(|source| source.state.lock().cluster.clone_from(&reply));
        sources
    }

    pub(crate) fn set_slots(&self, slots: &str) {
        self.state.lock().own_slots = slots.to_owned();
    }

    pub(crate) fn set_json_version(&self, version: u32) {
        self.state.lock().json_version = version;
    }

    /// Appends a command to the replication stream.
    pub(crate) fn write(&self, command: &str) {
        let mut bytes = Vec::new();
        protocol::encode_command(&mut bytes, &command.split(' ').collect::<Vec<_>>());
        let mut state = self.state.lock();
        state.stream.extend(&bytes);
        if let Some(replica) = &mut state.replica {
            replica.write_all(&bytes).expect("the import follows");
        }
    }
}

fn serve(mut connection: TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let mut input = Vec::new();
    let mut byte = [0];
    let bulk = |text: String| format!("${}\r\n{text}", text.len());
    loop {
        connection.read_exact(&mut byte)?;
        input.extend(byte);
        let Ok(Some((Value::Array(words), _))) = protocol::decode(&input) else { continue };
        input.clear();
        let words: Vec<&[u8]> = words.iter().filter_map(Value::as_bytes).collect();
        let mut state = state.lock();
        let is_valkey = state.snapshot.starts_with(b"VALKEY");
        let reply = match words[..] {
            [b"REPLCONF", b"ACK", _] => continue,
            [b"REPLCONF", b"version", _] if is_valkey => {
                state.knows_version = true;
                "+OK".to_owned()
            }
            [b"PING"] | [b"REPLCONF", b"capa", ..] => "+OK".to_owned(),
            // To SCAN, it holds one array.
            [b"SELECT", b"0"] => "+OK".to_owned(),
            [b"DBSIZE"] | [b"PTTL", _] => ":1".to_owned(),
            [b"SCAN", ..] => "*2\r\n$1\r\n0\r\n*1\r\n$4\r\nring".to_owned(),
            [b"DUMP", _] => bulk(format!("\x1c{}", "\0".repeat(12))),
            [b"EXISTS", key] => format!(":{}", u8::from(key == b"theirs")),
            [b"INFO", b"modules"] => bulk(format!("module:name=ReJSON,ver={},api=1", state.json_version)),
            [b"INFO"] => bulk(format!("cluster_enabled:{}", u8::from(!state.cluster.is_empty()))),
            [b"INFO", _] => bulk(format!("master_repl_offset:{}", state.stream.len())),
            [b"CLUSTER", b"SLOTS"] => state.cluster.clone(),
            [b"CLUSTER", b"NODES"] => {
                bulk(format!("id :0 myself,master - 0 0 1 connected {}", state.own_slots))
            }
            [b"PSYNC", ..] if is_valkey && !state.knows_version => return Ok(()),
            [b"PSYNC", ..] => {
                let head = format!("+FULLRESYNC id 0\r\n${}\r\n", state.snapshot.len());
                connection.write_all(&[head.as_bytes(), &state.snapshot, &state.stream].concat())?;
                state.replica = Some(connection.try_clone()?);
                continue;
            }
            _ => "-ERR unknown command".to_owned(),
        };
        connection.write_all(format!("{reply}\r\n").as_bytes())?;
    }
}
