//! Plain types that every layer uses.

pub(crate) mod argv;
pub(crate) mod errors;
pub(crate) mod invalidation;
pub(crate) mod key_location;
pub(crate) mod lease;
pub(crate) mod local_call;
pub(crate) mod merge;
pub(crate) mod platform;
pub(crate) mod proposal;
pub(crate) mod reply_to;
pub(crate) mod script_caller;
pub(crate) mod slab;
pub mod stats;
pub(crate) mod subscriptions;
pub(crate) mod transaction_id;
