//! Applies the source's commands to the own cluster: whole units in one transaction, with the position behind them.
//!
//! The transaction watches the position. So two nodes cannot apply the same changes, and after any failure the stored
//! position says whether the transaction has happened.

use super::connection::{Connection, Rejected};
use super::context::{Context, Halt};
use crate::resp::{arguments_of, encoded, error_in, is_temporary};
use anyhow::{Context as _, Result, bail, ensure};
use commands::server::standby::DELETES;
use commands::site::{Position, Stop};
use effect::Effect;
use std::collections::BTreeMap;
use std::time::Duration;
use stdx::planted;

/// The position is kept in the partition of this key, which itself never exists.
const KEY: &str = "hypercache:standby";
/// How long the position may be unreadable, as during a failover, and the pause between attempts.
const UNAVAILABLE_MAX: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(50);
/// The words before the reason, when `EXEC` itself is refused.
const EXEC_REFUSED: &str = "EXECABORT Transaction discarded because of: ";

/// What selects each database of this cluster: its number, or the name of its store.
pub(super) struct Databases(BTreeMap<usize, String>);

impl Databases {
    pub(super) fn of(cx: &Context) -> Databases {
        let mut names: BTreeMap<_, _> =
            cx.shared.stores().iter().map(|it| (it.db.into(), it.name.clone())).collect();
        names.extend((0..cx.shared.databases().into()).map(|db| (db, db.to_string())));
        Databases(names)
    }

    pub(super) fn has(&self, db: usize) -> bool {
        self.0.contains_key(&db)
    }

    pub(super) fn select(&self, db: usize) -> Result<Vec<u8>> {
        let name = self
            .0
            .get(&db)
            .with_context(|| format!("the source uses database {db}: raise `databases` here"))?;
        Ok(encoded(&["SELECT", name]))
    }
}

/// Commands for the own cluster, with the `SELECT`s between them.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) bytes: Vec<u8>,
    pub(super) commands: usize,
    /// The databases of the first and of the last command.
    databases: Option<(usize, usize)>,
}

impl Batch {
    pub(super) fn is_empty(&self) -> bool {
        self.commands == 0
    }

    pub(super) fn push(&mut self, db: usize, command: &[u8], databases: &Databases) -> Result<()> {
        self.enter(db, databases)?;
        self.bytes.extend_from_slice(command);
        self.commands += 1;
        Ok(())
    }

    /// Moves the commands of `other` behind its own.
    pub(super) fn append(&mut self, other: &mut Batch, databases: &Databases) -> Result<()> {
        let Some((first, last)) = other.databases else { return Ok(()) };
        if self.is_empty() {
            *self = std::mem::take(other);
            return Ok(());
        }
        self.enter(first, databases)?;
        self.bytes.append(&mut other.bytes);
        self.commands += std::mem::take(&mut other.commands);
        (self.databases, other.databases) = (self.databases.map(|it| (it.0, last)), None);
        Ok(())
    }

    fn enter(&mut self, db: usize, databases: &Databases) -> Result<()> {
        let (first, last) = self.databases.unwrap_or((db, db));
        if last != db {
            self.bytes.extend(databases.select(db)?);
            self.commands += 1;
        }
        self.databases = Some((first, db));
        Ok(())
    }

    /// How many keys it deletes, and how many other writes it has. A flush deletes more than any batch writes.
    pub(super) fn deletions_and_writes(&self) -> (u64, u64) {
        let (mut rest, mut deletions, mut writes) = (&self.bytes[..], 0u64, 0);
        while let Ok(Some(length)) = protocol::frame_len(rest) {
            let (command, behind) = rest.split_at(length);
            let words = arguments_of(command);
            let is_removal = |bytes| matches!(effect::decode(bytes).last(), Some(Ok(Effect::Remove { .. })));
            match (&words.first().map(|it| it.to_ascii_uppercase()).unwrap_or_default()[..], &words[..]) {
                (b"SELECT" | b"PUBLISH", _) => {}
                (b"FLUSHDB" | b"FLUSHALL", _) => deletions += u64::from(u32::MAX),
                (b"DEL" | b"UNLINK", _) => deletions += words.len() as u64 - 1,
                (b"REPLAY", [_, _, b"EFFECTS", bytes]) if is_removal(bytes) => deletions += 1,
                _ => writes += 1,
            }
            rest = behind;
        }
        (deletions, writes)
    }
}

/// What became of a transaction.
pub(super) enum Outcome {
    Applied,
    /// Nothing was applied, for this reason, which may pass.
    Refused(String),
}

pub(super) struct Applier<'c> {
    cx: &'c Context,
    connection: Connection<'c>,
    pub(super) databases: Databases,
    /// Begins a stored position that is valid.
    history: String,
    /// The history of the cluster map when this applier was opened.
    pub(super) map_history: u64,
    /// What the cluster had when the WATCH began.
    stored: String,
}

/// Changes when the keys can no longer be what a position says, as when a partition has begun empty again.
pub(super) fn history(cx: &Context) -> String {
    let births = cx.shared.map().assignments.iter().fold(0, |sum: u64, it| sum.wrapping_add(it.born.0));
    format!("{} {births} ", cx.site().generation)
}

impl<'c> Applier<'c> {
    pub(super) async fn open(cx: &'c Context) -> Result<Applier<'c>> {
        let (history, databases) = (history(cx), Databases::of(cx));
        let (connection, map_history) = (Connection::own(cx)?, cx.shared.map().history());
        let mut applier = Applier { cx, connection, databases, history, map_history, stored: String::new() };
        applier.watch().await?;
        Ok(applier)
    }

    async fn watch(&mut self) -> Result<()> {
        let began = self.cx.now();
        loop {
            let commands = [&["UNWATCH"][..], &["WATCH", KEY], &["REPLAY", KEY, "POSITION"]].map(encoded);
            self.connection.send(&commands.concat()).await?;
            let unwatched = self.connection.reply("UNWATCH").await;
            let watched = self.connection.reply("WATCH").await;
            match unwatched.and(watched).and(self.connection.reply("REPLAY").await) {
                Ok(stored) => {
                    self.stored = String::from_utf8_lossy(stored.as_bytes().unwrap_or_default()).into_owned();
                    return Ok(());
                }
                Err(error) => {
                    let may_pass = error.downcast_ref::<Rejected>().is_some_and(|it| is_temporary(&it.reply));
                    ensure!(may_pass && self.cx.now().since(began) < UNAVAILABLE_MAX, error);
                    self.cx.sleep(PAUSE).await;
                }
            }
        }
    }

    /// `None` if the keys are not those of any position.
    pub(super) fn position(&self) -> Option<Position> {
        let mut words = self.stored.strip_prefix(&self.history)?.split(' ');
        Some(Position {
            replid: words.next()?.to_owned(),
            offset: words.next()?.parse().ok()?,
            db: words.next()?.parse().ok()?,
        })
    }

    pub(super) fn must_have_all_keys(&self) -> Result<()> {
        let is_same = self.history == history(self.cx) && self.map_history == self.cx.shared.map().history();
        ensure!(is_same, "this cluster has lost keys");
        Ok(())
    }

    /// The number of keys in all databases. It fails rather than leave out a partition.
    pub(super) async fn count_keys(&mut self) -> Result<u64> {
        let mut keys = 0;
        for db in self.databases.0.keys().rev() {
            self.connection.send(&[self.databases.select(*db)?, encoded(&["DBSIZE"])].concat()).await?;
            self.connection.reply("SELECT").await?;
            keys += self.connection.reply("DBSIZE").await?.as_integer().unwrap_or(0).unsigned_abs();
        }
        Ok(keys)
    }

    /// Stores a position without changing a key.
    pub(super) async fn store(&mut self, position: &Position) -> Result<()> {
        let began = self.cx.now();
        while let Outcome::Refused(reason) = self.commit(&Batch::default(), position, false).await? {
            ensure!(self.cx.now().since(began) < UNAVAILABLE_MAX, "this cluster refuses writes: {reason}");
            self.cx.sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Applies a batch that leads to `position`. If it `deletes` at least as much as it writes, a full node takes it too.
    pub(super) async fn commit(
        &mut self,
        batch: &Batch,
        position: &Position,
        deletes: bool,
    ) -> Result<Outcome> {
        self.must_have_all_keys()?;
        let text = format!("{}{} {} {}", self.history, position.replid, position.offset, position.db);
        let (first, last) = batch.databases.unwrap_or_default();
        let mut head = vec![encoded(&["MULTI"])];
        head.extend(deletes.then(|| encoded(&[b"REPLAY", KEY.as_bytes(), DELETES])));
        head.extend((first != 0).then(|| self.databases.select(first)).transpose()?);
        let mut tail = Vec::from_iter((last != 0).then(|| self.databases.select(0)).transpose()?);
        tail.extend([encoded(&["REPLAY", KEY, "POSITION", &text]), encoded(&["EXEC"])]);
        for bytes in [&head.concat(), &batch.bytes, &tail.concat()] {
            self.connection.send(bytes).await?;
        }
        let mut refusal = None;
        for _ in 1..head.len() + batch.commands + tail.len() {
            let error = error_in(self.connection.frame().await?);
            refusal = refusal.or(error);
        }
        let reply = self.connection.frame().await?;
        let has_run = reply.starts_with(b"*") && !reply.starts_with(b"*-1");
        match error_in(reply) {
            Some(error) if has_run && !planted("go-on-after-a-failed-command") => bail!(diverged(&error)),
            error => refusal = refusal.or(error),
        }
        let before = std::mem::take(&mut self.stored);
        self.watch().await?;
        if self.stored == text && (has_run || before != text) {
            return Ok(Outcome::Applied);
        }
        ensure!(self.stored == before, "another node has applied changes of the source meanwhile");
        let reason =
            refusal.as_deref().unwrap_or("TRYAGAIN a primary has changed").trim_start_matches(EXEC_REFUSED);
        ensure!(
            is_temporary(reason) || reason.starts_with("OOM"),
            "this cluster refuses writes of the source: {reason}"
        );
        Ok(Outcome::Refused(reason.to_owned()))
    }
}

fn diverged(error: &str) -> Halt {
    let text = format!(
        "a command of the source has failed here, so a key differs from the source's. To sync in full, run RESYNC. To \
         take writes with the keys as they are, run REPLICAOF NO ONE. The error was: {error}"
    );
    Halt(Stop::Diverged, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(commands: &[(usize, &str)], databases: &Databases) -> Batch {
        let mut batch = Batch::default();
        for (db, line) in commands {
            batch
                .push(*db, &encoded(&line.split(' ').collect::<Vec<_>>()), databases)
                .expect("it has that database");
        }
        batch
    }

    #[test]
    fn appended_batches_select_as_one_would() {
        let databases = Databases([(0, "0".to_owned()), (20, "pages".to_owned())].into());
        let all = [(20, "SET a 1"), (0, "DEL a b"), (0, "SET c 1"), (20, "UNLINK d")];
        let whole = batch(&all, &databases);
        assert_eq!(
            (whole.commands, whole.databases, whole.deletions_and_writes()),
            (6, Some((20, 20)), (3, 2))
        );
        for at in 0..=all.len() {
            let (mut front, mut back) = (batch(&all[..at], &databases), batch(&all[at..], &databases));
            front.append(&mut back, &databases).expect("it has those databases");
            assert_eq!(
                (front.bytes, front.commands, front.databases),
                (whole.bytes.clone(), 6, whole.databases)
            );
            assert!(back.is_empty() && back.bytes.is_empty());
        }
        assert!(
            batch(&all, &databases)
                .push(7, b"", &databases)
                .is_err_and(|it| it.to_string().contains("database 7"))
        );
    }
}
