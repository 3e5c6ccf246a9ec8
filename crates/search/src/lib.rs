//! Secondary indexes: schemas, queries, text and vector search (`docs/internals/design/0034-search.md`).
//!
//! For each `FT.CREATE`, a node has one [`Index`] over all its partitions. Each primary runs a [`Request`] on its
//! [`Share`] of them, and the client's node merges the [`Partial`] results into the reply. Must not know the store,
//! locks or the cluster: it sees keys only as [`Document`]s.
//!
//! A type of field is declared in `schema`, read from keys in `document`, kept in `segment`, asked for in `query`,
//! matched in `matcher`, sorted in `share`, and described in `info`. A node of an older release cannot build a new type,
//! so that needs the new feature level: see [`Schema::is_new`].

mod aggregate;
mod arguments;
mod cell;
mod column;
mod context;
mod cursor;
mod document;
mod highlight;
mod index;
mod info;
mod matcher;
mod pace;
mod partial;
mod query;
mod reply;
mod request;
mod schema;
mod score;
mod segment;
mod share;
mod text;
mod vector;

pub use context::Context;
pub use cursor::Cursor;
pub use document::{Document, Extracted, Scalar};
pub use index::{Index, Snapshot};
pub use info::{Counts, reply_info};
pub use pace::{Job, Pace, advance, finish, job};
pub use partial::{Partial, SMALL_RESULT_BYTES, announced_bytes, too_large};
pub use reply::{Merge, keys_found, reply_explained};
pub use request::Request;
pub use schema::Schema;
pub use share::{Keys, Share};

/// The error is the text of a reply, without its code.
pub type Result<T> = std::result::Result<T, String>;
