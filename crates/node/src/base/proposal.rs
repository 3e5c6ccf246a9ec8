//! Proposing and applying changes to the tables that Raft replicates: ACL users and function libraries.

use cluster::{AgreedTable, AgreedUpdate, MapCommand};
use commands::acl::{User, Users};
use commands::agree::{Change, Entries, Subject};
use commands::site::{self, Site};
use std::sync::Arc;

/// What became of a proposal.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ProposalOutcome {
    /// Committed.
    Agreed,
    /// The table version that it was based on has changed.
    Stale,
    /// Not committed, or not known to be; with the reason.
    Failed(String),
}

/// Gets the outcome of a proposal, exactly once, on any thread.
pub type ProposalAnswer = Box<dyn FnOnce(ProposalOutcome) + Send>;

/// The Raft command for a change that is based on table version `expected`.
pub(crate) fn command_of(change: &Change, expected: u64) -> MapCommand {
    let own = |(name, text): &(Vec<u8>, Option<Vec<u8>>)| (encode(name), text.as_deref().map(encode));
    let entries = change.entries.iter().map(own).collect();
    match change.subject {
        Subject::Users => MapCommand::SetUsers(AgreedUpdate { expected, replaces: change.replaces, entries }),
        Subject::Site => MapCommand::SetSite(AgreedUpdate { expected, replaces: false, entries }),
        Subject::Stores => unreachable!("stores have no entries"),
        Subject::Libraries => {
            // No node has libraries of its own, so the first change can replace the whole table.
            let replaces = change.replaces || expected == 0;
            MapCommand::SetLibraries(AgreedUpdate { expected, replaces, entries })
        }
    }
}

/// The command that replaces all users of the cluster, if the table still has version `expected`.
pub fn replace_users(users: &Users, expected: u64) -> MapCommand {
    let described = |user: &Arc<User>| (user.name().to_vec(), Some(user.rules()));
    let entries = users.iter().map(described).collect();
    command_of(&Change { subject: Subject::Users, replaces: true, entries }, expected)
}

/// The changes that turn `before` into `table`: names with their texts, or `None` for a removal. If the flag
/// is true, all existing entries are removed first.
pub(crate) fn difference(before: &AgreedTable, table: &AgreedTable) -> (bool, Entries) {
    let is_whole = table.whole_since > before.version;
    let gone = before.entries.keys().filter(|name| !table.entries.contains_key(*name));
    let gone = gone.map(|name| (decode(name), None));
    let is_new = |name: &String| is_whole || before.entries.get(name) != table.entries.get(name);
    let new = table.entries.iter().filter(|(name, _)| is_new(name));
    let new = new.map(|(name, text)| (decode(name), text.as_deref().map(decode)));
    (is_whole, gone.chain(new).collect())
}

pub(crate) fn site_of(map: &cluster::ClusterMap) -> Site {
    map.site
        .entries
        .get(site::ENTRY)
        .and_then(|text| Some(Site::decode(&decode(text.as_ref()?))))
        .unwrap_or_default()
        .in_history(map.history())
}

/// Names and texts are bytes, the map is text: one character for each byte.
fn encode(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}

fn decode(text: &str) -> Vec<u8> {
    text.chars().map(|character| u8::try_from(character).unwrap_or(b'?')).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_survive_as_text() {
        let all: Vec<u8> = (0..=255).collect();
        assert_eq!(decode(&encode(&all)), all);
    }
}
