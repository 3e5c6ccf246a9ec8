//! A link carries the text of a script once, ahead of the first request that names it by its digest.
//!
//! The receiver keeps it for that link, and not in its script cache. So `SCRIPT FLUSH` can neither take it from a
//! request that is on its way, nor be undone by one.

use crate::base::{Argv, SlabId};
use crate::wire::query::Query;
use crate::worker::peer::PeerLinks;
use scripting::{Script, Sha};
use std::collections::BTreeSet;
use stdx::planted;

/// After so many bytes, the receiver is told to keep only what is in use. A script counts as at least the second.
const ADDED_BYTES_MAX: usize = 1024 * 1024;
const COUNTED_BYTES_MIN: usize = 4 * 1024;

/// The scripts that the other end of a link has.
#[derive(Default)]
pub(crate) struct SentScripts {
    digests: BTreeSet<Sha>,
    added_bytes: usize,
}

impl PeerLinks {
    /// What has to be sent on a link before a request that names these scripts.
    pub(crate) fn announce_scripts(&mut self, link_id: SlabId, named: &[Script]) -> Vec<Query> {
        let mut queries = Vec::new();
        let Some(link) = self.links.get_mut(link_id) else { return queries };
        let sent = &mut link.sent_scripts;
        let new = named.iter().filter(|it| !sent.digests.contains(it.sha()));
        sent.added_bytes += new.map(|it| it.body().len().max(COUNTED_BYTES_MIN)).sum::<usize>();
        let is_whole = sent.added_bytes > ADDED_BYTES_MAX;
        if is_whole {
            *sent = SentScripts::default();
        }
        // A query overtakes the requests in the outbox.
        let overtaken = link.outbox.requests().filter(|_| is_whole && !planted("drop-an-overtaken-script"));
        let overtaken = overtaken.filter_map(|key| self.forwards.get(key)?.message.as_command());
        let needed = named.iter().chain(overtaken.flat_map(|request| &request.scripts));
        for script in needed.filter(|script| sent.digests.insert(*script.sha())) {
            match queries.last_mut() {
                Some(Query::LinkScripts { texts, .. }) if texts.len_bytes() < ADDED_BYTES_MAX => {
                    texts.push(script.body());
                }
                last => {
                    let is_whole = is_whole && last.is_none();
                    queries.push(Query::LinkScripts { is_whole, texts: Argv::copy_of(&[script.body()]) });
                }
            }
        }
        queries
    }

    /// Takes a [`Query::LinkScripts`].
    pub(crate) fn receive_scripts(&mut self, link_id: SlabId, is_whole: bool, texts: &Argv) {
        let mut scripts = Vec::new();
        for text in texts.iter() {
            let script = match Script::new(text) {
                Ok(script) => script,
                Err(error) => {
                    tracing::warn!(error = %error.text().escape_ascii(), "a script of another node is refused");
                    continue;
                }
            };
            // The links of a worker share one copy.
            let mut others = self.links.keys().into_iter().filter_map(|key| self.links.get(key));
            let known = others.find_map(|it| Script::find(it.received_scripts.as_ref()?, script.sha()));
            scripts.push(known.cloned().unwrap_or(script));
        }
        let Some(link) = self.links.get_mut(link_id) else { return };
        scripts.extend_from_slice(link.received_scripts.as_deref().filter(|_| !is_whole).unwrap_or_default());
        scripts.sort_by_key(|script| *script.sha());
        link.received_scripts = Some(scripts.into());
    }
}
