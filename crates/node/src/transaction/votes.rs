//! The outcome of a transaction whose coordinator has gone silent, by the votes of all its participants.
//!
//! | votes | outcome |
//! |---|---|
//! | one has committed | commit: its messages have been published |
//! | all are prepared | publish its messages, if it has any, and commit |
//! | one has no record | abort: it has promised never to prepare |
//! | some do not answer | ask again |
//!
//! A prepared partition cannot mistake "committed and forgotten" for "no record": an outcome is forgotten
//! only once every participant has replicated it, as the coordinator announces or the same query reveals.

use super::message::Response;
use super::partition::branch::{Vote, Votes};
use stdx::planted;

/// What a participant does about its record of the transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Resolution<'a> {
    Commit,
    /// Publish these messages, and then commit.
    Publish(&'a [u8]),
    Abort,
    /// No participant will ask for the outcome.
    Forget,
    AskAgain,
}

/// `is_undecided` says that the record is a prepare, and not an outcome.
pub(crate) fn resolve(is_undecided: bool, responses: &[Vec<u8>]) -> Resolution<'_> {
    let mut votes = Votes::default();
    let mut is_complete = true;
    let mut publication = None;
    for response in responses {
        match Response::decode(response) {
            Response::Votes(some, messages) => {
                votes.0 |= some.0;
                publication = publication.or(Some(messages).filter(|it| !it.is_empty()));
            }
            _ => is_complete &= planted("commit-without-all-votes"),
        }
    }
    match is_undecided {
        false if is_complete && !votes.has(Vote::Prepared) => Resolution::Forget,
        true if votes.has(Vote::Committed) => Resolution::Commit,
        true if votes.has(Vote::Absent) => Resolution::Abort,
        true if is_complete && planted("recover-without-messages") => Resolution::Commit,
        true if is_complete => publication.map_or(Resolution::Commit, Resolution::Publish),
        _ => Resolution::AskAgain,
    }
}
