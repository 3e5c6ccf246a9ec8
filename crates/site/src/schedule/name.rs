//! The file name of a scheduled backup. See `docs/internals/formats/backup.md`.

use chrono::{DateTime, NaiveDateTime};
use std::fmt;

const TIME_FORMAT: &str = "hypercache-%Y%m%dT%H%M%SZ-";

/// `hypercache-TIME-CLUSTER-nNUMBER-hHISTORY-kKEYS.rdb`, or `hypercache-TIME-CLUSTER.rdb` as 0.2.0 wrote it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Name {
    /// When the backup began, by the clock of the node that took it.
    pub unix_seconds: u64,
    /// The id of the cluster.
    pub cluster: u64,
    /// Names of 0.2.0 have none.
    pub place: Option<Place>,
}

/// Where a backup stands among those of its cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Place {
    /// One more than that of the backup before it. It orders backups whatever the clocks do.
    pub number: u64,
    /// A backup descends from an earlier one if both have the same history.
    pub history: u64,
    /// The keys in the backup, counting those that had expired but were not deleted yet.
    pub keys: u64,
}

impl Name {
    /// Accepts only what [`Name`] itself prints, so that no other file is ever taken for a backup and deleted.
    pub fn parse(text: &str) -> Option<Name> {
        let (time, rest) = NaiveDateTime::parse_and_remainder(text, TIME_FORMAT).ok()?;
        let mut parts = rest.strip_suffix(".rdb")?.split('-');
        let cluster = u64::from_str_radix(parts.next()?, 16).ok()?;
        let mut field = |letter| parts.next()?.strip_prefix(letter)?.parse().ok();
        let place =
            field('n').and_then(|number| Some(Place { number, history: field('h')?, keys: field('k')? }));
        let name = Name { unix_seconds: time.and_utc().timestamp().try_into().ok()?, cluster, place };
        (name.to_string() == text).then_some(name)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = i64::try_from(self.unix_seconds).ok().and_then(|it| DateTime::from_timestamp(it, 0));
        write!(f, "{}{:016x}", time.unwrap_or_default().format(TIME_FORMAT), self.cluster)?;
        if let Some(Place { number, history, keys }) = self.place {
            write!(f, "-n{number}-h{history}-k{keys}")?;
        }
        f.write_str(".rdb")
    }
}
