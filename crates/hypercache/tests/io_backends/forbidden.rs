//! System calls that a container forbids: the server takes another way, and clients notice nothing.

use crate::server::Server;
use crate::together::many_at_once;
use hypercache::config::IoBackend;
use hypercache::io::Backend;
use node::Limits;
use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};

/// Runs a scenario on a thread where these calls fail with `EPERM`, as in Docker; new threads inherit it.
fn without(calls: &[libc::c_long], scenario: impl FnOnce() + Send) {
    filtered(calls, SeccompAction::Errno(libc::EPERM.cast_unsigned()), scenario);
}

fn filtered(calls: &[libc::c_long], refusal: SeccompAction, scenario: impl FnOnce() + Send) {
    let rules = calls.iter().map(|call| (*call, Vec::new())).collect();
    let arch = std::env::consts::ARCH.try_into().expect("a processor that seccompiler knows");
    let filter = SeccompFilter::new(rules, SeccompAction::Allow, refusal, arch);
    let program: BpfProgram = filter.and_then(TryInto::try_into).expect("a valid filter");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            seccompiler::apply_filter(&program).expect("a kernel with seccomp");
            scenario();
        });
    });
}

fn auto_serves_by_epoll() {
    let mut server = Server::start(IoBackend::Auto, 1, Limits::default()).expect("epoll is always there");
    assert_eq!(server.backend(), Backend::Epoll);
    many_at_once(&mut server);
}

#[test]
fn without_io_uring_auto_takes_epoll_and_uring_is_refused() {
    for call in [libc::SYS_io_uring_setup, libc::SYS_io_uring_register, libc::SYS_io_uring_enter] {
        without(&[call], || {
            let error = Server::start(IoBackend::Uring, 1, Limits::default()).err().expect("a refusal");
            assert!(error.to_string().starts_with("io-backend uring: "), "{error}");
            auto_serves_by_epoll();
        });
    }
}

#[test]
fn without_io_submit_sockets_are_served_one_by_one() {
    for call in [libc::SYS_io_setup, libc::SYS_io_submit, libc::SYS_io_getevents] {
        without(&[libc::SYS_io_uring_setup, call], auto_serves_by_epoll);
    }
}

#[test]
fn the_portable_loop_tries_neither_io_uring_nor_io_submit() {
    filtered(&[libc::SYS_io_uring_setup, libc::SYS_io_setup], SeccompAction::KillProcess, || {
        many_at_once(&mut Server::start(IoBackend::Mio, 1, Limits::default()).expect("mio is always there"));
    });
}
