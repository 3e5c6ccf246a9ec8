//! Writes the keys of a snapshot to the own cluster. They need no order, so several connections take turns.
//!
//! A window of commands is kept until it is answered. Those that failed for a passing reason are sent again, so a load
//! outlasts a failover, and waits while full nodes give up replicas.

use super::applier::Databases;
use super::connection::Connection;
use super::context::{Context, Halt};
use crate::resp::{arguments_of, encoded, error_in, is_temporary};
use anyhow::{Context as _, Result, bail, ensure};
use commands::attributes::Attributes;
use commands::site::Stop;
use rdb::backup::{ATTRIBUTES_FIELD, read_attributes};
use rdb::{Record, options_for, payload_of, replay_parts};
use std::ops::Range;
use std::time::Duration;

const CONNECTIONS: usize = 4;
const WINDOW_COMMANDS_MAX: usize = 1_000;
/// How long a window may be refused without any progress, and the pause before it is sent again.
const REFUSED_MAX: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(50);

pub(super) struct Loader<'c> {
    cx: &'c Context,
    databases: Databases,
    /// The first is being filled, and has nothing in flight. The second has the oldest window in flight.
    lanes: Vec<Lane<'c>>,
    /// The field that has the tags of the next key.
    attributes: Vec<u8>,
}

struct Lane<'c> {
    connection: Connection<'c>,
    window: Window,
}

#[derive(Default)]
struct Window {
    bytes: Vec<u8>,
    /// Each command with its database; `None` for a `SELECT`.
    commands: Vec<(Range<usize>, Option<usize>)>,
}

impl Window {
    fn push(&mut self, db: usize, databases: &Databases, write: impl FnOnce(&mut Vec<u8>)) -> Result<()> {
        if self.commands.last().is_none_or(|it| it.1 != Some(db)) {
            self.bytes.extend(databases.select(db)?);
            self.commands.push((0..0, None));
        }
        let start = self.bytes.len();
        write(&mut self.bytes);
        self.commands.push((start..self.bytes.len(), Some(db)));
        Ok(())
    }
}

impl<'c> Loader<'c> {
    pub(super) fn new(cx: &'c Context) -> Result<Loader<'c>> {
        let lane = |_| Ok(Lane { connection: Connection::own(cx)?, window: Window::default() });
        let lanes = (0..CONNECTIONS).map(lane).collect::<Result<_>>()?;
        Ok(Loader { cx, databases: Databases::of(cx), lanes, attributes: Vec::new() })
    }

    pub(super) async fn add(&mut self, record: Record<'_>) -> Result<()> {
        let field = std::mem::take(&mut self.attributes);
        let attributes = |key: &[u8]| read_attributes(&field).filter(|it| it.0 == key).map(|it| it.1);
        match record {
            Record::Key { db, key, expire_at, code, value } => {
                self.restore(db, key, expire_at, (code, value), attributes(key)).await?;
            }
            Record::Part(part) => {
                let commands = match attributes(part.key) {
                    Some(attributes) => part.commands_with(attributes),
                    None => part.command().map(|command| vec![command]),
                };
                for words in commands.context("a part of a large value is damaged")? {
                    self.run_once(part.db, &encoded(&words)).await?;
                }
                self.expire(part.db, part.key, part.expire_at.filter(|_| part.is_last)).await?;
            }
            Record::Field(name, value) if name == ATTRIBUTES_FIELD.as_bytes() => {
                read_attributes(&value).context("the attributes of a key are damaged")?;
                self.attributes = value;
            }
            _ => {}
        }
        Ok(())
    }

    async fn restore(
        &mut self,
        db: usize,
        key: &[u8],
        expire_at: Option<u64>,
        typed: (u8, &[u8]),
        attributes: Option<Attributes<'_>>,
    ) -> Result<()> {
        let (code, value) = typed;
        let (head, tail) = payload_of(code, value);
        if head.len() + value.len() + tail.len() > stdx::limits::BULK_BYTES_MAX {
            for part in
                replay_parts(db as u8, key, code, value, attributes).context("a large value is damaged")?
            {
                self.run_once(db, &encoded(&[b"REPLAY", key, b"PART", &part])).await?;
            }
            return self.expire(db, key, expire_at).await;
        }
        let (deadline, payload) = (expire_at.unwrap_or(0).to_string(), [&head, value, &tail].concat());
        let options = attributes.map(options_for).unwrap_or_default();
        let mut words = vec![b"RESTORE", key, deadline.as_bytes(), &payload, b"REPLACE", b"ABSTTL"];
        words.extend(options.iter().map(Vec::as_slice));
        let window = &mut self.lanes[0].window;
        window.push(db, &self.databases, |out| protocol::encode_command(out, &words))?;
        if window.bytes.len() * CONNECTIONS >= self.cx.batch_bytes()
            || window.commands.len() >= WINDOW_COMMANDS_MAX
        {
            self.next_lane().await?;
        }
        Ok(())
    }

    async fn expire(&mut self, db: usize, key: &[u8], at: Option<u64>) -> Result<()> {
        let Some(at) = at else { return Ok(()) };
        self.run_once(db, &encoded(&[b"PEXPIREAT", key, at.to_string().as_bytes()])).await
    }

    /// Runs a command that must not run twice, and before those that follow.
    async fn run_once(&mut self, db: usize, command: &[u8]) -> Result<()> {
        if !self.lanes[0].window.commands.is_empty() {
            self.next_lane().await?;
        }
        let lane = &mut self.lanes[0];
        lane.window.push(db, &self.databases, |out| out.extend_from_slice(command))?;
        lane.connection.send(&lane.window.bytes).await?;
        lane.settle(self.cx, &self.databases, false).await
    }

    /// Sends the window that is being filled, and waits for the oldest one in flight.
    async fn next_lane(&mut self) -> Result<()> {
        let lane = &mut self.lanes[0];
        lane.connection.send(&lane.window.bytes).await?;
        self.lanes.rotate_left(1);
        self.cx.pass().await;
        self.lanes[0].settle(self.cx, &self.databases, true).await
    }

    /// Waits until all is applied.
    pub(super) async fn finish(&mut self) -> Result<()> {
        for _ in 0..CONNECTIONS {
            self.next_lane().await?;
        }
        Ok(())
    }
}

impl Lane<'_> {
    /// Waits until every command of the window in flight has succeeded.
    async fn settle(&mut self, cx: &Context, databases: &Databases, is_idempotent: bool) -> Result<()> {
        let mut progress_at = cx.now();
        loop {
            let (window, mut refusal) = (std::mem::take(&mut self.window), None);
            for (range, db) in window.commands {
                let Some(error) = error_in(self.connection.frame().await?) else {
                    progress_at = if db.is_some() { cx.now() } else { progress_at };
                    continue;
                };
                let (command, db) =
                    (&window.bytes[range], db.with_context(|| format!("SELECT has failed: {error}"))?);
                let is_over = error.starts_with("READONLY") || error.starts_with("INDOUBT") && !is_idempotent;
                ensure!(!is_over, "the load was interrupted: {error}");
                if !is_temporary(&error) && !error.starts_with("OOM") {
                    let words = arguments_of(command);
                    let key = words.get(1).map_or(&[][..], |it| it.get(..200).unwrap_or(it)).escape_ascii();
                    bail!(cannot_load(&format!("the key {key} is refused: {error}")));
                }
                self.window.push(db, databases, |out| out.extend_from_slice(command))?;
                refusal = Some(error);
            }
            let Some(error) = refusal else { return Ok(()) };
            if cx.now().since(progress_at) > REFUSED_MAX {
                ensure!(
                    !error.starts_with("OOM"),
                    cannot_load("it is full. Raise its maxmemory, or add nodes")
                );
                bail!("this cluster refuses the keys of the source: {error}");
            }
            cx.sleep(PAUSE).await;
            self.connection.send(&self.window.bytes).await?;
        }
    }
}

fn cannot_load(reason: &str) -> Halt {
    Halt(
        Stop::Unfit,
        format!("this cluster cannot load all of the source's snapshot, which it keeps on disk: {reason}"),
    )
}
