//! Suspends TTLs while the target lags behind the source.
//!
//! The target executes commands later than the source did. A key could expire in between, and a command that
//! renewed it in time at the source would find nothing: sessions and locks would be lost. A Redis replica
//! keeps such keys until its primary deletes them; other servers do not. So while the target lags, every
//! expiry time is written with an offset of a century or more, from which the real one can be recovered. Keys
//! that expire at the source are deleted by its commands. Once the target has caught up, a scan of all keys
//! restores the real expiry times. Commands still arrive slightly late, so every key lives two seconds longer
//! than at the source.
//!
//! Not covered: TTLs of hash fields. A field that was renewed while the snapshot loaded may be missing.

use super::address::Address;
use super::link::Link;
use anyhow::{Result, anyhow};
use protocol::Value;
use stdx::Random;

const CENTURY_MS: u64 = 100 * 365 * 24 * 3600 * 1000;
/// Concurrent imports into one target (one per primary of a cluster) must use different offsets.
const CENTURIES: u64 = 1000;
/// Keys per SCAN call.
const SCAN_KEYS: &str = "1000";

/// Added to every expiry time once the target has caught up.
const MARGIN_MS: u64 = 2_000;

/// The offset added to expiry times, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Delay(u64);

impl Delay {
    /// For a target that has caught up.
    pub(super) const MARGIN: Delay = Delay(MARGIN_MS);

    /// For a target that lags; differs for every import.
    pub(super) fn new() -> Delay {
        Delay((1 + Random::system().below(CENTURIES)) * CENTURY_MS)
    }

    /// The expiry time to write instead of this one. One that is a century away needs no offset.
    pub(super) fn postpone(self, deadline: u64) -> u64 {
        if deadline < CENTURY_MS { deadline + self.0 } else { deadline }
    }

    /// The real expiry time, if this one has the offset.
    fn right(self, deadline: u64) -> Option<u64> {
        deadline.checked_sub(self.0).filter(|deadline| *deadline < CENTURY_MS)
    }

    /// The command with the offset added to its expiry time or TTL; `None` if it has neither. Works for
    /// relative and absolute times, in seconds or milliseconds.
    pub(super) fn of_command(self, words: &[&[u8]]) -> Option<Vec<u8>> {
        let (at, unit_ms) = expiry_argument(words)?;
        let number = words.get(at).and_then(|word| protocol::parse_i64(word)).filter(|number| *number > 0)?;
        let number = self.postpone(number.unsigned_abs().saturating_mul(unit_ms)) / unit_ms;
        let number = number.to_string();
        let mut words = words.to_vec();
        *words.get_mut(at)? = number.as_bytes();
        let mut command = Vec::new();
        protocol::encode_command(&mut command, &words);
        Some(command)
    }
}

/// The index of the argument that is an expiry time or a TTL, and its unit.
fn expiry_argument(words: &[&[u8]]) -> Option<(usize, u64)> {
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

/// The scan of all keys that restores the real expiry times.
pub(super) struct RestoreScan {
    link: Link,
    delay: Delay,
    databases: usize,
    db: usize,
    cursor: Vec<u8>,
}

impl RestoreScan {
    /// Starts at the first key.
    pub(super) fn begin(address: &Address, delay: Delay, databases: usize) -> Result<RestoreScan> {
        Ok(RestoreScan { link: Link::connect(address)?, delay, databases, db: 0, cursor: b"0".to_vec() })
    }

    /// Restarts the scan, because databases were swapped.
    pub(super) fn begin_again(&mut self) {
        (self.db, self.cursor) = (0, b"0".to_vec());
    }

    /// Processes the next batch of keys; true when all are done.
    pub(super) fn step(&mut self) -> Result<bool> {
        if self.db == self.databases {
            return Ok(true);
        }
        self.link.ask(&["SELECT", &self.db.to_string()])?;
        let words = [&b"SCAN"[..], &self.cursor, b"COUNT", SCAN_KEYS.as_bytes()];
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

    /// Restores the expiry time of a key that is about to be renamed or moved, so the scan might miss it.
    pub(super) fn correct_one(&mut self, db: usize, key: &[u8]) -> Result<()> {
        self.link.ask(&["SELECT", &db.to_string()])?;
        self.correct(&[key])
    }

    fn correct(&mut self, keys: &[&[u8]]) -> Result<()> {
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
                let right = Delay::MARGIN.postpone(right);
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

    fn unexpected(&self, command: &str) -> anyhow::Error {
        anyhow!("{} does not answer {command} as Redis 7 does", self.link.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadlines_are_put_off_and_told_again() {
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
    fn commands_with_deadlines() {
        let check = |command: &str, expected: &str| {
            let words: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
            let changed = Delay(5_000).of_command(&words).map(|changed| {
                let words = super::super::link::arguments_of(&changed).join(&b' ');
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
