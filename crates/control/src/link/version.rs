//! Versions of the link protocol, and how the two ends agree on one.
//!
//! The dialer names its oldest version in `Upgrade`, and its newest in a separate header. The acceptor
//! answers with the newest that both speak. Every release speaks its own version and its predecessor's.

use cluster::FeatureLevel;
use std::fmt;
use std::str::FromStr;

const PROTOCOL_PREFIX: &str = "hypercache-link/";

/// A version of the link protocol.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in super::super) struct Version(pub(super) u32);

impl Version {
    /// That of release 0.1.0, which this build refuses.
    #[cfg(test)]
    pub(in super::super) const V0_1: Version = Version(13);
    /// That of release 0.2.0, and the oldest that this build speaks.
    pub(in super::super) const OLDEST: Version = Version(14);
    /// That of release 0.3.0.
    pub(in super::super) const V0_3: Version = Version(15);
    /// The newest that this build speaks.
    pub(in super::super) const LATEST: Version = Version::V0_3;

    /// The highest feature level that both ends of such a link support.
    pub(in super::super) fn feature_level(self) -> FeatureLevel {
        if self >= Version::V0_3 { FeatureLevel::V0_3 } else { FeatureLevel::V0_2 }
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
