//! Programs beside the server: `hypercache import`, `backup`, `restore`, `bench` and `demo`.
//!
//! They are clients, and must not know the control plane, the HTTP server or the files of a node.

pub mod backup;
pub mod demo;
pub mod import;
pub mod load;
