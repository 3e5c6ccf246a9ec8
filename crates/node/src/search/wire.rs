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

/// How large a result the client's node can take.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Room {
    /// It has no limit of memory, or cannot wait. Nothing else is sent below feature level 9.
    Any,
    /// In place of a larger one, the reply is [`search::too_large`].
    UpTo(u64),
    /// It has reserved memory, which other clients may be waiting for.
    Reserved,
}

#[derive(PartialEq, Debug)]
pub(crate) struct SearchShare<'a> {
    pub(crate) arguments: &'a [&'a [u8]],
    pub(crate) phase: Phase,
    /// The id of the index.
    pub(crate) index: u64,
    pub(crate) room: Room,
    /// Those of all primaries, or nothing.
    pub(crate) statistics: &'a [u8],
    /// The user, if that is restricted.
    pub(crate) caller: Option<Arc<CallerDescription>>,
}

impl<'a> SearchShare<'a> {
    /// Whether it waits for its turn only behind others of its kind.
    pub(crate) fn has_priority(&self) -> bool {
        self.room == Room::Reserved && !stdx::planted("keep-reserved-memory-waiting")
    }

    pub(crate) fn encode(&self) -> Argv {
        let room = match self.room {
            Room::Any => None,
            Room::UpTo(bytes) => Some(bytes),
            Room::Reserved => Some(u64::MAX),
        };
        let mut head = SmallVec::<u8, 18>::from(&[self.phase as u8, self.caller.is_some().into()]);
        head.extend([Some(self.index), room].into_iter().flatten().flat_map(u64::to_le_bytes));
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
        let ([index, room @ ..], []) = numbers.as_chunks() else { return None };
        Some(SearchShare {
            arguments,
            phase,
            index: u64::from_le_bytes(*index),
            room: match room.first().copied().map(u64::from_le_bytes) {
                None => Room::Any,
                Some(u64::MAX) => Room::Reserved,
                Some(bytes) => Room::UpTo(bytes),
            },
            statistics,
            caller: (*has_caller != 0).then_some(caller),
        })
    }
}

/// The size that a reply names, if it is [`search::too_large`].
pub(crate) fn announced_bytes(reply: &[u8]) -> Option<u64> {
    search::announced_bytes(reply.strip_prefix(b"-ERR ")?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn its_form_stays() {
        let heads: [(_, &[u8]); 3] = [
            (Room::Any, b"\x01\0\x07\0\0\0\0\0\0\0"),
            (Room::Reserved, b"\x01\0\x07\0\0\0\0\0\0\0\xff\xff\xff\xff\xff\xff\xff\xff"),
            (Room::UpTo(9), b"\x01\0\x07\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0"),
        ];
        for (room, head) in heads {
            let share = SearchShare {
                arguments: &[b"FT.INFO", b"i"],
                phase: Phase::Results,
                index: 7,
                room,
                statistics: b"s",
                caller: None,
            };
            let argv: [&[u8]; 7] = [b"FT.INFO", b"i", head, b"s", b"", b"", b""];
            assert!(share.encode().iter().eq(argv));
            assert_eq!((SearchShare::decode(&argv), SearchShare::decode(&argv[..6])), (Some(share), None));
        }
        assert_eq!(announced_bytes(b"-ERR bytes to reserve for the result: 12\r\n"), Some(12));
    }
}
