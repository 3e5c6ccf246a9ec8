//! Requests from outside the workers: HTTP handlers and embedded users.

use crate::base::Argv;
use commands::acl::User;
use protocol::Version;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use stdx::Mono;

/// How such a request appears in `ACL LOG`.
pub const CALLER: &str = "id=0 name=http";
/// The client's name in the command logs.
pub(crate) const NAME: &[u8] = b"http";
/// Its address there and in MONITOR, if it has none.
pub(crate) const NO_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// A command to run, and what to do with its reply.
pub struct Call {
    /// The calling user; `None` for the server itself, which has all permissions.
    pub user: Option<Arc<User>>,
    /// Database.
    pub db: u8,
    /// Protocol version of the reply.
    pub version: Version,
    /// The arguments.
    pub words: Argv,
    /// The caller has reserved memory for a large reply, so the node does not wait for more.
    pub has_room: bool,
    /// Gets the encoded reply, exactly once, on the worker's thread: it must not block.
    pub respond: Box<dyn FnOnce(Vec<u8>) + Send>,
}

/// A call on its way to a worker.
pub(crate) struct PostedCall {
    pub(crate) call: Call,
    pub(crate) addr: SocketAddr,
    pub(crate) arrived: Mono,
}
