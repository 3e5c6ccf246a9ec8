//! Accepts Redis clients on further addresses and on a Unix socket, and hands them to the I/O threads.
//!
//! Those threads only send and receive, so they serve any stream socket as if it were TCP.

use crate::io::Handle;
use crate::tls::ACCEPT_REST;
use process::logging::RateLimit;
use socket2::Socket;
use std::io;
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use stdx::Clock;
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::watch;

enum Listener {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Listener {
    async fn accept(&self) -> io::Result<TcpStream> {
        match self {
            Listener::Tcp(listener) => listener.accept().await?.0.into_std(),
            Listener::Unix(listener) => Ok(OwnedFd::from(listener.accept().await?.0.into_std()?).into()),
        }
    }
}

/// Accepts in a task of the current tokio runtime, until `stop` is true or its sender is dropped.
pub fn spawn(
    listener: Socket,
    threads: Handle,
    clock: Clock,
    mut stop: watch::Receiver<bool>,
) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    let listener = match listener.local_addr()?.is_unix() {
        true => Listener::Unix(UnixListener::from_std(OwnedFd::from(listener).into())?),
        false => Listener::Tcp(TcpListener::from_std(listener.into())?),
    };
    tokio::spawn(async move {
        let mut complaints = RateLimit::default();
        loop {
            let accepted = tokio::select! {
                biased;
                () = async { drop(stop.wait_for(|stopped| *stopped).await) } => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok(stream) => threads.adopt_client(stream.into()),
                Err(error) => {
                    if complaints.allows(clock.mono()) {
                        tracing::warn!(%error, "cannot accept a client");
                    }
                    tokio::time::sleep(ACCEPT_REST).await;
                }
            }
        }
    });
    Ok(())
}
