//! Notices that the target has evicted keys during a load, which no reply shows.

use super::Existing;
use super::address::Address;
use super::link::{Link, LinkError};
use super::members;
use anyhow::Result;
use std::collections::BTreeMap;

/// The evicted keys of each node that answers. The one that the user has named has no id here.
type Counts = BTreeMap<Option<String>, u64>;

#[derive(Clone)]
pub(crate) struct Evictions {
    target: Address,
    existing: Existing,
    before: Counts,
}

impl Evictions {
    /// Before anything is loaded.
    pub(crate) fn watch(target: &Address, existing: Existing) -> Result<Evictions> {
        Ok(Evictions { target: target.clone(), existing, before: counts(target)? })
    }

    /// A line for the user, if keys have been evicted since, or if that cannot be found out.
    pub(crate) fn warning(&self) -> Option<String> {
        let (target, flag) = (&self.target, self.existing.flag_to_repeat());
        let unknown =
            |why: &str| Some(format!("warning: {target} could not be asked for evictions: {why}\n"));
        match counts(target) {
            Ok(now) if now.is_empty() => unknown("the user may not run INFO"),
            Ok(now) => now.iter().any(|(id, now)| self.before.get(id).is_some_and(|it| now > it)).then(|| {
                format!(
                    "warning: {target} has evicted keys for lack of memory, so it does not have all of them. \
                     To keep all, raise the maxmemory of its nodes or of the store, and load them again with {flag}\n"
                )
            }),
            Err(error) => unknown(&format!("{error:#}")),
        }
    }
}

/// Every node is asked, since all keys of a store may be on one.
fn counts(target: &Address) -> Result<Counts> {
    let mut link = Link::connect(target)?;
    let mut counts = Counts::from_iter(evicted_keys(&mut link)?.map(|count| (None, count)));
    // Behind a tunnel the others cannot be reached, and each attempt may take its whole time.
    let ask = |node: members::Node| {
        let mut link = members::connect(&target.at(&node.host, node.port), &node)?;
        Some((Some(node.id), evicted_keys(&mut link).ok()??))
    };
    let nodes = members::of(&mut link)?;
    std::thread::scope(|scope| {
        let asking: Vec<_> = nodes.into_iter().map(|node| scope.spawn(|| ask(node))).collect();
        counts.extend(asking.into_iter().filter_map(|it| it.join().expect("asking does not panic")));
    });
    Ok(counts)
}

/// `None` if the user may not ask.
fn evicted_keys(link: &mut Link) -> Result<Option<u64>> {
    let info = match link.ask_text(&["INFO", "stats"]) {
        Err(LinkError::Rejected { .. }) => return Ok(None),
        info => info?,
    };
    Ok(info.lines().find_map(|line| line.strip_prefix("evicted_keys:")?.trim().parse().ok()))
}
