//! Cache-aside: readers fill the cache from a model database; writers change that, then invalidate.
//!
//! A row's value is its version. A reader that gets a token reads the row at once, but its fill is an
//! operation of its own, which any client sends at any later time: so readers are slow without a timer.
//! Each table also has a page, whose reader takes the table's first row from the cache if it is there.
//!
//! No read may return a version older than an invalidation that was answered before the read was sent. The
//! one exception is the state `stale` after an invalidation with `STALE`. Each reply is checked as it comes.

#[cfg(test)]
mod tests;

use crate::operation::{Form, Outcome, line, number};
use crate::{Anomaly, CacheFigures, Client, CommandLine, Operation, Violation, pick, request};
use protocol::Value;
use std::collections::BTreeMap;
use std::ops::Range;
use stdx::{Mono, Random};

/// The database of the store whose keys are together. The other rows are in database 0.
const TOGETHER_DB: usize = 9;
/// Rows that share a tag and a prefix. The last is the page.
const TABLE_ROWS: usize = 3;
/// The database of each table.
const TABLES: [usize; 2] = [0, TOGETHER_DB];
const ROWS: usize = TABLES.len() * TABLE_ROWS;
/// Readers that have a token. When one more comes, one of them dies.
const LOADS_MAX: usize = 8;

/// The command that creates the workload's store. It must succeed before the first operation.
pub fn create_store() -> CommandLine {
    line(&format!("STORE CREATE cache-aside DB {TOGETHER_DB} PLACEMENT together"))
}

/// The oldest version that a read may return, and the invalidation that says so.
#[derive(Clone, Default)]
struct Floor {
    version: i64,
    set_by: Option<Operation>,
}

#[derive(Clone, Default)]
struct Row {
    version: i64,
    fresh: Floor,
    stale: Floor,
}

/// A reader that has read the database and not filled yet.
struct Load {
    row: usize,
    version: i64,
    token: String,
}

enum Intent {
    /// Of this row, with its floors when the read was sent.
    Read(usize, Box<Row>),
    /// The read of the row that a page is made of.
    Render(Load),
    Fill,
    Release,
    /// Of these rows with their new versions.
    Invalidate {
        versions: Vec<(usize, i64)>,
        leaves_stale: bool,
    },
}

/// The database, and what its clients are doing.
pub(crate) struct CacheAside {
    random: Random,
    rows: Vec<Row>,
    loads: Vec<Load>,
    /// The reader of a page that has just got its token.
    unrendered: Option<Load>,
    /// By the number of the client.
    pending: BTreeMap<usize, (Intent, Operation)>,
}

fn key(row: usize) -> String {
    format!("cached:{}:{row}", row / TABLE_ROWS)
}

/// The row whose version and tags a key has.
fn source(row: usize) -> usize {
    if row % TABLE_ROWS == TABLE_ROWS - 1 { row + 1 - TABLE_ROWS } else { row }
}

impl CacheAside {
    pub(crate) fn new(seed: u64) -> CacheAside {
        let rows = vec![Row::default(); ROWS];
        CacheAside {
            random: Random::seeded(seed),
            rows,
            loads: Vec::new(),
            unrendered: None,
            pending: BTreeMap::new(),
        }
    }

    /// Begins an operation; the pipeline to send.
    pub(crate) fn begin(&mut self, client: Client, now: Mono) -> Vec<CommandLine> {
        let mut row = self.random.below(ROWS as u64) as usize;
        let (intent, text) = match (self.unrendered.take(), self.random.below(20)) {
            (Some(page), _) => {
                row = source(page.row);
                (Intent::Render(page), format!("GET {}", key(row)))
            }
            (None, 0..3) => self.write(source(row)),
            (None, 3..9) if !self.loads.is_empty() => {
                let load = self.take_load();
                row = load.row;
                self.fill(&load)
            }
            _ => self.read(row),
        };
        let mut operation = match self.random.chance(0.2) {
            // A second key makes it a transaction over nodes, and a script start again.
            true => Operation::atomic(&mut self.random, vec![line(&text), line("EXISTS cached:none")]),
            false => Operation::new(Form::Plain, vec![line(&text)]),
        };
        (operation.client, operation.begun) = (client, now);
        let select = line(&format!("SELECT {}", TABLES[row / TABLE_ROWS]));
        let pipeline = [vec![select], request::first_request(&operation), vec![line("SELECT 0")]].concat();
        self.pending.insert(client.number, (intent, operation));
        pipeline
    }

    /// Whether the client's operation in flight is one of this workload.
    pub(crate) fn awaits(&self, client: usize) -> bool {
        self.pending.contains_key(&client)
    }

    /// An operation without an answer promises nothing.
    pub(crate) fn abandon(&mut self, client: usize) {
        self.pending.remove(&client);
    }

    /// Checks and counts the replies to a client's pipeline.
    pub(crate) fn receive(
        &mut self,
        client: usize,
        now: Mono,
        replies: &[Value],
        figures: &mut CacheFigures,
    ) -> Result<(), Violation> {
        let (intent, mut operation) = self.pending.remove(&client).expect("replies follow a request");
        operation.ended = now;
        let interpreted = match replies {
            [Value::Simple(_), own @ .., Value::Simple(_)] => request::interpret(operation.form, own),
            _ => Err(format!("SELECT failed: {replies:?}")),
        };
        (operation.outcome, operation.replies) =
            interpreted.map_err(|text| Violation::new(Anomaly::UnexpectedReply, &text, &[&operation]))?;
        let has_run = operation.is_acknowledged() && !operation.replies.iter().any(request::is_refused_write);
        if has_run { self.answered(intent, &operation, figures) } else { Ok(()) }
    }

    fn read(&mut self, row: usize) -> (Intent, String) {
        let key = key(row);
        let lease = pick(&mut self.random, &[5, 100, 1_000]);
        let text = match self.random.below(8) {
            0 | 1 => format!("GET {key}"),
            2 => format!("CACHE.GET {key} LEASE {lease} WAIT 10"),
            3 => format!("CACHE.GET {key} LEASE {lease} EARLY 100"),
            _ => format!("CACHE.GET {key} LEASE {lease}"),
        };
        (Intent::Read(row, Box::new(self.rows[row].clone())), text)
    }

    fn fill(&mut self, Load { row, version, token }: &Load) -> (Intent, String) {
        let key = key(*row);
        let table = row / TABLE_ROWS;
        let row = source(*row);
        if self.random.chance(0.05) {
            return (Intent::Release, format!("CACHE.RELEASE {key} {token}"));
        }
        let life =
            pick(&mut self.random, &["", " EX 100", " EX 100 STALE 100", " PX 20 STALE 100", " PX 200"]);
        (Intent::Fill, format!("CACHE.FILL {key} {token} {version}{life} TAGS 2 row:{row} table:{table}"))
    }

    /// Changes a row or its whole table; the invalidation to send.
    fn write(&mut self, row: usize) -> (Intent, String) {
        let table = row / TABLE_ROWS;
        let one = row..row + 1;
        let all = table * TABLE_ROWS..(table + 1) * TABLE_ROWS - 1;
        let (rows, text) = match self.random.below(8) {
            0 => (one, format!("{} {}", pick(&mut self.random, &["UNLINK", "GETDEL"]), key(row))),
            1 => (one, format!("EXPIRE {} 0", key(row))),
            2 => (one, format!("DEL {}", key(row))),
            3 => (all.clone(), format!("DEL {}", all.map(key).collect::<Vec<_>>().join(" "))),
            4 => (one, format!("TAG.INVALIDATE row:{row}")),
            5 => (all, format!("TAG.INVALIDATE table:{table}")),
            6 => (all, format!("TAG.INVALIDATE table:{table} STALE 100")),
            _ => (all, format!("DELPREFIX cached:{table}:")),
        };
        (
            self.change(
                rows,
                text.starts_with("TAG") || text.starts_with("DELPREFIX"),
                text.contains("STALE"),
            ),
            text,
        )
    }

    /// Raises the versions of `rows`. An invalidation that `hits_page` also covers what is made of them.
    fn change(&mut self, rows: Range<usize>, hits_page: bool, leaves_stale: bool) -> Intent {
        self.rows[rows.clone()].iter_mut().for_each(|row| row.version += 1);
        let covered = (0..ROWS).filter(|row| rows.contains(&if hits_page { source(*row) } else { *row }));
        let versions = covered.map(|row| (row, self.rows[source(row)].version)).collect();
        Intent::Invalidate { versions, leaves_stale }
    }

    fn add_load(&mut self, load: Load) {
        if self.loads.len() == LOADS_MAX {
            self.take_load();
        }
        self.loads.push(load);
    }

    fn take_load(&mut self) -> Load {
        self.loads.swap_remove(self.random.below(self.loads.len() as u64) as usize)
    }

    fn answered(
        &mut self,
        intent: Intent,
        operation: &Operation,
        figures: &mut CacheFigures,
    ) -> Result<(), Violation> {
        let reply = operation.replies.first().filter(|_| operation.outcome == Outcome::Committed);
        match (intent, reply.filter(|reply| !reply.is_error())) {
            (Intent::Read(row, before), Some(_)) => return self.check_read(row, &before, operation, figures),
            (Intent::Render(page), Some(cached)) => {
                self.add_load(Load { version: number(cached).unwrap_or(page.version), ..page });
            }
            (Intent::Fill, Some(Value::Integer(1))) => figures.fills += 1,
            (Intent::Fill, Some(Value::Integer(0))) => figures.refused_fills += 1,
            (Intent::Release, Some(Value::Integer(0 | 1))) => {}
            (Intent::Invalidate { versions, leaves_stale }, Some(_)) => {
                figures.invalidations += 1;
                for (row, version) in versions {
                    let Row { fresh, stale, .. } = &mut self.rows[row];
                    let floors = std::iter::once(fresh).chain((!leaves_stale).then_some(stale));
                    for floor in floors.filter(|floor| floor.version < version) {
                        *floor = Floor { version, set_by: Some(operation.clone()) };
                    }
                }
            }
            _ => return Err(unexpected(operation)),
        }
        Ok(())
    }

    fn check_read(
        &mut self,
        row: usize,
        before: &Row,
        read: &Operation,
        figures: &mut CacheFigures,
    ) -> Result<(), Violation> {
        let (state, value, token) = match &read.replies[0] {
            Value::Array(items) => match items.as_slice() {
                [Value::Bulk(state), value, token] => (state.as_slice(), value, token),
                _ => return Err(unexpected(read)),
            },
            Value::Null => return Ok(()),
            value => (&b"hit"[..], value, &Value::Null),
        };
        let newest = self.rows[source(row)].version;
        if let Value::Bulk(token) = token {
            let load = Load { row, version: newest, token: String::from_utf8_lossy(token).into_owned() };
            if source(row) == row {
                self.add_load(load);
            } else {
                self.unrendered = Some(load);
            }
        }
        let (count, floor) = match (state, value, token) {
            (b"miss", Value::Null, Value::Bulk(_)) | (b"busy", Value::Null, Value::Null) => return Ok(()),
            (b"hit", ..) => (&mut figures.hits, &before.fresh),
            (b"stale", ..) => (&mut figures.stale_hits, &before.stale),
            _ => return Err(unexpected(read)),
        };
        *count += 1;
        let version = number(value).filter(|version| *version <= newest).ok_or_else(|| unexpected(read))?;
        if version >= floor.version {
            return Ok(());
        }
        let summary =
            format!("{} has version {version} after the invalidation for {}", key(row), floor.version);
        let shown: Vec<&Operation> = floor.set_by.iter().chain([read]).collect();
        Err(Violation::new(Anomaly::InvalidatedRead, &summary, &shown))
    }
}

fn unexpected(operation: &Operation) -> Violation {
    Violation::new(Anomaly::UnexpectedReply, "no reply of a cache", &[operation])
}
