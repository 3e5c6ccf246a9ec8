//! Client connections: their buffers, the order of their commands, and their limits.

mod cancel;
pub(crate) mod connection;
pub(crate) mod connections;
pub(crate) mod order;
mod redirect;
mod serve;
mod users;
pub(crate) mod wait;
