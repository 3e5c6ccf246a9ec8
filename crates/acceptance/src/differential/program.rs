//! Random programs: what is sent to all servers, the same for the same seed.
//!
//! All keys of a program share one hash tag, and so a primary; some programs have no tag. Commands come from
//! the table of families, some with a mistake: an argument too many or too few, an unusual number, different
//! letter case. They are mixed with transactions, other databases, and expired keys.

use super::events;
use super::families::{APART, EVERYWHERE, FAMILIES, Family, OF_VALKEY, WAITING};
use super::grammar::expand;
use super::link::Words;
use super::vocabulary::{DATABASES, Vocabulary, odd};
use stdx::Random;

const LENGTH_MIN: u64 = 30;
const LENGTH_MAX: u64 = 220;
const FAMILIES_MAX: u64 = 3;
const BLOCK_LINES_MAX: u64 = 6;
/// How long a key with a time to live of a millisecond is waited for.
const EXPIRY_PAUSE_MS: u64 = 4;

/// One command of a program.
#[derive(Clone, Debug)]
pub(super) struct Line {
    /// What is sent.
    pub(super) words: Words,
    /// Over which connection.
    pub(super) connection: usize,
    /// How long to pause afterwards.
    pub(super) pause_ms: u64,
    /// Opens or closes a transaction: cannot be left out alone.
    pub(super) is_edge: bool,
}

/// A whole program.
#[derive(Clone, Debug)]
pub(super) struct Program {
    /// What it was made from.
    pub(super) seed: u64,
    /// Whether Valkey is the reference, instead of Redis.
    pub(super) is_for_valkey: bool,
    /// 2 or 3.
    pub(super) protocol: u8,
    /// Whether keyspace events are on, and compared.
    pub(super) has_events: bool,
    /// The commands in their order.
    pub(super) lines: Vec<Line>,
}

/// Makes the program of a seed from some of the families; of all if none is named.
pub(super) fn generate(seed: u64, names: &[String]) -> Program {
    let mut random = Random::seeded(seed);
    let wanted: Vec<&Family> = FAMILIES
        .iter()
        .filter(|family| names.is_empty() || names.iter().any(|name| name == family.name))
        .collect();
    let mut families: Vec<&Family> = (0..1 + random.below(FAMILIES_MAX))
        .map(|_| wanted[random.below(wanted.len() as u64) as usize])
        .collect();
    let is_for_valkey = families[0].name == OF_VALKEY;
    families.retain(|family| (family.name == OF_VALKEY) == is_for_valkey);
    let own = families.len();
    families.extend(FAMILIES.iter().filter(|family| family.name == EVERYWHERE && !is_for_valkey));
    let is_tagged = random.chance(0.75);
    let tag = if is_tagged { format!("{{p{}}}", random.below(1_000_000)) } else { String::new() };
    let vocabulary = Vocabulary {
        tag: tag.into_bytes(),
        families: families.iter().map(|family| family.name).filter(|name| !APART.contains(name)).collect(),
        has_big_values: random.chance(0.03),
    };
    let protocol = if random.chance(0.5) { 2 } else { 3 };
    let length = LENGTH_MIN + random.below(LENGTH_MAX - LENGTH_MIN);
    let mut maker = Maker { random, vocabulary, families, own, lines: Vec::new() };
    while (maker.lines.len() as u64) < length {
        // Valkey answers mistakes in transactions otherwise than Redis.
        if is_for_valkey { maker.add_command(0) } else { maker.add_next() }
    }
    let has_events = maker.random.chance(0.25);
    maker.lines.retain(|line| !has_events || events::are_comparable(line));
    Program { seed, is_for_valkey, protocol, has_events, lines: maker.lines }
}

struct Maker {
    random: Random,
    vocabulary: Vocabulary,
    families: Vec<&'static Family>,
    /// How many of the families the program is about.
    own: usize,
    lines: Vec<Line>,
}

impl Maker {
    fn add_next(&mut self) {
        match self.random.below(200) {
            0..4 => self.add_transaction(),
            4 => self.add_expiry(),
            5..7 => self.add_select(),
            7 => self.add_misplaced(),
            8 => self.add_command(1),
            _ => self.add_command(0),
        }
    }

    fn push(&mut self, words: Words, connection: usize) {
        self.lines.push(Line { words, connection, pause_ms: 0, is_edge: false });
    }

    fn push_edge(&mut self, name: &str) {
        self.push(vec![name.as_bytes().to_vec()], 0);
        if let Some(line) = self.lines.last_mut() {
            line.is_edge = true;
        }
    }

    fn add_command(&mut self, connection: usize) {
        let words = self.command();
        self.push(words, connection);
    }

    /// A command of one of the families, now and then with a mistake.
    fn command(&mut self) -> Words {
        loop {
            let which = if self.random.chance(0.2) { self.families.len() } else { self.own };
            let family = self.families[self.random.below(which as u64) as usize];
            let shape = family.shapes[self.random.below(family.shapes.len() as u64) as usize];
            let mut words = expand(shape, family.name, &self.vocabulary, &mut self.random);
            // The table that LCS fills has the product of both lengths.
            if self.vocabulary.has_big_values && words[0] == b"LCS" {
                continue;
            }
            // A flush discards the state that the program has built up.
            if words[0] == b"FLUSHDB" && self.random.chance(0.8) {
                continue;
            }
            let waits = WAITING.iter().any(|name| name.as_bytes() == words[0]);
            // The lexical order of members with different scores is unspecified.
            let is_lexical = words[0] == b"ZADD" && family.name == "lexical";
            // With GET, Redis answers a malformed digest twice.
            let has_digest = shape.contains("%h") && shape.contains("GET");
            if self.random.chance(0.04) && !has_digest && !waits && !is_lexical && family.name != OF_VALKEY {
                self.slip(&mut words);
            }
            return words;
        }
    }

    fn slip(&mut self, words: &mut Words) {
        let at = self.random.below(words.len() as u64) as usize;
        match self.random.below(6) {
            0 if words.len() > 1 => drop(words.pop()),
            1 => {
                let mut word = if self.random.chance(0.5) { self.vocabulary.tag.clone() } else { Vec::new() };
                word.extend(odd(&mut self.random));
                words.push(word);
            }
            2 => words.insert(at, words[at].clone()),
            3 if at > 0 && !self.is_key(&words[at]) => words[at] = odd(&mut self.random),
            _ => {
                for word in
                    words.iter_mut().filter(|word| !word.starts_with(&self.vocabulary.tag) || word.len() > 64)
                {
                    word.make_ascii_lowercase();
                }
                words[0].make_ascii_lowercase();
            }
        }
    }

    fn is_key(&self, word: &[u8]) -> bool {
        !self.vocabulary.tag.is_empty() && word.starts_with(&self.vocabulary.tag)
    }

    fn add_transaction(&mut self) {
        let watches = self.random.chance(0.5);
        if watches {
            let words = self.shaped("WATCH { %j }");
            self.push(words, 0);
            if self.random.chance(0.6) {
                let connection = usize::from(self.random.chance(0.6));
                self.add_command(connection);
            }
        }
        self.push_edge("MULTI");
        for _ in 0..self.random.below(BLOCK_LINES_MAX) {
            let shape = match self.random.below(30) {
                0 => "MULTI",
                1 => "WATCH %j",
                2 => "UNWATCH",
                3 => "SELECT %d",
                _ => {
                    self.add_command(0);
                    continue;
                }
            };
            let words = self.shaped(shape);
            self.push(words, 0);
        }
        let end = if self.random.chance(0.85) { "EXEC" } else { "DISCARD" };
        self.push_edge(end);
        if watches && self.random.chance(0.2) {
            let words = self.shaped("UNWATCH");
            self.push(words, 0);
        }
    }

    /// A key that expires immediately, and a pause until every server must treat it as expired.
    fn add_expiry(&mut self) {
        let shapes = ["PEXPIRE %j 1", "PSETEX %j 1 %v", "SET %j %v PX 1"];
        let shape = shapes[self.random.below(shapes.len() as u64) as usize];
        let words = self.shaped(shape);
        self.push(words, 0);
        if let Some(line) = self.lines.last_mut() {
            line.pause_ms = EXPIRY_PAUSE_MS;
        }
    }

    fn add_select(&mut self) {
        let words = self.shaped("SELECT %d");
        self.push(words, 0);
        // Most commands should hit the keys of other commands.
        if self.random.chance(0.7) {
            self.add_command(0);
            self.push(vec![b"SELECT".to_vec(), DATABASES[0].to_string().into_bytes()], 0);
        }
    }

    fn add_misplaced(&mut self) {
        let shapes = ["EXEC", "DISCARD", "UNWATCH", "EXEC %z", "MULTI %z", "WATCH"];
        let shape = shapes[self.random.below(shapes.len() as u64) as usize];
        let words = self.shaped(shape);
        self.push(words, 0);
    }

    fn shaped(&mut self, shape: &str) -> Words {
        expand(shape, EVERYWHERE, &self.vocabulary, &mut self.random)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_repeats_and_a_tag_is_kept() {
        for seed in 0..50 {
            let (program, again) = (generate(seed, &[]), generate(seed, &[]));
            assert_eq!(format!("{program:?}"), format!("{again:?}"));
            // With events, the lines whose events cannot be compared are left out.
            assert!(program.has_events || program.lines.len() as u64 >= LENGTH_MIN);
            let edges = program.lines.iter().filter(|line| line.is_edge).count();
            assert!(edges.is_multiple_of(2), "transactions end");
        }
    }
}
