//! Drives [`site::standby::Standby`] on a thread of the server, with real sockets and the node's directory.

use crate::LocalNode;
use crate::import::stream::Stream;
use commands::site::Address;
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Registry, Token, Waker};
use persistence::{Disk, RealDisk};
use site::standby::{Platform, Settings, Socket, Standby};
use std::cell::OnceCell;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::os::fd::AsRawFd;
use std::sync::{Arc, mpsc};

/// Within `dir`.
const DIRECTORY: &str = "standby";
/// A tick looks at every socket, so an event need not say which is ready.
const ANY: Token = Token(0);
const EVENTS_MAX: usize = 16;

struct Server {
    node: Arc<LocalNode>,
    disk: OnceCell<RealDisk>,
    registry: Arc<Registry>,
    waker: Arc<Waker>,
}

/// A connection to another site. Looking up a name blocks, so a thread opens it.
enum Remote {
    Opening(mpsc::Receiver<io::Result<Stream>>),
    Open(Stream),
}

/// Starts the thread, which runs until the node stops.
pub fn start(node: &Arc<LocalNode>) -> io::Result<()> {
    let (node, mut poll) = (Arc::clone(node), Poll::new()?);
    let (registry, waker) = (poll.registry().try_clone()?.into(), Waker::new(poll.registry(), ANY)?.into());
    let server = Server { node: Arc::clone(&node), disk: OnceCell::new(), registry, waker };
    let run = move || {
        let mut standby = Standby::new(Arc::clone(&node.shared), Box::new(server));
        let mut events = Events::with_capacity(EVENTS_MAX);
        while !node.is_stopping() {
            if let Err(error) = poll.poll(&mut events, Some(standby.tick())) {
                assert_eq!(
                    error.kind(),
                    ErrorKind::Interrupted,
                    "only a signal ends a wait on a valid descriptor"
                );
            }
        }
    };
    process::critical_thread::spawn("standby", run).map(drop)
}

/// Closing the socket ends its registration.
fn register(registry: &Registry, socket: &TcpStream) -> io::Result<()> {
    socket.set_nonblocking(true)?;
    registry.register(&mut SourceFd(&socket.as_raw_fd()), ANY, Interest::READABLE | Interest::WRITABLE)
}

impl Platform for Server {
    fn settings(&self) -> Settings {
        let directives = &self.node.directives;
        Settings {
            replicaof: directives.replicaof(),
            user: directives.masteruser().expose().to_owned(),
            password: directives.masterauth().expose().to_owned(),
        }
    }

    fn connect(&self, address: Option<&Address>) -> io::Result<Box<dyn Socket>> {
        let Some((host, port)) = address.cloned() else {
            let socket = self.node.address.local.as_ref().ok_or(ErrorKind::NotConnected)?.0()?;
            register(&self.registry, &socket)?;
            return Ok(Box::new(socket));
        };
        let trust = self.node.directives.tls_replication().then(|| self.node.trust.clone());
        let (registry, waker) = (Arc::clone(&self.registry), Arc::clone(&self.waker));
        let open = move || {
            let addresses: Vec<_> = (host.as_str(), port).to_socket_addrs()?.collect();
            let socket = crate::load::connect(&addresses)?;
            register(&registry, &socket)?;
            match trust {
                Some(trust) => Stream::over_tls(socket, &host, &trust).map_err(io::Error::other),
                None => Ok(Stream::Plain(socket)),
            }
        };
        let (opened, opening) = mpsc::channel();
        std::thread::Builder::new().name("standby-dial".to_owned()).spawn(move || {
            // Without a receiver the link has given up, and without a wake-up its next tick finds the result.
            if opened.send(open()).is_ok() {
                drop(waker.wake());
            }
        })?;
        Ok(Box::new(Remote::Opening(opening)))
    }

    fn disk(&self) -> io::Result<&dyn Disk> {
        if let Some(disk) = self.disk.get() {
            return Ok(disk);
        }
        let disk = RealDisk::open(&self.node.dir.join(DIRECTORY))?;
        Ok(self.disk.get_or_init(|| disk))
    }
}

impl Remote {
    fn stream(&mut self) -> io::Result<&mut Stream> {
        if let Remote::Opening(opening) = self {
            *self = Remote::Open(opening.try_recv().map_err(|error| match error {
                mpsc::TryRecvError::Empty => ErrorKind::WouldBlock,
                mpsc::TryRecvError::Disconnected => ErrorKind::NotConnected,
            })??);
        }
        match self {
            Remote::Open(stream) => Ok(stream),
            Remote::Opening(_) => Err(ErrorKind::WouldBlock.into()),
        }
    }
}

impl Read for Remote {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.stream()?.read(out)
    }
}

impl Write for Remote {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream()?.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream()?.flush()
    }
}
