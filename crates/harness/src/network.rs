//! Virtual hosts on this machine: network namespaces joined by a bridge, with injectable packet loss.
//!
//! Every host has one interface and one address; the last host is the clients'. The receiver's packet filter
//! drops packets, so the sender notices no more than it would of a cut cable. Everything is created for one
//! scenario and removed afterwards, and no traffic reaches an existing network.

use crate::Result;
use crate::report::Report;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::fs::File;
use std::io::Write;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::process::{Command, Stdio};
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;

/// The hosts' network, which only they are in.
const SUBNET: [u8; 3] = [10, 99, 0];

/// The hosts of one run.
pub struct Network {
    prefix: String,
    hosts: usize,
    /// The last byte of each host's address.
    octets: Vec<AtomicU8>,
}

/// Packets from one host that do not arrive at another.
#[derive(Clone, Copy, Debug)]
pub struct Loss {
    /// Index of the host that sends.
    pub from: usize,
    /// Index of the host that does not receive.
    pub to: usize,
    /// The loss rate in percent.
    pub percent: u32,
}

/// Runs a scenario on `nodes` hosts plus one for clients, or skips it if namespaces are unavailable.
pub fn play_on_hosts(nodes: usize, play: impl FnOnce(&Network) -> Result<Report> + Send) -> Result<Report> {
    if !rustix::process::geteuid().is_root() {
        return Ok(Report::not_for_here("hosts of our own are for root to make"));
    }
    let network = Network::new(nodes)?;
    network.at_clients(|| play(&network))
}

/// A network namespace with an address that the others reach.
#[derive(Clone, Debug)]
pub struct Host {
    /// Its name, as `ip netns` knows it.
    pub namespace: String,
    /// Its address.
    pub address: Ipv4Addr,
}

impl Host {
    /// Runs `play`, and all that it spawns, on this host.
    pub(crate) fn run<R: Send>(&self, play: impl FnOnce() -> Result<R> + Send) -> Result<R> {
        let moved = || {
            let namespace = File::open(format!("/run/netns/{}", self.namespace))?;
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
            play()
        };
        thread::scope(|scope| scope.spawn(moved).join().expect("a run does not panic"))
    }
}

impl Network {
    /// Creates `nodes` hosts for nodes, and one for clients.
    pub fn new(nodes: usize) -> Result<Network> {
        let octets = (1..=u8::try_from(nodes + 1)?).map(AtomicU8::new).collect();
        let network = Network { prefix: format!("hc{}", std::process::id()), hosts: nodes + 1, octets };
        let switch = network.switch();
        run("ip", &["netns", "add", &switch])?;
        run("ip", &["-n", &switch, "link", "add", "bridge", "type", "bridge"])?;
        run("ip", &["-n", &switch, "link", "set", "bridge", "up"])?;
        for host in network.all_hosts() {
            let (name, port) = (&host.namespace, format!("port{}", host.address.octets()[3]));
            let address = format!("{}/24", host.address);
            run("ip", &["netns", "add", name])?;
            run(
                "ip",
                &["-n", name, "link", "add", "eth0", "type", "veth", "peer", "name", &port, "netns", &switch],
            )?;
            run("ip", &["-n", &switch, "link", "set", &port, "master", "bridge", "up"])?;
            run("ip", &["-n", name, "address", "add", &address, "dev", "eth0"])?;
            run("ip", &["-n", name, "link", "set", "eth0", "up"])?;
            run("ip", &["-n", name, "link", "set", "lo", "up"])?;
        }
        network.lose(&[])?;
        Ok(network)
    }

    /// The hosts for nodes.
    pub fn nodes(&self) -> Vec<Host> {
        self.all_hosts().take(self.hosts - 1).collect()
    }

    /// The index of the clients' host.
    pub fn clients(&self) -> usize {
        self.hosts - 1
    }

    /// Runs `play`, and all that it spawns, on the clients' host. The calling thread keeps its namespace.
    pub fn at_clients<R: Send>(&self, play: impl FnOnce() -> Result<R> + Send) -> Result<R> {
        self.host(self.clients()).run(play)
    }

    /// Gives a host an address that none has had before.
    pub fn renumber(&self, host: usize) -> Result<Ipv4Addr> {
        let highest = self.octets.iter().map(|octet| octet.load(Relaxed)).max();
        let highest =
            highest.filter(|octet| *octet < u8::MAX - 1).ok_or("the subnet has no unused address")?;
        self.octets[host].store(highest + 1, Relaxed);
        self.remove_addresses(host)?;
        let Host { namespace, address } = self.host(host);
        run("ip", &["-n", &namespace, "address", "add", &format!("{address}/24"), "dev", "eth0"])?;
        Ok(address)
    }

    /// From now on packets to this host get no answer, not even a reset.
    pub fn remove_addresses(&self, host: usize) -> Result<()> {
        run("ip", &["-n", &self.host(host).namespace, "address", "flush", "dev", "eth0"])
    }

    /// Runs `play` while a host has another interface, with a lower address that no other host reaches.
    pub fn with_second_interface(&self, host: usize, play: impl FnOnce() -> Result<()>) -> Result<()> {
        let name = self.host(host).namespace;
        run("ip", &["-n", &name, "link", "add", "eth1", "up", "type", "bridge"])?;
        run("ip", &["-n", &name, "address", "add", "10.98.0.1/24", "dev", "eth1"])?;
        play().and(run("ip", &["-n", &name, "link", "delete", "eth1"]))
    }

    /// Drops the large TCP packets that arrive at a host, until the next [`Network::lose`].
    pub fn lose_large(&self, to: usize) -> Result<()> {
        self.lose(&[])?;
        let rule = "add rule ip faults arriving ip protocol tcp meta length > 1400 drop\n";
        feed("ip", &["netns", "exec", &self.host(to).namespace, "nft", "-f", "-"], rule)
    }

    /// Drops exactly these packets from now on.
    pub fn lose(&self, losses: &[Loss]) -> Result<()> {
        for to in 0..self.hosts {
            let mut rules = String::from(
                "table ip faults\ndelete table ip faults\ntable ip faults {\n\
                 chain arriving {\ntype filter hook input priority 0\n",
            );
            for loss in losses.iter().filter(|loss| loss.to == to) {
                let from = self.host(loss.from).address;
                let share = if loss.percent < 100 {
                    format!("numgen random mod 100 < {}", loss.percent)
                } else {
                    String::new()
                };
                rules.push_str(&format!("ip saddr {from} {share} drop\n"));
            }
            rules.push_str("}\n}\n");
            let name = self.host(to).namespace;
            feed("ip", &["netns", "exec", &name, "nft", "-f", "-"], &rules)?;
        }
        Ok(())
    }

    /// Limits a host's outgoing bandwidth, in megabits a second; `None` removes the limit.
    pub fn narrow(&self, host: usize, megabits: Option<u32>) -> Result<()> {
        let name = self.host(host).namespace;
        let Some(megabits) = megabits else {
            return run("tc", &["-n", &name, "qdisc", "delete", "dev", "eth0", "root"]);
        };
        let rate = format!("{megabits}mbit");
        let queue = ["rate", &rate, "burst", "32kbit", "latency", "50ms"];
        run("tc", &[&["-n", &name, "qdisc", "add", "dev", "eth0", "root", "tbf"][..], &queue].concat())
    }

    fn switch(&self) -> String {
        format!("{}-switch", self.prefix)
    }

    fn host(&self, index: usize) -> Host {
        let [a, b, c] = SUBNET;
        let last = self.octets[index].load(Relaxed);
        Host { namespace: format!("{}-{}", self.prefix, index + 1), address: Ipv4Addr::new(a, b, c, last) }
    }

    fn all_hosts(&self) -> impl Iterator<Item = Host> + '_ {
        (0..self.hosts).map(|index| self.host(index))
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        let names = self.all_hosts().map(|host| host.namespace).chain([self.switch()]);
        for name in names.filter(|name| std::path::Path::new("/run/netns").join(name).exists()) {
            if let Err(error) = run("ip", &["netns", "delete", &name]) {
                eprintln!("{name}: {error}");
            }
        }
    }
}

fn run(program: &str, arguments: &[&str]) -> Result<()> {
    feed(program, arguments, "")
}

/// Runs a program that reads `input`.
pub fn feed(program: &str, arguments: &[&str], input: &str) -> Result<()> {
    let mut child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|error| format!("{program}: {error}"))?;
    if let Some(mut stdin) = child.stdin.take() {
        stdin.write_all(input.as_bytes())?;
    }
    let output = child.wait_with_output()?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    Err(format!("{program} {}: {}", arguments.join(" "), said.trim()).into())
}
