//! Versions of the link protocol, and how the two ends agree on one.
//!
//! The dialer names its oldest version in `Upgrade`, and its newest in a separate header. The acceptor
//! answers with the newest that both speak. A version 6 node neither sends nor reads those two headers, so a
//! link with it gets version 6 at the first attempt. Every release fully speaks its predecessor's.
//!
//! | version | adds |
//! |---|---|
//! | 6 | the first release |
//! | 7 | this negotiation; the control requests that raise the feature level; support for feature level 2 |
//! | 8 | feature level 3: pieces and their credit, throttling, missed-message notices, older-copy requests |
//! | 9 | the votes of `bootstrap-expect` |
//! | 10 | feature level 4: cluster-wide settings, backups, correlation ids |
//! | 11 | feature level 5: the commands of Redis 8, JSON, more databases, `CLIENT` over all nodes |
//! | 12 | feature level 6: stores, tags, prefix deletion, cache leases |
//! | 13 | feature level 7: reads at replicas |
//! | 14 | feature level 8: release 0.2.0 |

use cluster::FeatureLevel;
use std::fmt;
use std::str::FromStr;

const PROTOCOL_PREFIX: &str = "hypercache-link/";

/// A version of the link protocol.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in super::super) struct Version(pub(super) u32);

impl Version {
    /// The oldest that this build speaks.
    pub(in super::super) const OLDEST: Version = Version(6);
    /// The first that is negotiated, and whose nodes know feature levels.
    pub(in super::super) const FEATURE_LEVELS: Version = Version(7);
    /// The first whose nodes support [`FeatureLevel::FLOW_CONTROL`].
    pub(in super::super) const FLOW_CONTROL: Version = Version(8);
    /// The first whose nodes vote on creating a cluster.
    pub(in super::super) const BOOTSTRAP: Version = Version(9);
    /// The first whose nodes support [`FeatureLevel::OPERATIONS`].
    pub(in super::super) const OPERATIONS: Version = Version(10);
    /// The first whose nodes support [`FeatureLevel::REDIS_8`].
    pub(in super::super) const REDIS_8: Version = Version(11);
    /// The first whose nodes support [`FeatureLevel::STORES`].
    pub(in super::super) const STORES: Version = Version(12);
    /// The first whose nodes support [`FeatureLevel::REPLICA_READS`].
    pub(in super::super) const REPLICA_READS: Version = Version(13);
    /// The first whose nodes support [`FeatureLevel::V0_2`].
    pub(in super::super) const V0_2: Version = Version(14);
    /// The newest that this build speaks.
    pub(in super::super) const LATEST: Version = Version::V0_2;

    /// The highest feature level that both ends of such a link support.
    pub(in super::super) fn feature_level(self) -> FeatureLevel {
        if self >= Version::V0_2 {
            FeatureLevel::V0_2
        } else if self >= Version::REPLICA_READS {
            FeatureLevel::REPLICA_READS
        } else if self >= Version::STORES {
            FeatureLevel::STORES
        } else if self >= Version::REDIS_8 {
            FeatureLevel::REDIS_8
        } else if self >= Version::OPERATIONS {
            FeatureLevel::OPERATIONS
        } else if self >= Version::FLOW_CONTROL {
            FeatureLevel::FLOW_CONTROL
        } else if self >= Version::FEATURE_LEVELS {
            FeatureLevel::TRANSACTIONS
        } else {
            FeatureLevel::BASE
        }
    }

    /// Its name in the `Upgrade` header and in MACs.
    pub(super) fn protocol(self) -> String {
        format!("{PROTOCOL_PREFIX}{self}")
    }

    /// The version that an `Upgrade` header names.
    pub(super) fn of_protocol(text: &str) -> Option<Version> {
        text.to_ascii_lowercase().strip_prefix(PROTOCOL_PREFIX)?.parse().ok()
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for Version {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Version, Self::Err> {
        text.parse().map(Version)
    }
}

/// The versions that one node speaks, both ends included.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Versions {
    pub(super) min: Version,
    pub(super) max: Version,
}

impl Versions {
    /// Those of this build.
    pub(super) const OWN: Versions = Versions { min: Version::OLDEST, max: Version::LATEST };

    /// The newest version that both speak.
    pub(super) fn agree(self, other: Versions) -> Option<Version> {
        Some(self.max.min(other.max)).filter(|version| self.contains(*version) && other.contains(*version))
    }

    pub(super) fn contains(self, version: Version) -> bool {
        (self.min..=self.max).contains(&version)
    }
}
