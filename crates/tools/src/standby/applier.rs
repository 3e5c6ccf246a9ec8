//! Applies the source's commands to the own cluster: whole units in one transaction, with the position behind them.

use crate::LocalNode;
use crate::import::link::{Link, arguments_of, error_in};
use crate::import::replay::{Replay, for_standby};
use anyhow::{Context, Result, bail, ensure};
use protocol::encode_command;
use std::collections::BTreeMap;

/// The position is kept in the partition of this key, which itself never exists.
const KEY: &str = "hypercache:standby";
/// Commands that are sent before their replies are read.
const WINDOW: usize = 2_048;

/// How far the data has followed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Position {
    pub(super) replid: String,
    /// The bytes of a Redis, or the cut of a cluster.
    pub(super) offset: u64,
    /// The database that the stream has selected there.
    pub(super) db: usize,
}

pub(super) struct Applier {
    pub(super) link: Link,
    /// Begins a stored position that is valid.
    history: String,
    /// What the cluster had when the WATCH began.
    stored: String,
    /// What selects each database: its number, or the name of its store.
    pub(super) databases: BTreeMap<usize, String>,
    /// The database of the open MULTI, if there is one.
    selected: Option<usize>,
    unsent: Vec<u8>,
    unanswered: usize,
    /// Bytes in the open MULTI.
    pub(super) bytes: usize,
}

/// Changes when the data can no longer be what a position says, as when a partition has begun empty again.
fn history(node: &LocalNode) -> String {
    let births = node.shared.map().assignments.iter().fold(0, |sum: u64, it| sum.wrapping_add(it.born.0));
    format!("{} {births} ", node.shared.site().generation)
}

impl Applier {
    pub(super) fn connect(node: &LocalNode) -> Result<Applier> {
        let mut applier = Applier {
            history: history(node),
            link: Link::connect(&node.address)?,
            stored: String::new(),
            databases: BTreeMap::new(),
            selected: None,
            unsent: Vec::new(),
            unanswered: 0,
            bytes: 0,
        };
        applier.stored = applier.watch()?;
        applier.learn_databases(node);
        Ok(applier)
    }

    pub(super) fn learn_databases(&mut self, node: &LocalNode) {
        self.databases =
            node.shared.map().stores().iter().map(|it| (it.db.into(), it.name.clone())).collect();
        self.databases.extend((0..node.shared.databases().into()).map(|db| (db, db.to_string())));
    }

    fn watch(&mut self) -> Result<String> {
        self.link.ask(&["WATCH", KEY])?;
        Ok(self.link.ask_text(&["REPLAY", KEY, "POSITION"])?)
    }

    pub(super) fn position(&self) -> Option<Position> {
        let mut words = self.stored.strip_prefix(&self.history)?.split(' ');
        Some(Position {
            replid: words.next()?.to_owned(),
            offset: words.next()?.parse().ok()?,
            db: words.next()?.parse().ok()?,
        })
    }

    pub(super) fn must_have_all_data(&self, node: &LocalNode) -> Result<()> {
        ensure!(self.history == history(node), "this cluster has lost keys");
        Ok(())
    }

    /// Queues a command of the source.
    pub(super) fn push(&mut self, db: usize, command: &[u8], redis: Option<Replay>) -> Result<()> {
        self.select(db)?;
        self.bytes += command.len();
        match redis.and_then(|replay| for_standby(&arguments_of(command), replay)) {
            Some(commands) => commands.iter().for_each(|words| self.queue(words)),
            None => {
                self.unsent.extend_from_slice(command);
                self.unanswered += 1;
            }
        }
        if self.unanswered >= WINDOW { self.flush() } else { Ok(()) }
    }

    fn select(&mut self, db: usize) -> Result<()> {
        if self.selected.is_none() {
            self.queue(&["MULTI"]);
        }
        if self.selected.replace(db).unwrap_or(0) != db {
            let name = self
                .databases
                .get(&db)
                .cloned()
                .with_context(|| format!("the source uses database {db}: raise `databases` here"))?;
            self.queue(&["SELECT", &name]);
        }
        Ok(())
    }

    fn queue<A: AsRef<[u8]>>(&mut self, words: &[A]) {
        encode_command(&mut self.unsent, words);
        self.unanswered += 1;
    }

    fn flush(&mut self) -> Result<()> {
        self.link.send(&std::mem::take(&mut self.unsent))?;
        for _ in 0..std::mem::take(&mut self.unanswered) {
            if let Some(error) = error_in(self.link.frame()?) {
                bail!("this cluster refuses a write of the source: {error}");
            }
        }
        Ok(())
    }

    /// Commits what is queued. After a failure, the stored position says whether that has happened.
    pub(super) fn commit(&mut self, Position { replid, offset, db }: &Position) -> Result<()> {
        let text = format!("{}{replid} {offset} {db}", self.history);
        self.select(0)?;
        self.queue(&["REPLAY", KEY, "POSITION", &text]);
        encode_command(&mut self.unsent, &["EXEC"]);
        self.flush()?;
        let reply = self.link.frame()?;
        match error_in(reply) {
            Some(error) if reply.starts_with(b"-") => {
                bail!("this cluster refuses writes of the source: {error}")
            }
            Some(error) => {
                tracing::error!(error, "a command of the source has failed here, so its key may differ");
            }
            None => {}
        }
        (self.selected, self.bytes, self.stored) = (None, 0, self.watch()?);
        ensure!(self.stored == text, "a transaction was interrupted by a change of primaries");
        Ok(())
    }
}
