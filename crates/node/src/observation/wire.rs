//! What a primary tells the node of a client about its request.

pub(crate) mod calls;
pub(crate) mod timing;
