//! The running server: opens the ports, starts the threads, and serves until it is told to stop.
//!
//! ```text
//! main thread     waits for SIGTERM, SIGINT, SHUTDOWN or the end of a graceful leave
//! io-0..n         RESP clients and data links, one event loop each; idle at a witness   (net)
//! control         gossip, Raft, leases, map, links' handshakes: one tokio thread        (control)
//! http-0..n       HTTP API, dashboard, metrics, TLS of clients and of data links: tokio (http-api, net)
//! aof-writer      writes and syncs the append-only log, if there is one                 (durability)
//! aof-sync        syncs it once a second, with appendfsync everysec                     (durability)
//! aof-saver       snapshots                                                             (durability)
//! background      trains dictionaries, once values are compressed                       (node)
//! standby         follows the source of a standby, with standby-link                    (tools)
//! backups         takes scheduled backups                                               (tools)
//! ```
//!
//! Control has a thread of its own so that no load of clients delays a lease renewal or a heartbeat.

mod advertise;
mod data;
mod files;
mod listeners;
pub(crate) mod redis_data;
mod site;
pub(crate) mod systemd;

use crate::open_files;
use crate::platform::{Ports, ServerPlatform};
use crate::shutdown::{Shutdown, Signals};
use config::{Acks, Config, Fsync};
use control::{Control, StartConfig};
use data::LoadingPage;
use durability::Persistence;
use http_api::{HttpState, NodeBackend, UsersGate};
use listeners::{Bound, TlsListeners};
use net::io;
use net::tls::{Session, Tls};
use node::{NodeConfig, Shared};
use process::logging;
use process::memory_thread::MemoryThread;
use process::usage::Allocator;
use sha2::{Digest, Sha256};
use socket2::Socket;
use std::error::Error;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Clock, NodeId};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinHandle;
use tokio_rustls::server::TlsStream;

/// Timeout for notifying the cluster of the shutdown.
const SHUTDOWN_NOTICE_MAX: Duration = Duration::from_secs(2);
/// How long a stopping process waits for its clients to take their replies, and the polling interval.
const DRAIN_MAX: Duration = Duration::from_secs(2);
const DRAIN_PERIOD: Duration = Duration::from_millis(2);

type AnyError = Box<dyn Error + Send + Sync>;
type HttpTask = JoinHandle<std::io::Result<()>>;

/// What would stop [`run`] although `config` is valid, as far as that shows without starting.
pub(crate) fn check(config: &Config) -> Vec<String> {
    let tls = config.tls.iter().flat_map(net::tls::check).map(|error| error.to_string());
    tls.chain(crate::platform::first_users(config).err()).chain(files::missing_directories(config)).collect()
}

fn prepare_memory(config: &Config) {
    if !config.disable_thp {
        process::allocator::allow_huge_pages();
    }
    if let Some(warning) =
        process::memory_limit::of_container().and_then(|bytes| config.memory_warning(bytes))
    {
        tracing::warn!("{warning}");
    }
}

/// Runs a node in the foreground; returns the exit code of the process.
pub fn run(mut config: Config, allocator: Allocator) -> Result<ExitCode, AnyError> {
    files::start_log(&config)?;
    prepare_memory(&config);
    let clock = Clock::system();
    let mut disk =
        control::disk::open(&config.dir, &config.node_id, &clock, || durability::make_room(&config))?;
    let node_id = disk.node_id;
    let bound = listeners::bind(&config)?;
    let _pid_file = files::write_pid(&config);
    let node = Node::new(&config, node_id, &bound, &clock, allocator)?;
    let Node { shared, platform, .. } = &node;

    // The last map on disk decides whether this directory may be used, before any client is served.
    let addresses = advertise::addresses(&config, node.ports, &clock)?;
    let last_map = cluster::raft::last_map(&disk.raft_log())?;
    control::refuse_copy(&last_map, disk.node_id, addresses.http)?;
    let users = shared.users();
    shared.follow_settings(&last_map);
    config.appendonly |= config.directives.appendonly();
    let persistence = Persistence::with_or_without_log(&config, shared)?;
    durability::miss_no_log(&config, disk.node_id, disk.log_kept.as_deref(), &last_map)?;
    platform.set_persistence(Arc::clone(&persistence));
    let redis_data = redis_data::Load::prepare(&config, &last_map, shared)?;
    platform.set_redis_data(redis_data.clone());

    let (wanted, link_requests) = mpsc::unbounded_channel();
    let threads = io::start(io_settings(&config), bound.resp, shared, wanted)?;
    platform.set_io(&threads);
    let http_runtime = http_runtime(&config)?;
    let page = LoadingPage { runtime: &http_runtime, listener: &bound.http, node_name: &config.node_id };
    let recovered = page.load_own_data(&config, &persistence, &last_map, node_id)?;
    disk.keep_log(config.appendonly.then_some(&config.appenddirname))?;

    let start = StartConfig {
        config: &config,
        users,
        disk,
        recovered,
        gossip_socket: bound.gossip,
        addresses,
        data: Arc::new(threads.handle()),
        link_requests,
        exit: Arc::clone(&node.exit),
    };
    // Signals are caught before the first write is served, but after a load, which they may cut short.
    let catch_signals = || http_runtime.block_on(async { Signals::catch() });
    let (signals, control) = if let Some(load) = redis_data {
        let control = ControlPlane::start(start, &node, &persistence)?;
        let progress = Arc::clone(&load);
        let run = || load.run(&config, threads.handle(), &persistence, catch_signals);
        match page.during(move || progress.bytes(), run) {
            Ok(signals) => (signals, control),
            Err(error) => {
                control.stop();
                threads.join();
                persistence.stop();
                return Err(error);
            }
        }
    } else {
        (catch_signals()?, ControlPlane::start(start, &node, &persistence)?)
    };

    let server = Server { control, http_runtime, threads, persistence, node, config };
    server.serve(bound.http, bound.over_tls, bound.further, addresses.http.ip(), signals)
}

/// Like [`run`], for the command line: the `warnings` about the configuration and a failure go to the log.
pub fn run_logged(config: Config, warnings: &[String], allocator: Allocator) -> ExitCode {
    let outcome = files::start_log(&config).and_then(|()| {
        warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        run(config, allocator)
    });
    outcome.unwrap_or_else(|error| {
        tracing::error!("{error}");
        if logging::has_file() {
            process::console::complain(&error);
        }
        ExitCode::FAILURE
    })
}

fn io_settings(config: &Config) -> io::Settings {
    io::Settings {
        threads: config.io_threads,
        keepalive: Duration::from_secs(config.directives.tcp_keepalive()),
        backend: config.io_backend,
    }
}

fn http_runtime(config: &Config) -> std::io::Result<Runtime> {
    Builder::new_multi_thread().worker_threads(config.io_threads).thread_name("http").enable_all().build()
}

/// The state that the threads of a node share. It exists before any of them starts.
struct Node {
    id: NodeId,
    shared: Arc<Shared>,
    platform: Arc<ServerPlatform>,
    shutdown: Arc<Shutdown>,
    /// Notified when the node has left its cluster.
    exit: Arc<Notify>,
    tls: Option<Arc<Tls>>,
    ports: Ports,
    http_connections_max: u32,
    allocator: Allocator,
}

impl Node {
    fn new(
        config: &Config,
        id: NodeId,
        bound: &Bound,
        clock: &Clock,
        allocator: Allocator,
    ) -> Result<Node, AnyError> {
        let ports = bound.ports;
        for (name, port) in [("http-port", ports.http), ("gossip-port", ports.gossip)] {
            config.directives.port_bound(name, port);
        }
        if bound.resp.is_some() {
            config.directives.port_bound("port", ports.resp);
        }
        let http_connections_max = open_files::prepare(config);
        let tls = Tls::load(config, clock)?;
        let shutdown = Arc::new(Shutdown::default());
        let platform = Arc::new(ServerPlatform::new(config, ports, Arc::clone(&shutdown), allocator)?);
        platform.set_tls(tls.clone());
        let node_config = NodeConfig {
            node: id,
            name: config.node_id.clone(),
            workers: config.io_threads,
            wait_for_in_sync: waits_for_commit(config),
            forward_timeout: config.forward_timeout,
            resp_port: ports.resp,
        };
        let platform_for_node: Arc<dyn node::Platform> = Arc::<ServerPlatform>::clone(&platform);
        let hash_key = hash_key(config.cluster_secret.expose());
        let shared = Shared::new(node_config, clock.clone(), platform_for_node, hash_key);
        let exit = Arc::default();
        Ok(Node { id, shared, platform, shutdown, exit, tls, ports, http_connections_max, allocator })
    }
}

/// The control plane and its thread.
struct ControlPlane {
    handle: Control,
    ended: watch::Sender<bool>,
    thread: std::thread::JoinHandle<()>,
}

impl ControlPlane {
    fn start(
        start: StartConfig<'_>,
        node: &Node,
        persistence: &Persistence,
    ) -> Result<ControlPlane, AnyError> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let heartbeat = start.config.raft_heartbeat;
        let handle = runtime.block_on(Control::start(start, Arc::clone(&node.shared)))?;
        node.platform.set_facts(Box::new(handle.clone()));
        let fenced = handle.clone();
        persistence.on_failure(Box::new(move |reason| fenced.fence(reason)));
        let (ended, may_end) = watch::channel(false);
        runtime.spawn(join_timers_at_rest(Arc::clone(&node.shared), heartbeat));
        let thread = drive_control(runtime, handle.clone(), may_end)?;
        Ok(ControlPlane { handle, ended, thread })
    }

    fn stop(self) {
        self.ended.send_replace(true);
        if self.thread.join().is_err() {
            tracing::error!("the control thread panicked");
        }
    }
}

/// A node whose data is loaded and whose threads run.
struct Server {
    control: ControlPlane,
    http_runtime: Runtime,
    threads: io::Threads,
    persistence: Arc<Persistence>,
    node: Node,
    config: Config,
}

impl Server {
    /// Serves the remaining ports until the node is asked to stop, then stops all threads.
    fn serve(
        self,
        http: TcpListener,
        over_tls: TlsListeners,
        further: Vec<Socket>,
        advertised: IpAddr,
        signals: Signals,
    ) -> Result<ExitCode, AnyError> {
        let Server { http_runtime, threads, node, config, .. } = &self;
        let shared = &node.shared;
        let [limited, resting, asked] = std::array::from_fn(|_| Arc::clone(shared));
        let _memory_thread = MemoryThread::start(
            node.allocator,
            !config.disable_thp,
            move || limited.limits().memory_bytes_max,
            move || resting.is_idle(resting.clock().mono()),
            move || asked.ask_for_free_pages(),
        );
        http_runtime.spawn(scan_for_big_keys(Arc::clone(shared)));
        if let Some(name) = config.directives.advertised_name() {
            http_runtime.spawn(advertise::watch(name, advertised));
        }
        let (close_http, http_closes) = watch::channel(false);
        let secured = serve_tls(node.tls.as_ref(), over_tls, http_runtime, threads.handle(), &http_closes);
        for listener in further {
            let _context = http_runtime.enter();
            net::accept::spawn(listener, threads.handle(), shared.clock().clone(), http_closes.clone())?;
        }
        let http_done = http_runtime.spawn(http_api::serve(http, secured, self.http_state(), http_closes));
        let local = site::start(shared, config, threads.handle())?;
        process::executable::release_pages();
        announce(config, node.ports);
        // Not only once the cluster is ready: the first of several nodes would block its own start.
        systemd::notify("READY=1");
        crate::daemon::report_ready();

        http_runtime.block_on(self.drain_at_shutdown(signals, &close_http, &http_done));
        local.stop();
        self.stop(http_done)
    }

    fn http_state(&self) -> HttpState {
        let Server { node, config, .. } = self;
        HttpState {
            backend: Arc::new(
                NodeBackend::new(Arc::clone(&node.shared), config.is_witness())
                    .with_json_mark(config.directives.http_json_mark())
                    .with_plaintext(config.directives.http_plaintext())
                    .with_cors_origins(config.directives.http_cors_origins()),
            ),
            admin: Arc::new(self.control.handle.clone()),
            gate: Arc::new(UsersGate(Arc::clone(&node.shared))),
            clock: node.shared.clock().clone(),
            node_name: config.node_id.clone(),
            node_id: control::hex::node(node.id),
            connections_max: node.http_connections_max,
            max_body: config.http_max_body,
            is_local: config.bind.is_loopback(),
        }
    }

    /// Waits for the request to stop, then hands the partitions over and answers the last commands.
    async fn drain_at_shutdown(
        &self,
        signals: Signals,
        close_http: &watch::Sender<bool>,
        http_done: &HttpTask,
    ) {
        let Node { shutdown, exit, tls, .. } = &self.node;
        let control = &self.control.handle;
        shutdown.wait(signals, exit, || control.hand_on_last_copies()).await;
        tracing::info!("stopping");
        systemd::notify("STOPPING=1");
        let finish = async {
            // Hand over first, so that other nodes execute the clients' commands from now on.
            control.hand_over_all().await;
            close_http.send_replace(true);
            if tokio::time::timeout(
                DRAIN_MAX,
                drain_clients(&self.threads.handle(), tls.as_deref(), http_done),
            )
            .await
            .is_err()
            {
                tracing::info!("disconnecting clients that have not read all their replies");
            }
        };
        shutdown.finish(finish).await;
        close_http.send_replace(true);
    }

    fn stop(self, http_done: HttpTask) -> Result<ExitCode, AnyError> {
        let Server { control, http_runtime, threads, persistence, node, config } = self;
        control.stop();
        match http_runtime.block_on(http_done) {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::error!(%error, "HTTP"),
            Err(error) => tracing::error!(%error, "HTTP"),
        }
        threads.join();
        persistence.stop();
        let saved = http_runtime.block_on(data::save_at_shutdown(&persistence, &config, &node.shutdown));
        http_runtime.shutdown_timeout(Duration::from_millis(100));
        saved?;
        tracing::info!("bye");
        Ok(ExitCode::SUCCESS)
    }
}

/// Whether replies wait for their writes to commit: on replicas, or on disk.
fn waits_for_commit(config: &Config) -> bool {
    let for_disk = config.appendonly && config.appendfsync == Fsync::Always;
    config.acks == Acks::Insync || for_disk
}

/// The seed of the key hash, the same on all nodes of a cluster. Without the secret, an attacker cannot
/// choose keys whose hashes collide.
fn hash_key(cluster_secret: &str) -> u64 {
    let digest = Sha256::new().chain_update(b"hypercache key hash").chain_update(cluster_secret).finalize();
    u64::from_le_bytes(*digest.first_chunk().expect("a digest has 32 bytes"))
}

/// The control plane has a dozen timers, and at rest a wake-up costs more than their work.
async fn join_timers_at_rest(shared: Arc<Shared>, heartbeat: Duration) {
    const PERIOD: Duration = Duration::from_millis(200);
    /// In a cluster, Raft's heartbeats may be late by this share of their interval.
    const HEARTBEAT_SHARE: u32 = 5;
    const SLACK_ALONE: Duration = Duration::from_millis(100);
    loop {
        let slack =
            if shared.map().is_sole_member(shared.me()) { SLACK_ALONE } else { heartbeat / HEARTBEAT_SHARE };
        let is_at_rest = shared.is_at_rest(shared.clock().mono());
        process::timer_slack::set(if is_at_rest { slack } else { Duration::ZERO });
        tokio::time::sleep(PERIOD).await;
    }
}

/// Runs the control plane's tasks on a thread of their own until the server stops.
fn drive_control(
    runtime: Runtime,
    control: Control,
    mut may_end: watch::Receiver<bool>,
) -> std::io::Result<std::thread::JoinHandle<()>> {
    std::thread::Builder::new().name("control".into()).spawn(move || {
        runtime.block_on(async {
            // An error means that the sender is gone, which is the end as well.
            let _ended = may_end.wait_for(|end| *end).await;
            if tokio::time::timeout(SHUTDOWN_NOTICE_MAX, control.shutdown()).await.is_err() {
                tracing::warn!("shutdown notice timed out; peers will notice");
            }
        });
        runtime.shutdown_timeout(Duration::from_millis(200));
    })
}

/// Drains the clients: serves what they have already sent, until all are gone.
async fn drain_clients(threads: &io::Handle, tls: Option<&Tls>, http: &HttpTask) {
    threads.see_off_clients();
    let has_handshakes = || tls.is_some_and(|tls| tls.handshakes() > 0);
    // At least once: a client may have been accepted a moment ago.
    tokio::time::sleep(DRAIN_PERIOD).await;
    while threads.see_off_clients() > 0 || !http.is_finished() || has_handshakes() {
        tokio::time::sleep(DRAIN_PERIOD).await;
    }
}

/// Serves the ports for TLS, if there are any. HTTP connections come out of what is returned.
fn serve_tls(
    tls: Option<&Arc<Tls>>,
    TlsListeners { resp, https }: TlsListeners,
    runtime: &Runtime,
    data: io::Handle,
    stop: &watch::Receiver<bool>,
) -> mpsc::UnboundedReceiver<http_api::Secured> {
    let (https_sender, secured) = mpsc::unbounded_channel();
    let Some(tls) = tls else { return secured };
    runtime.spawn(Arc::clone(tls).watch());
    for listener in resp {
        let data = data.clone();
        let hand_over = move |stream: TlsStream<TcpStream>| {
            let (stream, session) = stream.into_inner();
            let session = Some(Box::new(Session::new(session)));
            data.adopt_client(io::Connection { stream: stream.into_std()?, session, early: Vec::new() });
            Ok(())
        };
        runtime.spawn(Arc::clone(tls).serve(listener, hand_over, stop.clone()));
    }
    if let Some(listener) = https {
        let hand_over = move |stream| {
            let stopping = |_| std::io::Error::other("the server is stopping");
            https_sender.send(stream).map_err(stopping)
        };
        runtime.spawn(Arc::clone(tls).serve(listener, hand_over, stop.clone()));
    }
    secured
}

/// Finds out for BIGKEYS what takes memory, a little at a time.
async fn scan_for_big_keys(shared: Arc<Shared>) {
    loop {
        tokio::time::sleep(shared.look_for_big_keys()).await;
    }
}

fn announce(config: &Config, ports: Ports) {
    let at = |port: u16| SocketAddr::new(config.bind, port);
    let clients = match (config.is_witness(), config.tls_port) {
        (true, _) => "as a witness without clients".to_owned(),
        (false, None) if ports.resp == 0 => "RESP on the Unix socket".to_owned(),
        (false, None) => format!("RESP {}", at(ports.resp)),
        (false, Some(port)) if port == ports.resp => format!("RESP over TLS {}", at(port)),
        (false, Some(port)) => format!("RESP {}, over TLS {}", at(ports.resp), at(port)),
    };
    let shard =
        config.directives.shard_port().map_or_else(String::new, |port| format!(", shard {}", at(port)));
    let http = match (config.directives.http_plaintext(), config.https_port) {
        (true, _) => format!("HTTP and dashboard http://{}/", at(ports.http)),
        (false, Some(port)) => format!("HTTP and dashboard https://{}/, links {}", at(port), at(ports.http)),
        (false, None) => format!("links {}", at(ports.http)),
    };
    tracing::info!(
        "HyperCache {} {} listens: {clients}{shard}, {http}, gossip {}",
        env!("CARGO_PKG_VERSION"),
        config.node_id,
        at(ports.gossip),
    );
}
