//! Memory: how a node stays within `maxmemory`, and each store within its own limit.
//!
//! The aim is that a cluster evicts and refuses as one Redis of its total size would
//! (`docs/internals/design/0020-memory-in-a-cluster.md`). Before a write, a worker compares what is in use with the limits. If
//! that is too much, it first compresses, then evicts, and only then refuses.
//!
//! | part | job |
//! |---|---|
//! | [`Usage`] | counts data, overhead and what is in transit, and reserves memory for large values |
//! | [`StoreLimits`] | shares the limit of a store among its primaries |
//! | [`Compression`] | decides which stores compress, and how fast |
//! | [`Credits`] | has primaries make room at their replicas, which never evict by themselves |
//! | [`Eviction`] | removes the keys that a policy chooses, as logged writes |
//! | [`Defrag`] | decides when the heap is compacted |
//! | [`worker`] | applies all that before commands and between turns |
//!
//! This module decides when and how much. Which key goes is up to the policies in [`store::eviction`], and how a
//! value shrinks is up to [`store::compression`].

mod compression;
mod credit;
mod defrag;
pub(crate) mod eviction;
pub(crate) mod partition;
pub(crate) mod store_limits;
pub(crate) mod usage;
pub(crate) mod wire;
pub(crate) mod worker;

use crate::base::Limits;
use crate::memory::compression::Compression;
use crate::memory::credit::Credits;
use crate::memory::defrag::Defrag;
use crate::memory::eviction::Eviction;
use crate::memory::store_limits::StoreLimits;
use crate::memory::usage::Usage;
use crate::shared::Routing;
use crate::shared::local_node::LocalNode;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use stdx::stores::Stores;
use stdx::{Mono, planted};

/// The parts that manage a node's memory. A clone refers to the same ones.
#[derive(Clone)]
pub(crate) struct Memory {
    node: Arc<LocalNode>,
    pub(crate) usage: Arc<Usage>,
    pub(crate) store_limits: Arc<StoreLimits>,
    pub(crate) compression: Arc<Compression>,
    pub(crate) credits: Arc<Credits>,
    pub(crate) eviction: Arc<Eviction>,
    pub(crate) defrag: Arc<Mutex<Defrag>>,
}

impl Memory {
    pub(crate) fn new(node: &Arc<LocalNode>) -> Memory {
        let usage = Arc::new(Usage::new(node));
        let store_limits = Arc::new(StoreLimits::new(node, &usage));
        let compression = Compression::new(node, &usage, &store_limits);
        let credits = Arc::new(Credits::new(node, &usage, &compression));
        let eviction = Arc::new(Eviction::new(node, &usage, &credits));
        Memory {
            node: Arc::clone(node),
            usage,
            store_limits,
            compression,
            credits,
            eviction,
            defrag: Arc::default(),
        }
    }

    /// Counts what is in use. One worker calls this twenty times a second if there is a budget, unless at rest.
    pub(crate) fn survey(&self, now: Mono) {
        self.usage.choose_counting_step(|db| self.store_limits.is_tight(db));
        self.usage.survey(now);
    }

    /// Measures what could be evicted, as often.
    pub(crate) fn survey_victims(&self, routing: &Routing, limits: &Limits, now: Mono) {
        self.credits.survey_victims(routing, limits, now);
        if !routing.is_primary_of_any() && !planted("keep-the-evictor-through-a-hang") {
            // Its clock would stand still, and take all keys of its next partitions for equally new.
            self.eviction.renew_idle_evictors(now);
        }
    }

    /// Applies the eviction policies of stores.
    pub(crate) fn set_store_policies(&self, stores: &Stores) {
        self.eviction.set_store_policies(stores, || self.set_limits(&self.node.limits()));
    }

    /// Applies the memory limits.
    pub(crate) fn set_limits(&self, limits: &Limits) {
        let is_new = self.usage.data.limit.swap(limits.memory_bytes_max, Relaxed) != limits.memory_bytes_max;
        if is_new {
            self.usage.count_exactly();
        }
        self.usage.transit_limit.store(limits.transit_bytes_max, Relaxed);
        let is_on = limits.has_budget() || self.eviction.has_store_policies();
        if !self.usage.data.is_on.swap(is_on, Relaxed) && is_on {
            self.node.partition_locks().iter().for_each(|handle| handle.state.lock().recount_data());
        }
        self.compression.follow_limits(limits);
        if is_new {
            self.credits.limit_set_at.store(self.node.clock.mono().0, Relaxed);
            let used = self.usage.kept_bytes();
            self.credits.revoke();
            let keeps_some =
                (self.usage.overhead_bytes.load(Relaxed) + 1..used).contains(&limits.memory_bytes_max);
            let evicts =
                limits.eviction != store::eviction::Policy::NoEviction || self.eviction.has_store_policies();
            self.credits.descend_from(
                if keeps_some
                    && evicts
                    && self.node.routing().has_partners()
                    && !planted("lower-the-limit-at-once")
                {
                    used
                } else {
                    0
                },
            );
        }
    }
}
