//! The limits of open files and of the address space, as services and shells set them.

use crate::process::{Process, is_ready, wait_until};
use crate::support::{Client, free_ports, program};
use std::process::Command;

/// A server under this option of prlimit, which is part of every Linux.
fn limited(option: &str) -> Process {
    let mut command = Command::new("prlimit");
    command.arg(option).arg(program().get_program());
    let mut server = Process::unstarted(free_ports(), "server", "n", &[]);
    server.restart_by(command);
    wait_until(&server, is_ready);
    server
}

#[test]
fn two_gigabytes_of_addresses_are_enough() {
    let server = limited("--as=2147483648");
    let fill = "for i = 1, 20000 do redis.call('SET', i, string.rep('v', 4000)) end return 1";
    assert_eq!(server.client().ask(&["EVAL", fill, "0"]), "1");
}

#[test]
fn clients_beyond_the_file_limit_get_an_error() {
    const FILES: usize = 400;
    let server = limited(&format!("--nofile={FILES}:{FILES}"));
    let mut first = server.client();
    let said = first.ask(&["CONFIG", "GET", "maxclients"]);
    let clients_max: usize =
        said.split_whitespace().last().and_then(|last| last.parse().ok()).expect("a number");
    assert!((100..FILES).contains(&clients_max), "{said}");
    let mut others: Vec<Client> = (0..clients_max).filter_map(|_| Client::connect(server.ports[0])).collect();
    let refused = others.last_mut().expect("all of them connect").reply();
    assert_eq!(refused, "-ERR max number of clients reached");
    assert_eq!(first.ask(&["PING"]), "PONG");
}
