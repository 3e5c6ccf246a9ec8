//! The operating system's process: allocator, log, threads, limits and usage.
//!
//! Must not know keys or directives.

pub mod allocator;
pub mod command_line;
pub mod console;
pub mod critical_thread;
pub mod executable;
#[cfg(target_os = "linux")]
mod huge_pages;
pub mod logging;
pub mod memory_limit;
pub mod memory_thread;
pub mod timer_slack;
pub mod usage;
