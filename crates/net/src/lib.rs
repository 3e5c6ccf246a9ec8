//! Sockets: the event loops that drive workers, TLS, and the HTTP client of the command line.
//!
//! Must not know Raft or HTTP routes.

pub mod accept;
pub mod admin_client;
pub mod io;
pub mod percent;
pub mod tls;
