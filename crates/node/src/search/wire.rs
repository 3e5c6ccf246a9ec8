//! A primary's share of a search: the client's arguments, followed by five of its node's.

use crate::base::argv::Argv;
use crate::users;
use crate::users::script_caller::CallerDescription;
use smallvec::SmallVec;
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
    /// A larger result is not sent: the reply is [`too_large`]. From feature level 9.
    pub(crate) result_bytes_max: Option<u64>,
    /// Those of all primaries, or nothing.
    pub(crate) statistics: &'a [u8],
    /// The user, if that is restricted.
    pub(crate) caller: Option<Arc<CallerDescription>>,
}

impl<'a> SearchShare<'a> {
    pub(crate) fn encode(&self) -> Argv {
        let mut head = SmallVec::<u8, 18>::from(&[self.phase as u8, self.caller.is_some().into()]);
        head.extend(
            [Some(self.index), self.result_bytes_max].into_iter().flatten().flat_map(u64::to_le_bytes),
        );
        let no_user = [&b""[..]; users::wire::ARGUMENTS];
        let no_user = if self.caller.is_none() { &no_user[..] } else { &[] };
        let mut argv = Argv::copy_of(&[self.arguments, &[&head, self.statistics], no_user].concat());
        self.caller.iter().for_each(|caller| users::wire::encode(caller, &mut argv));
        argv
    }

    pub(crate) fn decode(argv: &'a [&'a [u8]]) -> Option<SearchShare<'a>> {
        let ([arguments @ .., [phase, has_caller, numbers @ ..], statistics], caller) =
            users::wire::split_off(argv)?
        else {
            return None;
        };
        let phase = *[Phase::Statistics, Phase::Results, Phase::KeysToDelete].get(usize::from(*phase))?;
        let ([index, limit @ ..], []) = numbers.as_chunks() else { return None };
        Some(SearchShare {
            arguments,
            phase,
            index: u64::from_le_bytes(*index),
            result_bytes_max: limit.first().copied().map(u64::from_le_bytes),
            statistics,
            caller: (*has_caller != 0).then_some(caller),
        })
    }
}

const TOO_LARGE: &str = "TOOLARGE ";

/// The error that takes the place of a result of this size.
pub(crate) fn too_large(result_bytes: usize) -> String {
    format!("{TOO_LARGE}{result_bytes}")
}

/// The size that a reply names, if it is that error.
pub(crate) fn announced_bytes(reply: &[u8]) -> Option<u64> {
    let size = reply.strip_prefix(b"-")?.strip_prefix(TOO_LARGE.as_bytes())?;
    str::from_utf8(size).ok()?.trim_end().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn its_form_stays() {
        let heads: [(_, &[u8]); 2] =
            [(None, b"\x01\0\x07\0\0\0\0\0\0\0"), (Some(9), b"\x01\0\x07\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0")];
        for (result_bytes_max, head) in heads {
            let share = SearchShare {
                arguments: &[b"FT.INFO", b"i"],
                phase: Phase::Results,
                index: 7,
                result_bytes_max,
                statistics: b"s",
                caller: None,
            };
            let argv: [&[u8]; 7] = [b"FT.INFO", b"i", head, b"s", b"", b"", b""];
            assert!(share.encode().iter().eq(argv));
            assert_eq!((SearchShare::decode(&argv), SearchShare::decode(&argv[..6])), (Some(share), None));
        }
        assert_eq!((too_large(12), announced_bytes(b"-TOOLARGE 12\r\n")), ("TOOLARGE 12".into(), Some(12)));
    }
}
