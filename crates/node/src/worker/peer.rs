//! Links to other nodes, and the requests and replies on them.

mod forwards;
mod inbox;
pub(crate) mod links;
pub(crate) mod missed_messages;
pub(crate) mod outbox;
pub(crate) mod relay;
pub(crate) mod requests;
pub(crate) mod rows;
mod waiting_clients;
