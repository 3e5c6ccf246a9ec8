//! Byte streams to the client ports of one or two sites, the line between those, and every node's machine of the crate `site`.

use crate::machine::{SITE_PORTS, addresses_of};
use crate::world::{Place, World};
use commands::site::Address;
use node::SlabId;
use persistence::Disk;
use persistence::sim::{Image, Replay, SimDisk};
use site::standby::{Platform, Settings, Socket, Standby};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, Random};

/// Both clusters run for this long, and then bytes move between them.
pub(crate) const STEP: Duration = Duration::from_millis(2);
/// How often a machine that has work left is ticked within one step.
const TICKS_MAX: usize = 8;

/// A node of one of the two clusters.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Host {
    pub(crate) site: usize,
    pub(crate) node: usize,
}

/// The network between the sites.
pub(crate) struct Line {
    pub(crate) delay: Duration,
    /// The most that one connection carries in a step.
    pub(crate) bytes_per_step: usize,
    /// Nothing arrives, and nothing is lost.
    pub(crate) is_stalled: bool,
    /// Connections break, and new ones are refused.
    pub(crate) is_cut: bool,
}

/// Bytes on their way in one direction, each piece with the time of its arrival.
type Transit = VecDeque<(Mono, Vec<u8>)>;

/// A connection to a node.
struct Pipe {
    to: Host,
    is_loader: bool,
    crosses_line: bool,
    /// Its end at a worker, once it is accepted.
    end: Option<(Place, SlabId)>,
    written: Vec<u8>,
    to_node: Transit,
    from_node: Transit,
    readable: VecDeque<u8>,
    /// The node will send no more than is on its way.
    is_closed: bool,
}

/// The client's end of a connection. Dropping it closes that.
pub(crate) struct End(Rc<RefCell<Pipe>>);

impl Read for End {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let mut pipe = self.0.borrow_mut();
        match (pipe.readable.read(out)?, pipe.is_closed && pipe.from_node.is_empty()) {
            (0, true) if pipe.end.is_none() => Err(ErrorKind::ConnectionRefused.into()),
            (0, false) => Err(ErrorKind::WouldBlock.into()),
            (count, _) => Ok(count),
        }
    }
}

impl Write for End {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.borrow_mut().written.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

type Pipes = Rc<RefCell<Vec<Rc<RefCell<Pipe>>>>>;

fn open(pipes: &Pipes, to: Host, is_loader: bool, crosses_line: bool) -> End {
    let (written, to_node, from_node, readable) = Default::default();
    let pipe = Pipe {
        to,
        is_loader,
        crosses_line,
        end: None,
        written,
        to_node,
        from_node,
        readable,
        is_closed: false,
    };
    let pipe = Rc::new(RefCell::new(pipe));
    pipes.borrow_mut().push(Rc::clone(&pipe));
    End(pipe)
}

/// What one machine sees of the world.
struct Surroundings {
    host: Host,
    pipes: Pipes,
    disk: SimDisk,
}

impl Platform for Surroundings {
    fn settings(&self) -> Settings {
        Settings::default()
    }

    fn connect(&self, address: Option<&Address>) -> io::Result<Box<dyn Socket>> {
        let mut hosts = (0..2).flat_map(|site| (0..SITE_PORTS).map(move |node| Host { site, node }));
        let to = match address {
            Some((_, port)) => hosts.find(|it| port_of(*it) == *port).ok_or(ErrorKind::ConnectionRefused)?,
            None => self.host,
        };
        Ok(Box::new(open(&self.pipes, to, address.is_none(), to.site != self.host.site)))
    }

    fn disk(&self) -> io::Result<&dyn Disk> {
        Ok(&self.disk)
    }
}

pub(crate) fn port_of(host: Host) -> u16 {
    addresses_of(host.site, host.node).resp.port()
}

/// The part of a node that deals with the other site.
#[derive(Default)]
struct Outpost {
    /// With the incarnation of its process, and the time of its next tick.
    machine: Option<(Standby, u64, Mono)>,
    /// Its directory, and what that was when the process started.
    disk: SimDisk,
    disk_before: SimDisk,
}

pub(crate) struct Network {
    now: Mono,
    pub(crate) line: Line,
    /// The most that a standby's connection to its own node carries in a step, so that a load takes time.
    pub(crate) load_bytes_per_step: usize,
    pub(crate) random: Random,
    pipes: Pipes,
    outposts: Vec<Vec<Outpost>>,
    descriptors: i32,
}

impl Network {
    pub(crate) fn new(sites: &mut [&mut World]) -> Network {
        let mut random = Random::seeded(sites[0].setup.seed ^ sites[0].setup.variation.rotate_left(16));
        let line = Line {
            delay: Duration::from_millis(random.below(40)),
            bytes_per_step: 256 << random.below(8),
            is_stalled: false,
            is_cut: false,
        };
        let outposts =
            sites.iter().map(|it| it.machines.iter().map(|_| Outpost::default()).collect()).collect();
        sites.iter_mut().for_each(|it| it.client_output = Some(Vec::new()));
        let load_bytes_per_step = 1_024 << random.below(8);
        Network {
            now: sites[0].now,
            line,
            load_bytes_per_step,
            random,
            pipes: Pipes::default(),
            outposts,
            descriptors: 0,
        }
    }

    /// A connection of a client at that site, or of a task within that node.
    pub(crate) fn connect(&self, to: Host, is_loader: bool) -> End {
        open(&self.pipes, to, is_loader, false)
    }

    /// Adds bytes to the stream that a standby is receiving.
    #[cfg(test)]
    pub(crate) fn inject(&self, bytes: &[u8]) {
        for mut pipe in self.pipes.borrow().iter().map(|it| it.borrow_mut()).filter(|it| it.crosses_line) {
            pipe.from_node.push_back((self.now, bytes.to_vec()));
        }
    }

    /// Moves the bytes of one [`STEP`]. All sites must have reached its end.
    pub(crate) fn step(&mut self, sites: &mut [&mut World]) {
        self.now = sites[0].now;
        self.take_output(sites);
        let mut woken = Vec::new();
        let pipes = self.pipes.borrow().clone();
        for pipe in &pipes {
            // The list and its copy hold two references, and a client the third.
            let has_client = Rc::strong_count(pipe) > 2;
            let pipe = &mut *pipe.borrow_mut();
            if self.move_bytes(sites[pipe.to.site], pipe, has_client) {
                woken.push(if pipe.crosses_line { 1 - pipe.to.site } else { pipe.to.site });
            }
        }
        drop(pipes);
        self.pipes.borrow_mut().retain(|it| Rc::strong_count(it) > 1 || !it.borrow().is_closed);
        for (site, world) in sites.iter_mut().enumerate() {
            (0..self.outposts[site].len())
                .for_each(|node| self.tick(world, Host { site, node }, woken.contains(&site)));
        }
    }

    fn take_output(&mut self, sites: &mut [&mut World]) {
        let (pipes, now) = (self.pipes.borrow(), self.now);
        for (site, world) in sites.iter_mut().enumerate() {
            for (place, key, bytes, closes) in world.client_output.iter_mut().flat_map(|it| it.drain(..)) {
                let is_it =
                    |pipe: &Pipe| pipe.to.site == site && pipe.end == Some((place, key)) && !pipe.is_closed;
                let Some(mut pipe) = pipes.iter().map(|it| it.borrow_mut()).find(|it| is_it(it)) else {
                    continue;
                };
                let at = now + if pipe.crosses_line { self.line.delay } else { Duration::ZERO };
                pipe.from_node.push_back((at, bytes));
                pipe.is_closed |= closes;
            }
        }
    }

    /// Returns whether the client has something new to read.
    fn move_bytes(&mut self, world: &mut World, pipe: &mut Pipe, has_client: bool) -> bool {
        let (now, line) = (self.now, &self.line);
        let machine = &world.machines[pipe.to.node];
        let incarnation = machine.process.as_ref().map(|it| it.incarnation);
        let (is_awake, is_cut) =
            (incarnation.is_some() && !machine.is_paused(), pipe.crosses_line && line.is_cut);
        if incarnation.is_none() || pipe.end.is_some_and(|it| Some(it.0.incarnation) != incarnation) {
            pipe.is_closed = true;
        }
        if !pipe.written.is_empty() {
            let at = now + if pipe.crosses_line { line.delay } else { Duration::ZERO };
            pipe.to_node.push_back((at, std::mem::take(&mut pipe.written)));
        }
        if is_cut {
            (pipe.to_node, pipe.from_node) = Default::default();
        } else if pipe.crosses_line && line.is_stalled {
            return false;
        }
        let within_site = if pipe.is_loader { self.load_bytes_per_step } else { usize::MAX };
        let budget = if pipe.crosses_line { line.bytes_per_step } else { within_site };
        let arrived = take_arrived(&mut pipe.from_node, now, budget);
        pipe.readable.extend(&arrived);
        if is_awake && !pipe.is_closed {
            if pipe.end.is_none() && !is_cut {
                self.descriptors += 1;
                pipe.end = world.accept(pipe.to.node, self.descriptors, pipe.is_loader);
            }
            let bytes = take_arrived(&mut pipe.to_node, now, budget);
            pipe.is_closed = is_cut || pipe.end.is_none() || !has_client && pipe.to_node.is_empty();
            if let Some((place, key)) = pipe.end {
                world.deliver(place, key, bytes);
                if pipe.is_closed {
                    world.turn(place, |worker| worker.closed(key));
                }
            }
        }
        !arrived.is_empty()
    }

    fn tick(&mut self, world: &mut World, host: Host, is_woken: bool) {
        let now = self.now;
        let (outpost, machine) = (&mut self.outposts[host.site][host.node], &world.machines[host.node]);
        let incarnation = machine.process.as_ref().map(|it| it.incarnation);
        if outpost.machine.take_if(|it| Some(it.1) != incarnation).is_some() {
            let mut replay = Replay::from(&outpost.disk_before, &outpost.disk);
            while replay.step() {}
            outpost.disk = replay
                .image(Image::ALL[self.random.below(Image::ALL.len() as u64) as usize], &mut self.random);
        }
        let Some(process) = machine.process.as_ref().filter(|_| !machine.is_paused()) else { return };
        let (standby, _, tick_at) = outpost.machine.get_or_insert_with(|| {
            outpost.disk_before = outpost.disk.copy();
            let surroundings =
                Surroundings { host, pipes: Rc::clone(&self.pipes), disk: outpost.disk.clone() };
            (Standby::new(Arc::clone(&process.shared), Box::new(surroundings)), process.incarnation, now)
        });
        if is_woken || now >= *tick_at {
            machine.update_clock(now);
            let mut pauses = (0..TICKS_MAX).map(|_| standby.tick());
            *tick_at = now + pauses.find(|it| !it.is_zero()).unwrap_or_default();
            world.call_workers(host.node);
        }
    }
}

fn take_arrived(transit: &mut Transit, now: Mono, bytes_max: usize) -> Vec<u8> {
    let mut arrived = Vec::new();
    while let Some((_, bytes)) = transit.front_mut().filter(|it| it.0 <= now && arrived.len() < bytes_max) {
        arrived.extend(bytes.drain(..bytes.len().min(bytes_max - arrived.len())));
        transit.pop_front_if(|it| it.1.is_empty());
    }
    arrived
}

/// A client's connection that takes whole replies.
pub(crate) struct Client {
    end: End,
    input: Vec<u8>,
    pub(crate) is_closed: bool,
}

impl Client {
    pub(crate) fn new(end: End) -> Client {
        Client { end, input: Vec::new(), is_closed: false }
    }

    /// Sends commands that semicolons separate, and returns how many those are.
    pub(crate) fn send(&mut self, lines: &str) -> usize {
        let written = &mut self.end.0.borrow_mut().written;
        let encode = |line: &str| protocol::encode_command(written, &line.split(' ').collect::<Vec<_>>());
        lines.split(';').map(encode).count()
    }

    /// All bytes that have arrived and were not taken as replies.
    pub(crate) fn received(&mut self) -> &[u8] {
        self.is_closed =
            !self.end.read_to_end(&mut self.input).is_err_and(|it| it.kind() == ErrorKind::WouldBlock);
        &self.input
    }

    /// The next so many replies, once all have arrived.
    pub(crate) fn replies(&mut self, count: usize) -> Option<Vec<protocol::Value>> {
        let (input, mut length) = (self.received(), 0);
        let next = |_| {
            let (reply, more) = protocol::decode(&input[length..]).expect("nodes write valid replies")?;
            length += more;
            Some(reply)
        };
        let replies = (0..count).map(next).collect::<Option<_>>()?;
        self.input.drain(..length);
        Some(replies)
    }
}
