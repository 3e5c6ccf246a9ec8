//! Users and what they may do (Redis's ACL).
//!
//! ```text
//!   users --- user --- password*                     a command of a connection
//!               |                                              |
//!               +--- selector+ --- commands: bits by row       v
//!                             +--- keys: patterns         check_command
//!                             +--- channels: patterns          |
//!                                                     allowed, or a denial: its error, an entry of the log
//! ```
//! All of this is plain data and pure functions. A node keeps the user table, replaces it whole on every
//! change, and calls [`check_command`] before it runs a client's command. One flag marks unrestricted users.
//!
//! # Left out
//! Argon2 and other slow digests: ACL files must stay compatible with Redis, which stores a password as its
//! SHA-256. Per-user databases, which only Valkey has.

mod check;
mod commands;
mod databases;
mod found_keys;
mod log;
mod password;
mod permitted;
mod plan;
mod rule;
mod selector;
mod show;
mod token;
mod user;
mod users;

pub(crate) use check::only_reads;
pub use check::{Denial, Permission, check_command, is_secret, outlives_subscriptions};
pub(crate) use commands::ACL;
pub use found_keys::FoundKeys;
pub use log::{AclLog, LogContext, Refused};
pub use password::Digest;
pub use rule::{RuleError, has_inner_parenthesis, names_new_command};
pub use selector::Reason;
pub use token::without_token;
pub use user::{DEFAULT_USER, User};
pub use users::{Users, described, line};
