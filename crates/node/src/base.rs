//! Plain types that every layer uses.

pub(crate) mod argv;
pub(crate) mod channels;
pub(crate) mod completion;
pub(crate) mod errors;
pub(crate) mod invalidation;
pub(crate) mod key_location;
pub(crate) mod lease;
pub(crate) mod local_call;
pub(crate) mod merge;
pub(crate) mod platform;
pub(crate) mod proposal;
mod queued;
pub(crate) mod reply_to;
pub(crate) mod request_id;
pub(crate) mod slab;
pub(crate) mod subscriptions;
pub(crate) mod wait;

pub(crate) use self::argv::{Argv, ArgvIter};
pub(crate) use self::completion::Completion;
pub(crate) use self::errors::{
    CLUSTER_DOWN, FENCED, IN_DOUBT, NO_QUORUM, OUT_OF_MEMORY, TRY_AGAIN, unconfirmed,
};
pub(crate) use self::invalidation::Invalidation;
pub(crate) use self::key_location::KeyLocation;
pub(crate) use self::merge::{ScanPlan, merge_parts};
pub(crate) use self::platform::Limits;
pub(crate) use self::proposal::{ProposalOutcome, difference};
pub(crate) use self::queued::Queued;
pub(crate) use self::reply_to::{Delivery, Owner, ReplyTo, Wake, wakes};
pub(crate) use self::request_id::{RequestId, RequestSet};
pub(crate) use self::slab::{Slab, SlabId};
pub(crate) use self::subscriptions::{Outgoing, Published, PublishedMessage, Subscriber};
pub(crate) use crate::observation::base::cause::{Cause, ReleasedBy};
pub(crate) use crate::observation::base::lookup_counts::LookupCounts;
pub(crate) use crate::observation::base::stats::{Counter, Stats, denied};
pub(crate) use crate::transaction::id::TransactionId;
pub(crate) use stdx::hash::IdHasher;
