//! The correlation id of a forwarded HTTP request, for the log of the key's primary.
//!
//! It travels in a message of its own, and only at log level `debug`, so forwarded commands carry nothing.

use crate::base::Argv;
use crate::wire::Scope;
use crate::worker::Sender;
use commands::Args;
use stdx::NodeId;

impl Sender<'_> {
    /// Sends the id, the command's name and this node's name, unless the primary cannot be reached.
    pub(crate) fn tell_correlation(&mut self, primary: NodeId, argv: Argv) {
        if let Some(hop) = self.next_hop(primary, self.env.discarded_reply()) {
            self.tell(hop, Scope::Correlation, argv);
        }
    }
}

/// Logs such a message.
pub(super) fn log(args: Args<'_>) {
    let text = |at| args.get(at).and_then(|bytes| std::str::from_utf8(bytes).ok()).unwrap_or_default();
    tracing::debug!(
        correlation_id = text(0),
        command = text(1),
        from = text(2),
        "HTTP request from another node"
    );
}
