//! The HyperCache server: connections, HTTP, dashboard, configuration, command line.

pub mod admin_client;
pub mod allocator;
pub mod cli;
pub mod config;
pub mod control;
pub mod dashboard;
pub mod demo;
mod garbage;
pub mod http;
mod huge_pages;
pub mod import;
pub mod io;
pub mod load;
mod logging;
mod memory_limit;
mod memory_thread;
mod open_files;
pub mod persist;
pub mod platform;
pub mod server;
mod shutdown;
mod tls;
mod users_file;
mod vital;
