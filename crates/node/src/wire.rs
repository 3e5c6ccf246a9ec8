//! The frames that nodes send each other over links.

pub(crate) mod backup;
pub(crate) mod calls;
pub(crate) mod changes;
pub(crate) mod frame;
pub(crate) mod memory_budget;
pub(crate) mod query;
pub(crate) mod replica_reads;

pub(crate) use self::frame::{
    FRAME_BYTES_MAX, Frame, Malformed, Notice, RESPONSE_HEADER_BYTES, Request, RequestRef, Route, Scope,
    SingleKeyRequest, Status, WITHDRAWN,
};
