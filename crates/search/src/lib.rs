//! Secondary indexes: schemas, queries, text and vector search (`docs/design/0034-search.md`).
//!
//! For each `FT.CREATE`, a node has one [`Index`] over all its partitions. Each primary runs a [`Request`] on its
//! [`Share`] of them, and the client's node merges the [`Partial`] results into the reply. Must not know the store,
//! locks or the cluster: it sees keys only as [`Document`]s.
//!
//! A type of field is declared in `schema`, read from keys in `document`, kept in `index`, asked for in `query`,
//! matched in `filter`, sorted in `column` and `share`, and described in `info`. `vector::field` chooses between the
//! kinds of vector index. A node of an older release cannot build a new type, so that needs the new feature level.

mod aggregate;
mod arguments;
mod cell;
mod column;
mod document;
mod filter;
mod index;
mod info;
mod pace;
mod query;
mod reply;
mod request;
mod schema;
mod score;
mod share;
mod terms;
mod text;
mod vector;

pub use cell::Partial;
pub use document::{Document, Extracted, Scalar};
pub use index::Index;
pub use info::{Counts, reply_info};
pub use pace::Pace;
pub use reply::{keys_found, reply_found};
pub use request::Request;
pub use schema::Schema;
pub use share::{Keys, Share};

/// The error is the text of a reply, without its code.
pub type Result<T> = std::result::Result<T, String>;
