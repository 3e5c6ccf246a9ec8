//! Deadlines are put off while the target is behind the source.
//!
//! The commands of the source are executed later than they were there. A key whose deadline had come meanwhile would be
//! gone, and a command of the source that had renewed it in time would find nothing: sessions and locks would be lost. A
//! replica of Redis keeps such keys until its primary deletes them; other servers do not. So as long as the target is
//! behind, every deadline is written a century or more too late, as a sum from which the right one can be told. Keys that
//! expire at the source are deleted by its commands. When the target is level with it a walk over all keys sets the right deadlines.
//! Even then a command arrives a little later than it was executed, so every key keeps two seconds more than it has at the source.
//!
//! Left out are deadlines of the fields of hashes: a field that was renewed while the snapshot was loaded may be missing.

use super::address::Address;
use super::link::Link;
use protocol::Value;
use stdx::Random;

const CENTURY_MS: u64 = 100 * 365 * 24 * 3600 * 1000;
/// Imports at the same time into one target, one for each primary of a cluster, are not to take each other's deadlines for theirs.
const CENTURIES: u64 = 1000;
/// Keys that are looked at together.
const WALK_KEYS: &str = "1000";

/// What keys get beyond their deadline once the target is level with the source.
const MARGIN_MS: u64 = 2_000;

/// By how much deadlines are put off.
#[derive(Clone, Copy, Debug)]
pub(super) struct Delay(u64);

impl Delay {
    /// For a target that is level with the source.
    pub(super) const MARGIN: Delay = Delay(MARGIN_MS);

    /// For one that is behind: another one for every import.
    pub(super) fn new() -> Delay {
        Delay((1 + Random::system().below(CENTURIES)) * CENTURY_MS)
    }

    /// The deadline that is written instead of this one. What is a century away will not come too soon.
    pub(super) fn put_off(self, deadline: u64) -> u64 {
        if deadline < CENTURY_MS { deadline + self.0 } else { deadline }
    }

    /// The right deadline, if this one was put off.
    fn right(self, deadline: u64) -> Option<u64> {
        deadline.checked_sub(self.0).filter(|deadline| *deadline < CENTURY_MS)
    }

    /// The same command with its deadline put off; `None` if it has none. Whether it counts from now or from 1970, in
    /// seconds or milliseconds, the sum is right.
    pub(super) fn of_command(self, words: &[&[u8]]) -> Option<Vec<u8>> {
        let (at, unit_ms) = place_of_deadline(words)?;
        let number = words.get(at).and_then(|word| protocol::parse_i64(word)).filter(|number| *number > 0)?;
        let number = self.put_off(number.unsigned_abs().saturating_mul(unit_ms)) / unit_ms;
        let number = number.to_string();
        let mut words = words.to_vec();
        *words.get_mut(at)? = number.as_bytes();
        let mut command = Vec::new();
        protocol::encode_command(&mut command, &words);
        Some(command)
    }
}

/// Which word of a command is a deadline or a time to live, and its unit.
fn place_of_deadline(words: &[&[u8]]) -> Option<(usize, u64)> {
    let options_from = match words.first()?.to_ascii_uppercase().as_slice() {
        b"PEXPIREAT" | b"PEXPIRE" | b"PSETEX" | b"RESTORE" => return Some((2, 1)),
        b"EXPIREAT" | b"EXPIRE" | b"SETEX" => return Some((2, 1000)),
        b"SET" => 3,
        b"GETEX" => 2,
        _ => return None,
    };
    let options = words.iter().enumerate().skip(options_from);
    let mut units = options.filter_map(|(at, word)| match word.to_ascii_uppercase().as_slice() {
        b"PXAT" | b"PX" => Some((at + 1, 1)),
        b"EXAT" | b"EX" => Some((at + 1, 1000)),
        _ => None,
    });
    units.next()
}

/// The walk over all keys that sets the right deadlines.
pub(super) struct Walk {
    link: Link,
    delay: Delay,
    databases: usize,
    db: usize,
    cursor: Vec<u8>,
}

impl Walk {
    /// Begins with the first key.
    ///
    /// # Errors
    /// For a person, as everywhere here.
    pub(super) fn begin(address: &Address, delay: Delay, databases: usize) -> Result<Walk, String> {
        Ok(Walk { link: Link::connect(address)?, delay, databases, db: 0, cursor: b"0".to_vec() })
    }

    /// Begins again: databases have changed places.
    pub(super) fn begin_again(&mut self) {
        (self.db, self.cursor) = (0, b"0".to_vec());
    }

    /// Goes on by some keys; true when all are done.
    ///
    /// # Errors
    /// When the connection is lost or the server refuses.
    pub(super) fn step(&mut self) -> Result<bool, String> {
        if self.db == self.databases {
            return Ok(true);
        }
        self.link.ask(&["SELECT", &self.db.to_string()])?;
        let words = [&b"SCAN"[..], &self.cursor, b"COUNT", WALK_KEYS.as_bytes()];
        let Value::Array(answer) = self.link.ask(&words)? else { return Err(self.unexpected("SCAN")) };
        let [Value::Bulk(cursor), Value::Array(keys)] = answer.as_slice() else {
            return Err(self.unexpected("SCAN"));
        };
        let keys: Vec<&[u8]> = keys.iter().filter_map(Value::as_bytes).collect();
        self.correct(&keys)?;
        self.cursor.clone_from(cursor);
        if cursor == b"0" {
            self.db += 1;
        }
        Ok(false)
    }

    /// Sets the right deadline of a key that is about to get another name or place, where the walk might miss it.
    ///
    /// # Errors
    /// As for [`Walk::step`].
    pub(super) fn correct_one(&mut self, db: usize, key: &[u8]) -> Result<(), String> {
        self.link.ask(&["SELECT", &db.to_string()])?;
        self.correct(&[key])
    }

    fn correct(&mut self, keys: &[&[u8]]) -> Result<(), String> {
        let mut commands = Vec::new();
        keys.iter().for_each(|key| protocol::encode_command(&mut commands, &[b"PEXPIRETIME", *key]));
        self.link.send(&commands)?;
        commands.clear();
        let mut wrong = 0;
        for key in keys {
            let Value::Integer(deadline) = self.link.reply()? else {
                return Err(self.unexpected("PEXPIRETIME"));
            };
            if let Some(right) = u64::try_from(deadline).ok().and_then(|deadline| self.delay.right(deadline))
            {
                let right = Delay::MARGIN.put_off(right);
                protocol::encode_command(&mut commands, &[b"PEXPIREAT", *key, right.to_string().as_bytes()]);
                wrong += 1;
            }
        }
        self.link.send(&commands)?;
        for _ in 0..wrong {
            let Value::Integer(_) = self.link.reply()? else { return Err(self.unexpected("PEXPIREAT")) };
        }
        Ok(())
    }

    fn unexpected(&self, command: &str) -> String {
        format!("{} does not answer {command} as Redis 7 does", self.link.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadlines_are_put_off_and_told_again() {
        let delay = Delay(5 * CENTURY_MS);
        for deadline in [1, 1_800_000_000_000] {
            assert_eq!(delay.right(delay.put_off(deadline)), Some(deadline));
            assert_eq!(delay.right(deadline), None);
            assert_eq!(Delay(6 * CENTURY_MS).right(delay.put_off(deadline)), None);
            assert_eq!(Delay(4 * CENTURY_MS).right(delay.put_off(deadline)), None);
        }
        assert_eq!(delay.put_off(CENTURY_MS), CENTURY_MS);
    }

    #[test]
    fn commands_with_deadlines() {
        let check = |command: &str, expected: &str| {
            let words: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
            let changed = Delay(5_000).of_command(&words).map(|changed| {
                let words = super::super::link::words_of(&changed).join(&b' ');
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
    }
}
