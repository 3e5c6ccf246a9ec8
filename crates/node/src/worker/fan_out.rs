//! Requests to many nodes: one driver sends the parts, collects their replies, and goes on with them.
//!
//! ```text
//!   FanOut --start--> Operations --all parts answered, or one decides--> Then --> the client's reply
//!     ^               (the table)                                          |
//!     +------------------------------ a further phase ---------------------+
//! ```
//!
//! What happens to a part that gets no answer follows from its type:
//!
//! | part | its node is unreachable, or its link breaks | at the deadline |
//! |---|---|---|
//! | a routed command | waits and is routed again, like a client's | an error |
//! | a command for a node | `TRYAGAIN` | `TRYAGAIN` |
//! | a query | sent again, until its node is declared failed | the node counts as silent |
//! | another message | an empty reply | an empty reply |
//!
//! So every query must be safe to repeat.
//!
//! A transaction's rounds use the same table and the same end, but their coordinator sends the parts: it runs
//! its own step between the sends, and stops if that is refused.

pub(crate) mod operations;
pub(crate) mod queries;
pub(crate) mod then;

use self::operations::Operations;
use self::then::Then;
use crate::base::ReplyTo;
use crate::wire::{Message, Request};
use commands::Command;
use protocol::Version;
use stdx::{Mono, NodeId};

/// A worker's requests whose parts are in flight.
pub(crate) type FanOuts = Operations<Then>;

/// A request to many nodes that is still to be started.
pub(crate) struct FanOut {
    pub(crate) parts: Parts,
    pub(crate) deadline: Mono,
    pub(crate) then: Then,
    /// The client. The parts keep their order with its other requests.
    pub(crate) reply_to: ReplyTo,
    pub(crate) version: Version,
}

/// What is sent, and where. The replies come in the same order.
pub(crate) enum Parts {
    /// Requests of one command, each for the primary of its keys or partitions.
    Routed { command: &'static Command, requests: Vec<Request> },
    /// One message for each of these nodes, which may include this one.
    Nodes { nodes: Vec<NodeId>, message: Message },
}
