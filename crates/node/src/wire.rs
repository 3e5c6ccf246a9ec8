//! The frames that nodes send each other over links.

pub(crate) mod changes;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod check;
pub(crate) mod frame;
pub(crate) mod message;
pub(crate) mod multi;
pub(crate) mod poll;
pub(crate) mod publications;
pub(crate) mod query;
pub(crate) mod replica_reads;
mod request;

pub(crate) use self::frame::{
    FRAME_BYTES_MAX, Frame, Malformed, RESPONSE_HEADER_BYTES, Route, SingleKeyRequest, Status, WITHDRAWN,
};
pub(crate) use self::message::encode::Envelope;
pub(crate) use self::message::{Message, Notice, Received};
pub(crate) use self::request::{Request, RequestRef, Scope};
