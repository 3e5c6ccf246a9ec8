//! A primary's share of a search: the client's arguments, followed by five of its node's.

use crate::base::argv::Argv;
use crate::users;
use crate::users::script_caller::CallerDescription;
use std::sync::Arc;

/// What a primary is asked for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Phase {
    /// How common the words of the query are.
    Statistics = 0,
    /// Its part of the reply.
    Results = 1,
    /// Keys that `FT.DROPINDEX ... DD` may delete.
    KeysToDelete = 2,
}

#[derive(PartialEq, Debug)]
pub(crate) struct SearchShare<'a> {
    pub(crate) arguments: &'a [&'a [u8]],
    pub(crate) phase: Phase,
    /// The id of the index.
    pub(crate) index: u64,
    /// Those of all primaries, or nothing.
    pub(crate) statistics: &'a [u8],
    /// The user, if that is restricted.
    pub(crate) caller: Option<Arc<CallerDescription>>,
}

impl<'a> SearchShare<'a> {
    pub(crate) fn encode(&self) -> Argv {
        let mut argv = Argv::copy_of(self.arguments);
        argv.push(
            &[&[self.phase as u8, self.caller.is_some().into()][..], &self.index.to_le_bytes()].concat(),
        );
        argv.push(self.statistics);
        match &self.caller {
            Some(caller) => users::wire::encode(caller, &mut argv),
            None => (0..users::wire::ARGUMENTS).for_each(|_| argv.push(b"")),
        }
        argv
    }

    pub(crate) fn decode(argv: &'a [&'a [u8]]) -> Option<SearchShare<'a>> {
        let ([arguments @ .., [phase, has_caller, index @ ..], statistics], caller) =
            users::wire::split_off(argv)?
        else {
            return None;
        };
        let phase = *[Phase::Statistics, Phase::Results, Phase::KeysToDelete].get(usize::from(*phase))?;
        Some(SearchShare {
            arguments,
            phase,
            index: u64::from_le_bytes(index.try_into().ok()?),
            statistics,
            caller: (*has_caller != 0).then_some(caller),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn its_form_stays() {
        let share = SearchShare {
            arguments: &[b"FT.INFO", b"i"],
            phase: Phase::Results,
            index: 7,
            statistics: b"s",
            caller: None,
        };
        let argv: [&[u8]; 7] = [b"FT.INFO", b"i", b"\x01\0\x07\0\0\0\0\0\0\0", b"s", b"", b"", b""];
        assert!(share.encode().iter().eq(argv));
        assert_eq!((SearchShare::decode(&argv), SearchShare::decode(&argv[..6])), (Some(share), None));
    }
}
