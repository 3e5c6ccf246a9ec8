//! A real node behind the HTTP port.

use super::auth::Gate;
use super::backend::{Backend, Place, Respond};
use super::figures::{CommandFigures, Figures, FilterFigures, Lag};
use commands::acl::{Refused, User};
use node::stats::{Counter, bound_of};
use node::{Call, Pipe, Reservation, Shared, Waker, Words};
use protocol::Version;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The database of the cache API.
pub(crate) const DB: u8 = 0;
/// What a witness answers to every command.
const WITNESS: &str = "WITNESS this node is a witness: it holds no data and serves none, ask another member";

/// A node's shared state as a [`Backend`].
pub struct NodeBackend {
    shared: Arc<Shared>,
    next_worker: AtomicUsize,
    is_witness: bool,
    marks_json: bool,
    serves_plaintext: bool,
    cors_origins: Vec<String>,
}

impl NodeBackend {
    /// Commands go to the workers in turn, or are refused if the node is a witness.
    pub fn new(shared: Arc<Shared>, is_witness: bool) -> NodeBackend {
        NodeBackend {
            shared,
            next_worker: AtomicUsize::new(0),
            is_witness,
            marks_json: true,
            serves_plaintext: true,
            cors_origins: Vec::new(),
        }
    }

    /// Sets `http-json-mark`, which is on by default.
    #[must_use]
    pub fn with_json_mark(self, marks_json: bool) -> NodeBackend {
        NodeBackend { marks_json, ..self }
    }

    /// Sets `http-plaintext`, which is on by default.
    #[must_use]
    pub fn with_plaintext(self, serves_plaintext: bool) -> NodeBackend {
        NodeBackend { serves_plaintext, ..self }
    }

    /// Sets `http-cors-origins`, of which there are none by default.
    #[must_use]
    pub fn with_cors_origins(self, cors_origins: Vec<String>) -> NodeBackend {
        NodeBackend { cors_origins, ..self }
    }

    fn post(
        &self,
        client: Option<SocketAddr>,
        user: &Arc<User>,
        words: &[&[u8]],
        has_room: bool,
        respond: Respond,
    ) {
        if self.is_witness {
            return respond(format!("-{WITNESS}\r\n").into_bytes());
        }
        let worker = self.next_worker.fetch_add(1, Ordering::Relaxed);
        let user = Some(Arc::clone(user));
        let words = Words::copy_of(words);
        self.shared.call_for(
            client,
            worker,
            Call { user, db: DB, version: Version::Resp2, words, has_room, respond },
        );
    }

    fn commands(&self) -> Vec<CommandFigures> {
        let stats = self.shared.stats();
        let index_of = |name: &str| commands::table::all().iter().position(|row| row.name == name);
        let ran = stats.commands().into_iter().filter(|command| command.is_used_here());
        ran.map(|command| {
            let (buckets, calls, nanos) =
                index_of(command.name).map_or_else(Default::default, |at| stats.buckets(at));
            let counted = buckets.iter().enumerate().filter(|(_, count)| **count > 0);
            CommandFigures {
                name: command.name.to_ascii_lowercase(),
                calls,
                nanos,
                failed: command.failed_calls,
                rejected: command.rejected_calls,
                buckets: counted.map(|(bucket, count)| (bound_of(bucket), *count)).collect(),
            }
        })
        .collect()
    }

    fn lags(&self) -> Vec<Lag> {
        let map = self.shared.map();
        let lags = self.shared.replication_lag().into_iter();
        lags.map(|(node, (records, not_streaming))| {
            let name = map.members.get(&node).map(|member| member.name.clone());
            Lag {
                peer: name.unwrap_or_else(|| format!("{:x}", node.0)),
                records,
                not_streaming: not_streaming as u64,
            }
        })
        .collect()
    }
}

impl Backend for NodeBackend {
    #[inline]
    fn read_now(&self, key: &[u8]) -> Option<Option<Vec<u8>>> {
        self.shared.read_now(DB, key)
    }

    fn place_of(&self, key: &[u8]) -> Place {
        let place = self.shared.place_of(key);
        Place { primary_name: place.primary_name, local: place.local }
    }

    fn call(&self, user: &Arc<User>, words: &[&[u8]], respond: Respond) {
        self.post(None, user, words, false, respond);
    }

    fn call_with_room(&self, user: &Arc<User>, words: &[&[u8]], respond: Respond) {
        self.post(None, user, words, true, respond);
    }

    #[inline]
    fn read_now_for(&self, client: SocketAddr, key: &[u8]) -> Option<Option<Vec<u8>>> {
        self.shared.read_now_for(Some(client), DB, key)
    }

    fn call_for(
        &self,
        client: SocketAddr,
        user: &Arc<User>,
        words: &[&[u8]],
        has_room: bool,
        respond: Respond,
    ) {
        self.post(Some(client), user, words, has_room, respond);
    }

    fn connect(&self, user: &User, peer: SocketAddr) -> Result<Pipe, &'static str> {
        if self.is_witness {
            return Err(WITNESS);
        }
        let worker = self.next_worker.fetch_add(1, Ordering::Relaxed);
        Ok(Pipe::open(Arc::clone(&self.shared), worker, user.name(), peer))
    }

    fn databases(&self) -> Vec<(u8, Option<String>)> {
        let stores = self.shared.stores();
        let numbered = self.shared.dialect().databases();
        let all = (0..=u8::MAX).map(|db| (db, stores.of_db(db).map(|store| store.name.clone())));
        all.filter(|(db, name)| name.is_some() || u16::from(*db) < numbered).collect()
    }

    fn log_at_primary(&self, key: &[u8], command: &str, correlation_id: &str) {
        self.shared.log_at_primary(key, command, correlation_id);
    }

    fn reserve(&self, bytes: u64, waker: Waker) -> Option<Reservation> {
        self.shared.reserve(bytes, || waker)
    }

    fn marks_json(&self) -> bool {
        self.marks_json
    }

    fn serves_plaintext(&self) -> bool {
        self.serves_plaintext
    }

    fn cors_origins(&self) -> Vec<String> {
        self.cors_origins.clone()
    }

    fn figures(&self) -> Figures {
        let stats = self.shared.stats();
        let info = self.shared.info();
        Figures {
            items: info.keyspace.iter().map(|database| database.keys).sum(),
            info,
            held_back: stats.total(Counter::HeldBack),
            in_doubt: stats.total(Counter::InDoubt),
            full_syncs: stats.total(Counter::FullSyncs),
            transit_budget: Some(self.shared.transit_budget())
                .filter(|bytes| *bytes != u64::MAX)
                .unwrap_or(0),
            backups: self.shared.backup_stats(),
            commands: self.commands(),
            lags: self.lags(),
        }
    }

    fn directories_set_aside(&self) -> u64 {
        self.shared.paths_set_aside().len() as u64
    }

    fn filters(&self) -> FilterFigures {
        FilterFigures { held: self.shared.filters_as_primary(), syncs: self.shared.syncs() }
    }
}

/// A node's users as a [`Gate`].
pub struct UsersGate(pub Arc<Shared>);

impl Gate for UsersGate {
    fn guest(&self) -> Option<Arc<User>> {
        Some(Arc::clone(self.0.users().default_user())).filter(|user| user.is_open())
    }

    fn knows(&self, user: &[u8]) -> bool {
        self.0.users().get(user).is_some()
    }

    fn refused(&self, refused: Refused) {
        self.0.note_refused(refused);
    }

    fn denied(&self, command: &commands::Command, refused: Refused) {
        self.0.note_denied(command, refused);
    }

    fn refuses(&self, peer: IpAddr) -> bool {
        self.0.refuses(peer)
    }

    fn admits(&self, user: &[u8], password: &[u8]) -> Option<Arc<User>> {
        self.0.users().authenticate(user, password)
    }
}
