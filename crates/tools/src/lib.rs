//! Programs beside the server: `hypercache import`, `backup`, `restore`, `bench` and `demo`.
//! A standby's link and scheduled backups are the same code, run inside a node.
//!
//! They are clients, and must not know the control plane, the HTTP server or the files of a node.

pub mod backup;
pub mod demo;
pub mod import;
pub mod load;
mod local_node;
pub mod standby;

pub use local_node::LocalNode;
