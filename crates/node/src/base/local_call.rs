//! Requests from outside the workers: HTTP handlers and embedded users.

use crate::base::Argv;
use commands::acl::User;
use protocol::Version;
use std::sync::Arc;

/// How such a request appears in `ACL LOG`.
pub const CALLER: &str = "id=0 name=http";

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
