//! Starts the tasks that are clients of their own node: a standby's link, and scheduled backups.

use config::Config;
use node::Shared;
use process::critical_thread;
use std::net::TcpStream;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use tools::LocalNode;

/// Has the node serve a socket of this process, without ACLs and limits.
pub(super) fn adopter(shared: &Arc<Shared>, io: net::io::Handle) -> impl Fn(OwnedFd) + Send + Sync + 'static {
    let shared = Arc::clone(shared);
    move |socket| {
        shared.expect_loader(socket.as_raw_fd());
        io.adopt_client(TcpStream::from(socket).into());
    }
}

pub(super) fn start(
    shared: &Arc<Shared>,
    config: &Config,
    io: net::io::Handle,
) -> std::io::Result<Arc<LocalNode>> {
    let node = LocalNode::new(
        Arc::clone(shared),
        Arc::clone(&config.directives),
        config.dir.clone(),
        adopter(shared, io),
    );
    tools::standby::start(&node)?;
    let saving = Arc::clone(&node);
    critical_thread::spawn("backups", move || tools::backup::schedule::run(&saving))?;
    Ok(node)
}
