//! Notices that the target has evicted keys during a load, which no reply shows.

use super::Existing;
use super::address::Address;
use super::link::{Link, LinkError};
use anyhow::Result;

/// The count of one node is enough, since a cluster evicts its coldest keys wherever they are.
#[derive(Clone)]
pub(crate) struct Evictions {
    target: Address,
    existing: Existing,
    before: Option<u64>,
}

impl Evictions {
    /// Before anything is loaded.
    pub(crate) fn watch(target: &Address, existing: Existing) -> Result<Evictions> {
        Ok(Evictions { target: target.clone(), existing, before: evicted_keys(target)? })
    }

    /// A line for the user, if keys have been evicted since, or if that cannot be found out any more.
    pub(crate) fn warning(&self) -> Option<String> {
        let (target, before, flag) = (&self.target, self.before?, self.existing.flag_to_repeat());
        match evicted_keys(target) {
            Ok(now) => (now? > before).then(|| {
                format!(
                    "warning: {target} has evicted keys for lack of memory, so it does not have all of them. \
                     To keep all, raise its maxmemory and load them again with {flag}\n"
                )
            }),
            Err(error) => Some(format!("warning: {target} could not be asked for evictions: {error:#}\n")),
        }
    }
}

/// `None` if the user may not ask.
fn evicted_keys(target: &Address) -> Result<Option<u64>> {
    let info = match Link::connect(target)?.ask_text(&["INFO", "stats"]) {
        Err(LinkError::Rejected { .. }) => return Ok(None),
        info => info?,
    };
    Ok(info.lines().find_map(|line| line.strip_prefix("evicted_keys:")?.trim().parse().ok()))
}
