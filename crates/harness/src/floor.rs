//! `compare floor`: a server that does nothing, to separate the system's cost from what a server adds.
//!
//! It answers `+OK` to every command, without data or statistics. Unpipelined, nearly all the cost
//! of an operation is the system's. With a log, it writes its input to a file and replies once that is
//! synced; one thread serves while another waits for the disk.
//!
//! It is no lower bound: io_uring, or waking up less often, can cost less than its epoll loop.

use crate::Result;
use crate::framing::frame_end;
use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Token, Waker};
use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::FileExt;
use std::process::ExitCode;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

/// Its subcommand of `compare`.
pub const NAME: &str = "floor";
const USAGE: &str = "usage: compare floor PORT [LOG]";
const ANSWER: &[u8] = b"+OK\r\n";
const LISTENER: Token = Token(usize::MAX - 1);
const SYNCED: Token = Token(usize::MAX - 2);
const EVENTS_MAX: usize = 1024;
const READ_BYTES: usize = 64 * 1024;
/// Length of the log, which is written over and over: a file that grows would cost more.
const LOG_BYTES: u64 = 64 * 1024 * 1024;

/// Serves until it is killed.
pub fn main(arguments: &[String]) -> ExitCode {
    let (port, log) = match arguments {
        [port] => (port, None),
        [port, log] => (port, Some(log)),
        _ => {
            eprintln!("{USAGE}");
            return ExitCode::from(crate::EXIT_USAGE);
        }
    };
    let served = port.parse().map_err(Into::into).and_then(|port| serve(port, log.map(String::as_str)));
    match served {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("compare floor: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Replies that wait for the disk.
struct Log {
    /// Input not yet passed to the disk, and how many replies each client is due for it.
    pending: (Vec<u8>, Vec<(usize, usize)>),
    /// The replies that wait for the sync in progress, if any.
    syncing: Option<Vec<(usize, usize)>>,
    to_disk: Sender<Vec<u8>>,
}

impl Log {
    /// Sends what is pending to the disk, unless that is busy.
    fn push_on(&mut self) -> Result<()> {
        if self.syncing.is_none() && !self.pending.1.is_empty() {
            let (bytes, answers) = std::mem::take(&mut self.pending);
            self.to_disk.send(bytes)?;
            self.syncing = Some(answers);
        }
        Ok(())
    }
}

fn serve(port: u16, log: Option<&str>) -> Result<()> {
    let mut poll = Poll::new()?;
    let mut listener = TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, port)))?;
    poll.registry().register(&mut listener, LISTENER, Interest::READABLE)?;
    let mut log = log.map(|path| open_log(path, Waker::new(poll.registry(), SYNCED)?)).transpose()?;
    let (mut events, mut buffer) = (Events::with_capacity(EVENTS_MAX), vec![0; READ_BYTES]);
    let mut clients: Vec<Option<TcpStream>> = Vec::new();
    // The length of the last read, and its commands. Under one load, equal lengths mean equal counts.
    let mut last = (0, 0);
    loop {
        match poll.poll(&mut events, None) {
            // The process was paused by a signal while other servers were measured.
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            polled => polled?,
        }
        for event in &events {
            match event.token() {
                LISTENER => {
                    accept(&listener, &poll, &mut clients)?;
                    last = (0, 0);
                }
                SYNCED => {
                    let answers = log.as_mut().and_then(|log| log.syncing.take()).unwrap_or_default();
                    answers.into_iter().for_each(|(client, count)| answer(&mut clients, client, count));
                }
                Token(client) => {
                    let Some(len) = read(&mut clients, client, &mut buffer) else { continue };
                    let request = buffer.get(..len).unwrap_or_default();
                    let count = if len == last.0 { last.1 } else { commands(request)? };
                    last = (len, count);
                    match &mut log {
                        Some(log) => {
                            log.pending.0.extend_from_slice(request);
                            log.pending.1.push((client, count));
                        }
                        None => answer(&mut clients, client, count),
                    }
                }
            }
        }
        if let Some(log) = &mut log {
            log.push_on()?;
        }
    }
}

/// Counts the commands of a read. On loopback, a small write arrives in one piece.
fn commands(request: &[u8]) -> Result<usize> {
    let (mut at, mut count) = (0, 0);
    while at < request.len() {
        at = frame_end(request, at).ok_or("a command arrived in pieces")?;
        count += 1;
    }
    Ok(count)
}

fn accept(listener: &TcpListener, poll: &Poll, clients: &mut Vec<Option<TcpStream>>) -> Result<()> {
    loop {
        match listener.accept() {
            Ok((mut stream, _)) => {
                stream.set_nodelay(true)?;
                poll.registry().register(&mut stream, Token(clients.len()), Interest::READABLE)?;
                clients.push(Some(stream));
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            Err(error) => return Err(error.into()),
        }
    }
}

/// Reads once. The buffer is larger than any request here, and further input raises another event.
fn read(clients: &mut [Option<TcpStream>], client: usize, buffer: &mut [u8]) -> Option<usize> {
    let place = clients.get_mut(client)?;
    match place.as_mut()?.read(buffer) {
        Ok(len) if len > 0 => Some(len),
        Err(error) if error.kind() == ErrorKind::WouldBlock => None,
        _ => {
            *place = None;
            None
        }
    }
}

fn answer(clients: &mut [Option<TcpStream>], client: usize, count: usize) {
    let Some(place) = clients.get_mut(client) else { return };
    let sent = match (place.as_mut(), count) {
        (None, _) => return,
        (Some(stream), 1) => stream.write_all(ANSWER),
        (Some(stream), _) => stream.write_all(&ANSWER.repeat(count)),
    };
    if sent.is_err() {
        *place = None;
    }
}

fn open_log(path: &str, synced: Waker) -> Result<Log> {
    let file = File::create(path)?;
    file.write_all_at(&vec![0; LOG_BYTES as usize], 0)?;
    file.sync_all()?;
    let (to_disk, records) = channel();
    thread::spawn(move || {
        if let Err(error) = write(&file, &records, &synced) {
            eprintln!("compare floor: {error}");
            std::process::exit(1);
        }
    });
    Ok(Log { pending: Default::default(), syncing: None, to_disk })
}

fn write(file: &File, records: &Receiver<Vec<u8>>, synced: &Waker) -> Result<()> {
    let mut at = 0;
    for bytes in records {
        if at + bytes.len() as u64 > LOG_BYTES {
            at = 0;
        }
        file.write_all_at(&bytes, at)?;
        file.sync_data()?;
        at += bytes.len() as u64;
        synced.wake()?;
    }
    Ok(())
}
