//! The correlation id of a forwarded HTTP request, for the log of the key's primary.
//!
//! It travels in a message of its own, and only at log level `debug`, so forwarded commands carry nothing.

use crate::wire::Message;
use crate::wire::message::Correlation;
use crate::worker::send::Sender;
use stdx::NodeId;

impl Sender<'_> {
    /// Sends the id, the command's name and this node's name, unless the primary cannot be reached.
    pub(crate) fn send_correlation(&mut self, primary: NodeId, correlation: Correlation) {
        if let Some(link) = self.peers.link_to(primary) {
            self.tell(link, Message::Correlation(correlation));
        }
    }
}

/// Logs such a message.
pub(crate) fn log(correlation: &Correlation) {
    let Correlation { id, command, from } = correlation;
    tracing::debug!(correlation_id = id, command, from, "HTTP request from another node");
}
