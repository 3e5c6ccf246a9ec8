//! Calls whose replies no run can foresee, because each depends on the one before: a cursor, or a member that is drawn and
//! then removed. A guess for one costs a run and finds nothing, until no run is left for the calls that guesses do help.
//! So a place in a script whose guesses are wrong one after the other waits for its replies, each time for twice as many.

use super::log::Logged;
use super::predictor::{ByHash, Names};

/// So many wrong guesses in a row are no chain yet: a copy of their key may be on its way, or the data may be that deep.
const WRONG_IN_A_ROW_MAX: u32 = 3;

/// One command at one place.
struct Chain {
    /// Where in the log the operations after its last wrong guess begin.
    after_wrong: usize,
    wrong_in_a_row: u32,
    /// How many replies it was to wait for after that guess, and how many it has.
    waits: usize,
    waited: usize,
}

/// Those of one attempt.
#[derive(Default)]
pub(super) struct Chains(ByHash<Chain>);

impl Chains {
    /// The last operation of this `log` has had the first wrong guess of its run.
    pub(super) fn note_wrong(&mut self, log: &[Logged]) {
        let Some((wrong, before)) = log.split_last() else { return };
        let command = wrong.names.command;
        let is_next = |chain: &&Chain| {
            let since = before.get(chain.after_wrong..).unwrap_or_default();
            since.iter().filter(|it| it.names.command == command).nth(chain.waits).is_none()
        };
        let wrong_in_a_row = self.0.get(&command).filter(is_next).map_or(0, |it| it.wrong_in_a_row) + 1;
        let waits =
            wrong_in_a_row.checked_sub(WRONG_IN_A_ROW_MAX + 1).map_or(0, |it| 2usize.saturating_pow(it + 1));
        self.0.insert(command, Chain { after_wrong: log.len(), wrong_in_a_row, waits, waited: 0 });
    }

    /// Whether this operation waits for its result.
    pub(super) fn waits(&mut self, names: Names) -> bool {
        let chain = self.0.get_mut(&names.command).filter(|it| it.waited < it.waits);
        chain.map(|it| it.waited += 1).is_some() && !stdx::planted("guess-each-link-of-a-chain")
    }
}
