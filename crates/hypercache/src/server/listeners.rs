//! Opens the ports and the Unix socket of a node.

mod choice;

use super::AnyError;
use super::files::RuntimeFile;
use crate::platform::Ports;
use config::{Config, is_local_address};
use socket2::{Domain, SockAddr, Socket, Type};
use std::fs::Permissions;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

/// How often a start tries to get a port that is taken, and the pause between tries.
const PORT_TRIES: usize = 50;
const PORT_PAUSE: Duration = Duration::from_millis(20);

/// The ports, bound before anything else so that a mistake costs nothing.
pub(super) struct Bound {
    /// None at a witness, and where all clients come over TLS or the Unix socket.
    pub(super) resp: Option<TcpListener>,
    /// RESP on the other addresses, the shard port and the Unix socket.
    pub(super) further: Vec<Socket>,
    pub(super) http: TcpListener,
    pub(super) over_tls: TlsListeners,
    pub(super) gossip: UdpSocket,
    pub(super) ports: Ports,
    _socket_file: Option<RuntimeFile>,
}

/// The listeners for clients over TLS.
pub(super) struct TlsListeners {
    pub(super) resp: Vec<TcpListener>,
    pub(super) https: Option<TcpListener>,
}

pub(super) fn bind(config: &Config) -> Result<Bound, AnyError> {
    let open = |directive, what, ip, port| {
        retry_in_use(|| listen(config, ip, port)).map_err(|error| taken(directive, what, port, ip, &error))
    };
    let open_some =
        |directive, what, ip, port: Option<u16>| port.map(|port| open(directive, what, ip, port)).transpose();
    let unix = config.directives.unixsocket();
    let has_plain =
        !config.is_witness() && (config.port != 0 || (config.tls_port.is_none() && unix.is_none()));
    let resp = open_some("port", "RESP", config.bind, has_plain.then_some(config.port))?;
    let resp_port = port_of(resp.as_ref())?;
    let http = choice::open(config, "http-port", "HTTP", config.http_port, |port| {
        listen(config, config.bind, port)
    })?;
    let mut tls = Vec::from_iter(open_some("tls-port", "TLS", config.bind, config.tls_port)?);
    let https = open_some("https-port", "HTTPS", config.bind, config.https_port)?;
    let gossip = choice::open(config, "gossip-port", "gossip", config.gossip_port, |port| {
        UdpSocket::bind((config.bind, port))
    })?;
    let mut further = Vec::new();
    let first_shard = open_some("shard-port", "shard", config.bind, config.directives.shard_port())?;
    let shard_port = port_of(first_shard.as_ref())?;
    let mut shard = Vec::from_iter(first_shard);
    for address in config.directives.further_addresses() {
        if address.is_optional && !is_local_address(address.ip) {
            tracing::info!("bind {address} is skipped: this machine has no such address");
            continue;
        }
        further.extend(open_some("port", "RESP", address.ip, resp_port)?.map(Socket::from));
        tls.extend(open_some("tls-port", "TLS", address.ip, config.tls_port)?);
        shard.extend(open_some("shard-port", "shard", address.ip, shard_port)?);
    }
    // A node that takes no plain text on its usual port takes none here.
    match has_plain {
        true => further.extend(shard.into_iter().map(Socket::from)),
        false => tls.extend(shard),
    }
    if let Some(port) = shard_port {
        config.directives.port_bound("shard-port", port);
    }
    if let Some(path) = &unix {
        let socket = retry_in_use(|| listen_unix(config, path));
        further.push(socket.map_err(|error| format!("unixsocket {}: {error}", path.display()))?);
    }
    let ports = Ports {
        resp: resp_port.or(config.tls_port).unwrap_or(0),
        http: http.local_addr()?.port(),
        gossip: gossip.local_addr()?.port(),
    };
    Ok(Bound {
        resp,
        further,
        http,
        over_tls: TlsListeners { resp: tls, https },
        gossip,
        ports,
        _socket_file: unix.map(RuntimeFile),
    })
}

fn port_of(listener: Option<&TcpListener>) -> io::Result<Option<u16>> {
    listener.map(|listener| Ok(listener.local_addr()?.port())).transpose()
}

/// Retries a port that is in use for a while: the kernel closes a killed process's io_uring sockets a moment
/// after it has exited, and a supervisor often restarts it sooner.
fn retry_in_use<T>(open: impl Fn() -> io::Result<T>) -> io::Result<T> {
    for _ in 0..PORT_TRIES {
        match open() {
            Err(error) if error.kind() == ErrorKind::AddrInUse => std::thread::sleep(PORT_PAUSE),
            outcome => return outcome,
        }
    }
    open()
}

fn listen(config: &Config, address: IpAddr, port: u16) -> io::Result<TcpListener> {
    let address = SocketAddr::new(address, port);
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    // A restarted node takes its port at once, whatever old connections still linger.
    socket.set_reuse_address(true)?;
    // Alone, `::` covers IPv4 too. Beside other addresses it would collide with them.
    if address.is_ipv6() && !config.directives.further_addresses().is_empty() {
        socket.set_only_v6(true)?;
    }
    socket.bind(&address.into())?;
    socket.listen(config.directives.tcp_backlog())?;
    Ok(socket.into())
}

/// Replaces a socket that a killed process has left, but neither one in use nor any other file.
fn listen_unix(config: &Config, path: &Path) -> io::Result<Socket> {
    if path.symlink_metadata().is_ok_and(|file| file.file_type().is_socket())
        && UnixStream::connect(path).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    {
        std::fs::remove_file(path)?;
    }
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.bind(&SockAddr::unix(path)?)?;
    // Before it listens, so that no client connects under wider permissions.
    if let Some(mode) = config.directives.unixsocketperm() {
        std::fs::set_permissions(path, Permissions::from_mode(mode))?;
    }
    socket.listen(config.directives.tcp_backlog())?;
    Ok(socket)
}

fn taken(directive: &str, what: &str, port: u16, address: IpAddr, error: &io::Error) -> AnyError {
    let (reason, directive) = match error.kind() {
        ErrorKind::AddrInUse => ("it is taken by another process".to_owned(), directive),
        ErrorKind::PermissionDenied => ("this user may not open it".to_owned(), directive),
        ErrorKind::AddrNotAvailable => ("this machine has no such address".to_owned(), "bind"),
        _ => (error.to_string(), directive),
    };
    format!("cannot open the {what} port {port} on {address}: {reason}; choose another with --{directive}")
        .into()
}
