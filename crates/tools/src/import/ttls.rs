//! Suspends TTLs while the target lags behind the source.
//!
//! The target executes commands later than the source did. A key could expire in between, and a command that
//! renewed it in time at the source would find nothing: sessions and locks would be lost. A Redis replica
//! keeps such keys until its primary deletes them; other servers do not. So while the target lags, every
//! expiry time is written with an offset of a century or more, from which the real one can be recovered. Keys
//! that expire at the source are deleted by its commands. Once the target has caught up, a scan of all keys
//! restores the real expiry times. Commands still arrive slightly late, so every key lives two seconds longer
//! than at the source, until a last scan takes that [margin](super::margin) off after the last command.
//!
//! The TTLs of hash fields are treated likewise.

use super::target::encoded;
use rdb::{rdb_value, with_field_deadlines};
use site::rewrite::count_at;
use stdx::Random;

const CENTURY_MS: u64 = 100 * 365 * 24 * 3600 * 1000;
/// Concurrent imports into one target must use different offsets.
const CENTURIES: u64 = 1000;
/// The offset for hash fields: the last whole century below their limit of 2^46 ms.
const FIELD_OFFSET_MS: u64 = 21 * CENTURY_MS;

/// Added to every expiry time once the target has caught up.
const MARGIN_MS: u64 = 2_000;

/// The offset added to expiry times, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Delay(u64);

impl Delay {
    /// For a target that has caught up.
    pub(super) const MARGIN: Delay = Delay(MARGIN_MS);

    /// For a source that sends nothing more.
    pub(super) const NONE: Delay = Delay(0);

    /// For a target that lags; differs for every import.
    pub(super) fn new() -> Delay {
        Delay((1 + Random::system().below(CENTURIES)) * CENTURY_MS)
    }

    /// The expiry time to write instead of this one. One that is a century away needs no offset.
    pub(super) fn postpone(self, deadline: u64) -> u64 {
        if deadline < CENTURY_MS { deadline + self.0 } else { deadline }
    }

    /// The real expiry time, if this one has the offset.
    pub(super) fn right(self, deadline: u64) -> Option<u64> {
        deadline.checked_sub(self.0).filter(|deadline| *deadline < CENTURY_MS)
    }

    /// The corresponding delay for hash fields.
    pub(super) fn for_fields(self) -> Delay {
        if self.0 < CENTURY_MS { self } else { Delay(FIELD_OFFSET_MS) }
    }

    /// The payload of an encoded value with the offset added to its field TTLs; `None` if it has none.
    pub(super) fn of_value(self, code: u8, value: &[u8]) -> Option<Vec<u8>> {
        with_field_deadlines(code, value, |deadline| self.for_fields().postpone(deadline))
    }

    /// The command with the offset added to its expiry times or TTLs; `None` if it has neither. Works for
    /// relative and absolute times, in seconds or milliseconds.
    pub(super) fn of_command(self, words: &[&[u8]]) -> Option<Postponed> {
        let name = words.first()?.to_ascii_uppercase();
        let (at, unit_ms) = expiry_argument(&name, words)?;
        let is_for_fields = matches!(name.as_slice(), b"HSETEX" | b"HPEXPIREAT");
        let delay = if is_for_fields { self.for_fields() } else { self };
        let number = words.get(at).and_then(|word| protocol::parse_i64(word)).filter(|number| *number > 0);
        let number =
            number.map(|number| delay.postpone(number.unsigned_abs().saturating_mul(unit_ms)) / unit_ms);
        let number = number.map(|number| number.to_string().into_bytes());
        let payload = words.get(3).filter(|_| name.starts_with(b"RESTORE"));
        let payload = payload.and_then(|payload| {
            let (code, value) = rdb_value(payload)?;
            self.of_value(code, value)
        });
        if number.is_none() && payload.is_none() {
            return None;
        }
        let mut words = words.to_vec();
        for (at, word) in [(at, &number), (3, &payload)] {
            if let Some(word) = word {
                *words.get_mut(at)? = word;
            }
        }
        Some(Postponed { command: encoded(&words), has_field_ttls: is_for_fields || payload.is_some() })
    }
}

/// A command whose expiry times have the offset.
pub(super) struct Postponed {
    pub(super) command: Vec<u8>,
    pub(super) has_field_ttls: bool,
}

/// The index of the argument that is an expiry time or a TTL, and its unit. Sources send INCREX as SET, and
/// HGETEX and all forms of HEXPIRE as HPEXPIREAT; [`super::rewrite`] has turned MSETEX into SETs.
fn expiry_argument(name: &[u8], words: &[&[u8]]) -> Option<(usize, u64)> {
    let mut at = match name {
        b"PEXPIREAT" | b"PEXPIRE" | b"PSETEX" | b"HPEXPIREAT" | b"RESTORE" | b"RESTORE-ASKING" => {
            return Some((2, 1));
        }
        b"EXPIREAT" | b"EXPIRE" | b"SETEX" => return Some((2, 1000)),
        b"SET" => 3,
        b"GETEX" | b"HSETEX" => 2,
        _ => return None,
    };
    loop {
        at += match words.get(at)?.to_ascii_uppercase().as_slice() {
            b"PXAT" | b"PX" => return Some((at + 1, 1)),
            b"EXAT" | b"EX" => return Some((at + 1, 1000)),
            // Redis takes options after the fields, too.
            b"FIELDS" => 2 + 2 * count_at(words, at + 1)?,
            _ => 1,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiry_times_are_postponed_and_restored() {
        let delay = Delay(5 * CENTURY_MS);
        for deadline in [1, 1_800_000_000_000] {
            assert_eq!(delay.right(delay.postpone(deadline)), Some(deadline));
            assert_eq!(delay.right(deadline), None);
            assert_eq!(Delay(6 * CENTURY_MS).right(delay.postpone(deadline)), None);
            assert_eq!(Delay(4 * CENTURY_MS).right(delay.postpone(deadline)), None);
        }
        assert_eq!(delay.postpone(CENTURY_MS), CENTURY_MS);
    }

    #[test]
    fn expiry_times_in_commands_are_postponed() {
        let check = |command: &str, expected: &str| {
            let words: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
            let changed = Delay(5_000).of_command(&words).map(|changed| {
                let words = super::super::link::arguments_of(&changed.command).join(&b' ');
                String::from_utf8(words).expect("it was text")
            });
            assert_eq!(changed.unwrap_or_default(), expected, "{command}");
        };
        check("PEXPIREAT k 1000 GT", "PEXPIREAT k 6000 GT");
        check("expire k 7", "expire k 12");
        check("SETEX k 7 v", "SETEX k 12 v");
        check("SET px px KEEPTTL", "");
        check("SET k PX PXAT 1000", "SET k PX PXAT 6000");
        check("SET k v NX EX 1", "SET k v NX EX 6");
        check("GETEX k EXAT 1", "GETEX k EXAT 6");
        check("RESTORE k 0 v", "");
        check("RESTORE k 1 v ABSTTL", "RESTORE k 5001 v ABSTTL");
        check("INCR k", "");
        check("HPEXPIREAT h 1000 GT FIELDS 1 f", "HPEXPIREAT h 6000 GT FIELDS 1 f");
        check("HSETEX h FNX PXAT 1000 FIELDS 1 f v", "HSETEX h FNX PXAT 6000 FIELDS 1 f v");
        check("HSETEX h FIELDS 1 px 1 PXAT 1000", "HSETEX h FIELDS 1 px 1 PXAT 6000");
        check("HSETEX h KEEPTTL FIELDS 1 px 1", "");
        check("HSETEX h FIELDS 9223372036854775807 px 1", "");
    }
}
