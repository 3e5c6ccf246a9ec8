//! Commands whose reply alone cannot be compared: random replies are checked for being possible, scans are
//! run to their ends, and payloads are restored on the other server.

use super::checks::{Check, Probe, groups};
use super::compare::{Judge, Verdict};
use super::link::{Link, Words};
use super::rules::Rules;
use super::state::compare_key;
use super::value::Value;
use harness::Result;

const STEPS_MAX: usize = 100_000;

/// Both servers and what they answered to the command that began it.
pub(super) struct Conversation<'a> {
    /// The command.
    pub(super) words: &'a Words,
    /// The reference.
    pub(super) redis: &'a mut Link,
    /// Its reply.
    pub(super) theirs: &'a Value,
    /// The server under test.
    pub(super) link: &'a mut Link,
    /// Its reply.
    pub(super) ours: &'a Value,
}

impl Conversation<'_> {
    /// Finds out whether both replies are right, and makes both servers equal again.
    pub(super) fn hold(&mut self, check: Check, judge: &Judge, rules: &mut Rules) -> Result<Verdict> {
        match check {
            Check::Estimate => return self.estimate(judge, rules),
            Check::Size => return self.size(judge, rules),
            Check::Nearest { stored } => return self.nearest(stored, judge, rules),
            _ => {}
        }
        // Null, errors and numbers leave nothing to find out.
        let plain = self.theirs.elements().is_none() && !matches!(self.theirs, Value::Bulk(_));
        if plain || std::mem::discriminant(self.theirs) != std::mem::discriminant(self.ours) {
            return Ok(judge.judge_reply(self.words, self.theirs, self.ours, rules));
        }
        let finding = match check {
            Check::Random { probe } => self.random(probe, judge, rules)?,
            Check::Pop => self.pop()?,
            Check::Walk { cursor, group } => self.walk(cursor, group)?,
            Check::Dump => self.dump(judge, rules)?,
            _ => None,
        };
        Ok(finding.map_or(Verdict::Same, Verdict::Differs))
    }

    /// redis-server caches the estimate in bytes 8 to 15 of the sketch, as does every later reader.
    fn estimate(&mut self, judge: &Judge, rules: &mut Rules) -> Result<Verdict> {
        let verdict = judge.judge_reply(self.words, self.theirs, self.ours, rules);
        let Some(key) = self.words.get(1).filter(|_| verdict == Verdict::Same) else { return Ok(verdict) };
        if self.theirs.error().is_some() {
            return Ok(verdict);
        }
        let asked: Words = [b"GETRANGE", &key[..], b"8", b"15"].map(<[u8]>::to_vec).to_vec();
        let (theirs, ours) = (self.redis.ask(&asked)?, self.link.ask(&asked)?);
        if let Value::Bulk(noted) = &theirs
            && theirs != ours
        {
            rules.note("hyperloglog-estimate");
            self.link.ask(&[b"SETRANGE", &key[..], b"8", noted])?;
        }
        Ok(verdict)
    }

    fn size(&mut self, judge: &Judge, rules: &mut Rules) -> Result<Verdict> {
        if self.theirs == self.ours {
            return Ok(Verdict::Same);
        }
        let asked = Probe::Keys.words(None);
        let (theirs, ours) = (self.redis.ask(&asked)?, self.link.ask(&asked)?);
        if judge.judge_reply(&asked, &theirs, &ours, rules) == Verdict::Same {
            rules.note("expired-keys-counted");
            return Ok(Verdict::Same);
        }
        Ok(Verdict::Differs(format!("keys: {theirs} / {ours}")))
    }

    /// Of several members at one distance both may have stored others; see [`are_as_near`].
    fn nearest(&mut self, stored: usize, judge: &Judge, rules: &mut Rules) -> Result<Verdict> {
        let verdict = judge.judge_reply(self.words, self.theirs, self.ours, rules);
        let is_stored = matches!(self.theirs, Value::Integer(1..));
        let Some(key) = self.words.get(stored).filter(|_| is_stored && verdict == Verdict::Same) else {
            return Ok(verdict);
        };
        let (asked, group) = (Probe::Scores.words(Some(key)), Probe::Scores.group());
        let (theirs, ours) = (self.redis.ask(&asked)?, self.link.ask(&asked)?);
        if judge.judge_reply(&asked, &theirs, &ours, rules) == Verdict::Same {
            return Ok(Verdict::Same);
        }
        let are_distances = self.words.iter().any(|word| word.eq_ignore_ascii_case(b"STOREDIST"));
        if are_as_near(&groups(&theirs, group), &groups(&ours, group), are_distances) {
            return Ok(rules.used_to_part("equally-far"));
        }
        Ok(Verdict::Differs(format!("stored: {theirs} / {ours}")))
    }

    fn random(&mut self, probe: Probe, judge: &Judge, rules: &mut Rules) -> Result<Option<String>> {
        let asked = probe.words(self.words.get(1));
        let all = [self.redis.ask(&asked)?, self.link.ask(&asked)?];
        if judge.judge_reply(&asked, &all[0], &all[1], rules) != Verdict::Same {
            return Ok(Some(format!("before it: {} / {}", all[0], all[1])));
        }
        let has_values = self.words.len() > 3;
        let all = groups(&all[1], probe.group());
        let taken = groups(self.ours, if has_values { probe.group() } else { 1 });
        if taken.len() != groups(self.theirs, if has_values { probe.group() } else { 1 }).len() {
            return Ok(Some("another number of elements".to_owned()));
        }
        let known = |element: &Vec<Value>| all.iter().any(|group| group.starts_with(element));
        if !taken.iter().all(known) {
            return Ok(Some("elements that are not there".to_owned()));
        }
        let distinct = self.words.get(2).is_some_and(|count| !count.starts_with(b"-"));
        Ok((distinct && has_repetition(&taken)).then(|| "the same element twice".to_owned()))
    }

    fn pop(&mut self) -> Result<Option<String>> {
        let key = self.words.get(1).cloned().unwrap_or_default();
        let asked = vec![b"SMEMBERS".to_vec(), key.clone()];
        let rest = [self.redis.ask(&asked)?, self.link.ask(&asked)?];
        let taken = [groups(self.theirs, 1), groups(self.ours, 1)];
        let before = [0, 1].map(|side| {
            let mut all = [taken[side].clone(), groups(&rest[side], 1)].concat();
            all.sort();
            all
        });
        if before[0] != before[1] || taken[0].len() != taken[1].len() {
            let shown = format!("taken and left: {} {} / {} {}", self.theirs, rest[0], self.ours, rest[1]);
            return Ok(Some(shown));
        }
        if groups(&rest[0], 1).is_empty() || taken[0].is_empty() {
            return Ok(None);
        }
        // Remove the same members as the reference. All are added back first, so the key is never deleted.
        for (name, members) in [("SADD", &taken[1]), ("SREM", &taken[0])] {
            let mut command = vec![name.as_bytes().to_vec(), key.clone()];
            command.extend(members.iter().flatten().filter_map(|member| member.bytes().map(<[u8]>::to_vec)));
            let reply = self.link.ask(&command)?;
            if reply != Value::Integer(taken[0].len() as i64) {
                return Ok(Some(format!("{name} afterwards: {reply}")));
            }
        }
        Ok(None)
    }

    fn walk(&mut self, cursor: usize, group: usize) -> Result<Option<String>> {
        if self.words.get(cursor).is_none_or(|cursor| cursor != b"0") {
            return Ok(None);
        }
        let theirs = walk_from(self.redis, self.words, self.theirs, cursor, group)?;
        let ours = walk_from(self.link, self.words, self.ours, cursor, group)?;
        Ok(match (theirs, ours) {
            (Ok(theirs), Ok(ours)) if theirs == ours => None,
            (Ok(theirs), Ok(ours)) => Some(format!("walked: {theirs:?} / {ours:?}")),
            (Err(reply), _) | (_, Err(reply)) => Some(format!("a walk ends with {reply}")),
        })
    }

    fn dump(&mut self, judge: &Judge, rules: &mut Rules) -> Result<Option<String>> {
        let (Value::Bulk(theirs), Value::Bulk(ours)) = (self.theirs, self.ours) else { return Ok(None) };
        let mut copy = self.words.get(1).cloned().unwrap_or_default();
        copy.extend_from_slice(b"~copy");
        let restore = |payload: &[u8]| -> Words {
            [b"RESTORE", &copy[..], b"0", payload, b"REPLACE"].map(<[u8]>::to_vec).to_vec()
        };
        let ok = Value::Simple(b"OK".to_vec());
        let reply = self.redis.ask(&restore(ours))?;
        if reply != ok {
            return Ok(Some(format!("our payload: {reply}")));
        }
        let reply = self.link.ask(&restore(theirs))?;
        if reply != ok {
            return Ok(Some(format!("their payload: {reply}")));
        }
        let unequal = compare_key(self.redis, self.link, &copy, judge, rules)?;
        let delete: Words = vec![b"DEL".to_vec(), copy.clone()];
        self.redis.ask(&delete)?;
        self.link.ask(&delete)?;
        Ok(unequal.map(|found| format!("restored, {}: {} / {}", found.asked, found.theirs, found.ours)))
    }
}

fn has_repetition(elements: &[Vec<Value>]) -> bool {
    let mut sorted: Vec<_> = elements.iter().filter_map(|element| element.first()).collect();
    sorted.sort();
    sorted.windows(2).any(|pair| pair[0] == pair[1])
}

/// All elements of a scan, deduplicated; or the first reply that is not a scan reply.
fn walk_from(
    link: &mut Link,
    words: &Words,
    first: &Value,
    cursor: usize,
    group: usize,
) -> Result<std::result::Result<Vec<Vec<Value>>, Value>> {
    let (mut reply, mut words, mut found) = (first.clone(), words.clone(), Vec::new());
    for _ in 0..STEPS_MAX {
        let Some([Value::Bulk(next), elements]) = reply.elements() else { return Ok(Err(reply)) };
        found.extend(groups(elements, group));
        if next == b"0" {
            found.sort();
            found.dedup();
            return Ok(Ok(found));
        }
        words[cursor].clone_from(next);
        reply = link.ask(&words)?;
    }
    Ok(Err(reply))
}

/// Whether both stored equally many members, at pairwise equal distances or positions. A position is the
/// integer part of a score, so another member may have another fraction; a shared member has the same score.
fn are_as_near(theirs: &[Vec<Value>], ours: &[Vec<Value>], are_distances: bool) -> bool {
    let position =
        |score: &Value| std::str::from_utf8(score.bytes()?).ok()?.parse::<f64>().ok().map(f64::trunc);
    let matches = |(left, right): (&Vec<Value>, &Vec<Value>)| {
        let ([_, left], [member, score]) = (&left[..], &right[..]) else { return false };
        let twin = theirs.iter().find(|pair| pair.first() == Some(member)).and_then(|pair| pair.get(1));
        let is_placed = !are_distances && position(left).is_some_and(|left| Some(left) == position(score));
        twin.is_none_or(|twin| twin == score) && (is_placed || left == score)
    };
    theirs.len() == ours.len() && theirs.iter().zip(ours).all(matches)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_members_at_one_position_count_as_equally_near() {
        let pair = |member: &str, score: &str| [member, score].map(|word| Value::Bulk(word.into())).to_vec();
        let near = |theirs: &str, ours: (&str, &str), are_distances| {
            are_as_near(&[pair("a", theirs)], &[pair(ours.0, ours.1)], are_distances)
        };
        assert!(near("0.1", ("b", "0"), false) && near("7", ("b", "7"), true));
        assert!(!near("0.1", ("a", "0"), false), "what both stored has one score");
        assert!(!near("0.1", ("b", "0"), true), "distances have no cells");
        assert!(!near("1", ("b", "2"), false) && !near("x", ("b", "y"), false));
        assert!(!are_as_near(&[pair("a", "1")], &[], false));
    }
}
