//! Tells systemd about the state of a service with `Type=notify`: see sd_notify(3).

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// Where systemd listens, if it has started this process.
pub(crate) fn socket() -> Option<OsString> {
    std::env::var_os("NOTIFY_SOCKET")
}

/// Sends `state` if this process was started with `NOTIFY_SOCKET`.
pub(super) fn notify(state: &str) {
    let Some(socket) = socket() else { return };
    let sent = address(&socket)
        .and_then(|address| UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address));
    if let Err(error) = sent {
        tracing::warn!(%error, "cannot send {state} to NOTIFY_SOCKET");
    }
}

fn address(socket: &OsStr) -> io::Result<SocketAddr> {
    #[cfg(target_os = "linux")]
    if let Some(name) = socket.as_encoded_bytes().strip_prefix(b"@") {
        return <SocketAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name(name);
    }
    SocketAddr::from_pathname(socket)
}
