//! Programs beside the server: `hypercache import`, `hypercache bench` and `hypercache demo`.
//!
//! They are clients, and must not know the control plane, the HTTP server or the files of a node.

pub mod demo;
pub mod import;
pub mod load;
