//! Documents: hashes, JSON values and strings that fill the memory, compress, and can be searched.
//!
//! Each is written once, and its content follows from its number. Once it was seen, every read, search and
//! backup must have it, until a client deletes it or a node evicts it. Once it was seen gone, none may.

#[cfg(test)]
mod tests;

use crate::operation::{Outcome, line, show};
use crate::{Anomaly, CommandLine, Violation, pick, request};
use protocol::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use stdx::{Mono, Random};

/// The database of the store that has every second document, if there is one.
const STORE_DB: u8 = 5;
/// Documents with consecutive numbers are on one shelf: a tag that searches ask for, in one database.
const SHELF_DOCUMENTS: usize = 24;
/// Documents in one pipeline.
const BATCH: usize = 6;
/// Longer than any clock is set forward, so that only a `volatile-` policy notices it.
const TTL_SECONDS: u64 = 1_000_000_000;
const WORDS: [&str; 8] = ["order", "customer", "shipped", "invoice", "pending", "amount", "address", "total"];

/// What the documents of a run are like.
#[derive(Clone, Copy, Debug, Default)]
pub struct DocumentOptions {
    /// The longest content. The mean is half of it.
    pub bytes_max: usize,
    /// The database of those outside the store.
    pub db: u8,
    /// The rules of a store for every second shelf, as `STORE CREATE` takes them.
    pub store_rules: Option<&'static str>,
    /// Hashes and JSON values are indexed, and clients search them.
    pub are_indexed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Hash,
    Json,
    String,
}

const INDEXED: [Kind; 2] = [Kind::Hash, Kind::Json];

impl Kind {
    fn of(number: usize) -> Kind {
        [Kind::Hash, Kind::Json, Kind::String][number % 3]
    }
}

#[derive(Default)]
struct Document {
    /// When a reply first showed that it exists.
    seen_at: Option<Mono>,
    /// It was evicted, or a `DEL` was sent. A failure may yet undo that.
    may_be_gone: bool,
    /// When a reply first showed that it will never exist again.
    gone_at: Option<Mono>,
}

/// What one command of a pipeline is for.
#[derive(Clone, Copy, Debug)]
enum Step {
    Select(u8),
    Write(usize),
    Expire(usize),
    Read(usize),
    Delete(usize),
    Search { shelf: usize, kind: Kind, form: Form },
}

/// How a search asks for the documents of a shelf.
#[derive(Clone, Copy, Debug)]
enum Form {
    ByTag,
    /// Only those with this word in their titles, by their scores.
    ByWord(&'static str),
    /// By the range of their numbers, the greatest first.
    ByNumber,
    /// As one group with a list of their numbers, for which no key is read.
    Grouped,
}

/// Counts of answered commands.
#[derive(Clone, Copy, Debug, Default)]
pub struct DocumentFigures {
    /// Documents that were acknowledged.
    pub written: u64,
    /// Writes that got `OOM`.
    pub out_of_memory: u64,
    /// Documents that searches have returned.
    pub found: u64,
}

/// The operations and the checker.
pub struct Documents {
    random: Random,
    options: DocumentOptions,
    documents: Vec<Document>,
    /// A write got `OOM`, so the next operation makes room for other clients.
    is_full: bool,
    /// By the number of the client, with the time of the request.
    pending: BTreeMap<usize, (Mono, Vec<Step>)>,
    /// What has been answered.
    pub figures: DocumentFigures,
}

impl Documents {
    /// A workload that has not begun.
    pub fn new(seed: u64, options: DocumentOptions) -> Documents {
        let (documents, pending, figures) = Default::default();
        Documents { random: Random::seeded(seed), options, documents, is_full: false, pending, figures }
    }

    /// The commands that create the store and the indexes. They must succeed before the first operation.
    pub fn preparation(&self) -> Vec<CommandLine> {
        let store =
            self.options.store_rules.map(|rules| format!("STORE CREATE documents DB {STORE_DB} {rules}"));
        let mut lines = Vec::from_iter(store);
        for db in BTreeSet::from([self.database(0), self.database(1)])
            .into_iter()
            .filter(|_| self.options.are_indexed)
        {
            lines.extend([
                format!("SELECT {db}"),
                format!("FT.CREATE Hash{db} ON HASH PREFIX 1 doc: SCHEMA shelf TAG title TEXT n NUMERIC"),
                format!("FT.CREATE Json{db} ON JSON PREFIX 1 doc: SCHEMA $.shelf AS shelf TAG $.title AS title TEXT $.n AS n NUMERIC"),
            ]);
        }
        lines.iter().map(|text| line(text)).collect()
    }

    /// The number of shelves that have documents.
    pub fn shelves(&self) -> usize {
        self.documents.len().div_ceil(SHELF_DOCUMENTS)
    }

    /// Begins any operation, in place of one that the client has given up; returns the pipeline to send.
    pub fn begin(&mut self, client: usize, now: Mono) -> Vec<CommandLine> {
        let Some(newest) = self.shelves().checked_sub(1) else { return self.begin_writes(client, now) };
        // Writes are under way on the newest shelf.
        let shelf = newest.min(self.random.below(2 * newest as u64 + 1) as usize);
        let numbers: Vec<usize> = self.numbers_on(shelf).collect();
        let some = [(); BATCH].map(|()| *pick(&mut self.random, &numbers));
        let steps = match self.random.below(10) {
            choice if std::mem::take(&mut self.is_full) || choice == 0 => {
                some.iter().for_each(|number| self.documents[*number].may_be_gone = true);
                some.map(Step::Delete).to_vec()
            }
            1 | 2 if self.options.are_indexed => self.searches(shelf),
            1..5 => some.map(Step::Read).to_vec(),
            _ => return self.begin_writes(client, now),
        };
        self.send(client, shelf, steps, now)
    }

    /// Begins to delete all of a shelf.
    pub fn begin_deletes(&mut self, client: usize, shelf: usize, now: Mono) -> Vec<CommandLine> {
        self.numbers_on(shelf).for_each(|number| self.documents[number].may_be_gone = true);
        self.send(client, shelf, self.numbers_on(shelf).map(Step::Delete).collect(), now)
    }

    /// Begins to write a few new documents.
    pub fn begin_writes(&mut self, client: usize, now: Mono) -> Vec<CommandLine> {
        let numbers = self.documents.len()..self.documents.len() + BATCH;
        self.documents.resize_with(numbers.end, Document::default);
        let expiring = numbers.clone().filter(|number| gets_ttl(*number)).map(Step::Expire);
        self.send(
            client,
            numbers.start / SHELF_DOCUMENTS,
            numbers.map(Step::Write).chain(expiring).collect(),
            now,
        )
    }

    /// Begins to read and search all of a shelf. The searches of a second audit must agree with the reads of the first.
    pub fn begin_audit(&mut self, client: usize, shelf: usize, now: Mono) -> Vec<CommandLine> {
        let steps = self.numbers_on(shelf).map(Step::Read).chain(self.searches(shelf)).collect();
        self.send(client, shelf, steps, now)
    }

    /// Checks the replies to a client's pipeline.
    ///
    /// # Panics
    /// If the client has none in flight.
    pub fn receive(&mut self, client: usize, replies: &[Value], now: Mono) -> Result<(), Violation> {
        let (begun, steps) = self.pending.remove(&client).expect("replies follow a request");
        steps.into_iter().zip(replies).try_for_each(|(step, reply)| {
            self.check_reply(step, reply, begun, now).map_err(|mut violation| {
                let [from, to] = [begun, now].map(Mono::as_micros);
                violation.witness += &format!("; {from} to {to} us: {step:?} -> {:.200}", show(reply));
                violation
            })
        })
    }

    /// Checks the keys of a backup that was asked for at `begun`.
    pub fn check_backup<'a>(
        &self,
        keys: impl Iterator<Item = &'a [u8]>,
        begun: Mono,
    ) -> Result<(), Violation> {
        let listed: BTreeSet<usize> = keys.filter_map(number_of).collect();
        (0..self.documents.len()).try_for_each(|number| self.check(number, listed.contains(&number), begun))
    }

    /// A node has evicted this key, which may be that of a document.
    pub fn note_eviction(&mut self, key: &[u8]) {
        if let Some(document) = number_of(key).and_then(|number| self.documents.get_mut(number)) {
            document.may_be_gone = true;
        }
    }

    /// The rules of the documents' store, if it has this database.
    pub fn rules_of(&self, db: u8) -> Option<&'static str> {
        self.options.store_rules.filter(|_| db == STORE_DB)
    }

    /// Whether this is the key of a document that never gets a TTL.
    pub fn is_without_ttl(key: &[u8]) -> bool {
        number_of(key).is_some_and(|number| !gets_ttl(number))
    }

    /// A failure may have undone any write or deletion so far, so only what is seen from now on counts.
    pub fn note_loss(&mut self) {
        self.documents.iter_mut().for_each(|it| (it.seen_at, it.gone_at) = (None, None));
    }

    fn database(&self, shelf: usize) -> u8 {
        if self.options.store_rules.is_some() && shelf % 2 == 1 { STORE_DB } else { self.options.db }
    }

    fn numbers_on(&self, shelf: usize) -> std::ops::Range<usize> {
        shelf * SHELF_DOCUMENTS..self.documents.len().min((shelf + 1) * SHELF_DOCUMENTS)
    }

    fn searches(&mut self, shelf: usize) -> Vec<Step> {
        let search = |kind| {
            let forms = [
                Form::ByTag,
                Form::ByWord(pick::<&str>(&mut self.random, &WORDS)),
                Form::ByNumber,
                Form::Grouped,
            ];
            Step::Search { shelf, kind, form: *pick(&mut self.random, &forms) }
        };
        INDEXED.into_iter().filter(|_| self.options.are_indexed).map(search).collect()
    }

    /// Words between random numbers, which compress to about a half.
    fn content(&self, number: usize) -> String {
        let mut random = Random::seeded(number as u64);
        let (bytes, mut text) = (random.below(self.options.bytes_max as u64) as usize, String::new());
        while text.len() <= bytes {
            write!(text, "{}:{:x},", pick(&mut random, &WORDS), random.next_u64()).expect("a string grows");
        }
        text
    }

    fn send(&mut self, client: usize, shelf: usize, mut steps: Vec<Step>, now: Mono) -> Vec<CommandLine> {
        steps.insert(0, Step::Select(self.database(shelf)));
        let pipeline = steps.iter().map(|step| line(&self.command(*step))).collect();
        self.pending.insert(client, (now, steps));
        pipeline
    }

    fn command(&self, step: Step) -> String {
        match step {
            Step::Select(db) => format!("SELECT {db}"),
            Step::Write(number) => {
                let (shelf, text) = (number / SHELF_DOCUMENTS, self.content(number));
                let title = title(number).join(",");
                match Kind::of(number) {
                    Kind::Hash => {
                        format!("HSET doc:{number} shelf s{shelf} title {title} n {number} text {text}")
                    }
                    Kind::Json => {
                        format!(
                            r#"JSON.SET doc:{number} $ {{"shelf":"s{shelf}","title":"{title}","n":{number},"text":"{text}"}}"#
                        )
                    }
                    Kind::String => format!("SET doc:{number} {text}"),
                }
            }
            Step::Expire(number) => format!("EXPIRE doc:{number} {TTL_SECONDS}"),
            Step::Read(number) => match Kind::of(number) {
                Kind::Hash => format!("HGET doc:{number} text"),
                Kind::Json => format!("JSON.GET doc:{number} .text"),
                Kind::String => format!("GET doc:{number}"),
            },
            Step::Delete(number) => format!("DEL doc:{number}"),
            Step::Search { shelf, kind, form } => {
                let (index, tag) =
                    (format!("{kind:?}{}", self.database(shelf)), format!("@shelf:{{s{shelf}}}"));
                let (first, end) = (shelf * SHELF_DOCUMENTS, (shelf + 1) * SHELF_DOCUMENTS);
                let query = match form {
                    Form::ByTag => tag,
                    Form::ByWord(word) => tag + word,
                    Form::ByNumber => format!("@n:[{first},({end}] SORTBY n DESC"),
                    Form::Grouped => {
                        return format!("FT.AGGREGATE {index} {tag} GROUPBY 0 REDUCE TOLIST 1 @n");
                    }
                };
                format!("FT.SEARCH {index} {query} NOCONTENT LIMIT 0 {SHELF_DOCUMENTS}")
            }
        }
    }

    fn check_reply(&mut self, step: Step, reply: &Value, begun: Mono, now: Mono) -> Result<(), Violation> {
        let unexpected = |what| Violation::new(Anomaly::UnexpectedReply, what, &[]);
        match (step, reply, request::cluster_error(reply)) {
            (Step::Write(number), _, Some(Outcome::Refused(error))) => {
                let is_full = request::code(&error) == "OOM";
                self.is_full |= is_full;
                self.figures.out_of_memory += u64::from(is_full);
                self.documents[number].gone_at = Some(begun);
            }
            (_, _, Some(_)) | (Step::Select(_), Value::Simple(_), _) => {}
            (Step::Write(number), Value::Simple(_) | Value::Integer(4), _) => {
                self.figures.written += 1;
                self.documents[number].seen_at.get_or_insert(now);
            }
            (Step::Expire(_), Value::Integer(0 | 1), _) => {}
            (Step::Read(number), Value::Bulk(text), _) => {
                if String::from_utf8_lossy(text).trim_matches('"') != self.content(number) {
                    return Err(unexpected("not what was written"));
                }
                self.check(number, true, begun)?;
                self.documents[number].seen_at.get_or_insert(now);
            }
            (Step::Read(number), Value::Null, _) | (Step::Delete(number), Value::Integer(0 | 1), _) => {
                self.check(number, *reply == Value::Integer(1), begun)?;
                let document = &mut self.documents[number];
                // Otherwise its write may still be under way.
                if document.seen_at.is_some_and(|at| at < begun) {
                    document.gone_at.get_or_insert(now);
                }
            }
            (Step::Search { .. }, Value::Error(text), _) if text.starts_with(b"ERR Timeout") => {}
            (Step::Search { shelf, kind, form }, Value::Array(rows), _) => {
                let (found, mut matches) =
                    (numbers_in(form, rows).ok_or_else(|| unexpected("no rows of that search"))?, 0);
                let has_word = |number| !matches!(form, Form::ByWord(word) if !title(number).contains(&word));
                for number in
                    self.numbers_on(shelf).filter(|number| Kind::of(*number) == kind && has_word(*number))
                {
                    let is_found = found.contains(&number);
                    self.check(number, is_found, begun)?;
                    matches += usize::from(is_found);
                }
                if found.len() != matches {
                    return Err(unexpected("a row is repeated, or does not match"));
                }
                if matches!(form, Form::ByNumber) && !found.is_sorted_by(|a, b| a > b) {
                    return Err(unexpected("the rows are out of order"));
                }
                self.figures.found += matches as u64;
            }
            _ => return Err(unexpected("no reply of that command")),
        }
        Ok(())
    }

    /// Checks that a request of the time `begun` may find a document, or miss it.
    fn check(&self, number: usize, is_found: bool, begun: Mono) -> Result<(), Violation> {
        let document = &self.documents[number];
        let (anomaly, contradicted_at) = match is_found {
            true => (Anomaly::RevivedDocument, document.gone_at),
            false => (Anomaly::LostDocument, document.seen_at.filter(|_| !document.may_be_gone)),
        };
        contradicted_at.filter(|at| *at < begun).map_or(Ok(()), |at| {
            Err(Violation::new(
                anomaly,
                &format!("doc:{number}, against a reply at {} us", at.as_micros()),
                &[],
            ))
        })
    }
}

fn title(number: usize) -> [&'static str; 3] {
    [1, 3, 7].map(|step| WORDS[number / step % WORDS.len()])
}

/// Those of the documents in the reply to a search.
fn numbers_in(form: Form, reply: &[Value]) -> Option<Vec<usize>> {
    match (form, reply.get(1..)?) {
        (Form::Grouped, [Value::Array(group)]) => {
            let [_, Value::Array(numbers)] = &group[..] else { return None };
            numbers.iter().map(|it| str::from_utf8(it.as_bytes()?).ok()?.parse().ok()).collect()
        }
        (_, keys) => keys.iter().map(|key| number_of(key.as_bytes()?)).collect(),
    }
}

fn gets_ttl(number: usize) -> bool {
    !number.is_multiple_of(4)
}

fn number_of(key: &[u8]) -> Option<usize> {
    str::from_utf8(key).ok()?.strip_prefix("doc:")?.parse().ok()
}
