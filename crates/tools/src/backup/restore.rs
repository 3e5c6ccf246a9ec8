//! Restores a backup: checks all of the file, then loads stores, prefix rules, functions and keys, and users last.

use super::BUFFER_BYTES;
use super::contents::Contents;
use super::location::{Input, Location};
use super::pick::{self, Wanted};
use super::stores::Stores;
use crate::import::address::Address;
use crate::import::evictions::Evictions;
use crate::import::link::LinkError;
use crate::import::progress::Progress;
use crate::import::target::Target;
use crate::import::{Existing, Import, Outcome};
use anyhow::{Context, Result, anyhow, ensure};
use commands::stores::prefix_rules;
use protocol::Value;
use rdb::RdbReader;
use std::io::{BufRead, BufReader};
use stdx::PrefixRules;

const DEFAULT_USER: &[u8] = b"default";
const GZIP_MAGIC: &[u8] = b"\x1f\x8b";

/// Where and how to restore.
pub(super) struct Options {
    pub(super) target: Address,
    pub(super) connections: usize,
    pub(super) existing: Existing,
    pub(super) has_users: bool,
}

/// A file that was read to its end without damage.
pub(super) struct Checked {
    file: BufReader<Input>,
    pub(super) contents: Contents,
}

impl Checked {
    pub(super) fn open(location: &Location, wanted: Wanted<'_>) -> Result<Checked> {
        let mut progress = Progress::begin();
        let checked =
            pick::file_in(location, wanted, &progress).and_then(|file| Checked::read(&file, &mut progress));
        progress.end_line();
        checked.with_context(|| format!("{location} cannot be restored, and nothing was changed"))
    }

    fn read(location: &Location, progress: &mut Progress) -> Result<Checked> {
        let mut file = BufReader::with_capacity(BUFFER_BYTES, location.open()?);
        ensure!(!file.fill_buf()?.starts_with(GZIP_MAGIC), "it is compressed: run gunzip first");
        let contents = Contents::read(&mut file, "checking", progress)?;
        ensure!(file.fill_buf()?.is_empty(), "at byte {}: there is data after its end", contents.bytes);
        // The buffer is empty here.
        file.get_mut().rewind()?;
        Ok(Checked { file, contents })
    }

    pub(super) fn restore(self, options: &Options) -> Result<Outcome> {
        let address = &options.target;
        let mut target = Target::connect(address, options.connections)?;
        let evictions = Evictions::watch(address, options.existing)?;
        target.must_serve_all_keys()?;
        target.refusals.keeps_existing = options.existing == Existing::Keep;
        let stores = Stores::plan(&self.contents, &target, address)
            .map_err(|error| anyhow!("{error}; nothing was changed"))?;
        ensure!(
            options.existing != Existing::Refuse || target.keys_before == 0,
            "{address} holds {} keys: --flush deletes them first; --replace keeps those that the backup does not have; --missing keeps all",
            target.keys_before
        );
        let kept = match options.has_users && !self.contents.metadata.users.is_empty() {
            true => users_to_keep(&mut target).map_err(|error| anyhow!("{error:#}; see --no-users"))?,
            false => Vec::new(),
        };
        if options.existing == Existing::Flush {
            target.flush()?;
            target.ask(&[b"FUNCTION", b"FLUSH"])?;
        } else {
            stores.must_fit_existing_keys(&target, address)?;
        }
        let mut progress = Progress::begin();
        let loaded = self.load(&mut target, &stores, options.has_users.then_some(&kept[..]), &mut progress);
        progress.end_line();
        let flag = options.existing.flag_to_repeat();
        let mut outcome = loaded.map_err(|error| {
            anyhow!("{error:#}\n{address} has only part of the backup: restore it again with {flag}")
        })?;
        outcome.text.extend(evictions.warning());
        Ok(outcome)
    }

    /// Without `kept`, no users are restored.
    fn load(
        self,
        target: &mut Target,
        stores: &Stores,
        kept: Option<&[Vec<u8>]>,
        progress: &mut Progress,
    ) -> Result<Outcome> {
        let Checked { file, contents } = self;
        let mut import = Import::default();
        stores.create(target)?;
        let rules_report = restore_prefix_rules(target, contents.metadata.prefix_rules.as_ref())?;
        import.snapshot(
            RdbReader::of_backup(file).with_any_size(),
            Some(contents.bytes),
            target,
            progress,
        )?;
        let missing = contents.lasting_keys.saturating_sub(target.count_keys()? + target.refusals.count);
        let stores_report = stores.finish(target)?;
        ensure!(
            missing == 0,
            "{missing} keys were evicted or deleted meanwhile: raise maxmemory, and keep clients away"
        );
        let mut outcome = import.outcome(target, None, progress);
        outcome.text += &stores_report;
        outcome.text += &rules_report;
        outcome.text += &restore_indexes(target, &contents)?;
        if let Some(kept) = kept {
            outcome.text += &restore_users(target, &contents.metadata.users, kept)?;
        }
        Ok(outcome)
    }
}

/// Returns the lines of the report. Rules decide only how fast keys are served, so a refusal does not stop the restore.
fn restore_prefix_rules(target: &mut Target, wanted: Option<&PrefixRules>) -> Result<String> {
    let Some(wanted) = wanted else { return Ok(String::new()) };
    let keeps_existing = target.refusals.keeps_existing;
    let mut ask = |words: &[String]| match target.ask(&Vec::from_iter(words.iter().map(String::as_bytes))) {
        Ok(reply) => Ok(Ok(reply)),
        Err(error) => match error.downcast_ref() {
            Some(LinkError::Rejected { reply, .. }) => Ok(Err(reply.clone())),
            _ => Err(error),
        },
    };
    let present = match ask(&["PLACEMENT", "LIST"].map(str::to_owned))? {
        Ok(reply) => prefix_rules::read(&reply).context("PLACEMENT LIST has an unexpected reply")?,
        Err(reply) => return Ok(format!("prefix rules are not restored: {reply}\n")),
    };
    let is_kept = |prefix: &str| keeps_existing && present.parts_of(prefix).is_some();
    let (mut restored, mut notes) = (0, String::new());
    for (prefix, parts) in present.changes_to(wanted).filter(|(prefix, _)| !is_kept(prefix)) {
        match ask(&prefix_rules::command(prefix, parts))? {
            Ok(_) => restored += 1,
            Err(reply) => notes += &format!("the rule for the prefix {prefix:?} stays as it is: {reply}\n"),
        }
    }
    Ok(if restored == 0 { notes } else { format!("prefix rules changed: {restored}\n{notes}") })
}

/// An index of the same name is replaced, unless existing things are to be kept.
fn restore_indexes(target: &mut Target, contents: &Contents) -> Result<String> {
    for index in &contents.metadata.indexes {
        let name = index.name.as_bytes();
        let keeps_existing = target.refusals.keeps_existing;
        let mut ask = |command: &[&[u8]]| {
            target.ask_in(index.db.into(), command).with_context(|| format!("the index {:?}", index.name))
        };
        if matches!(ask(&[b"FT._LIST"])?, Value::Array(names) if names.iter().any(|it| it.as_bytes() == Some(name)))
        {
            if keeps_existing {
                continue;
            }
            ask(&[b"FT.DROPINDEX", name])?;
        }
        commands::search::commands_of(index).iter().try_for_each(|command| ask(command).map(drop))?;
    }
    Ok(if contents.metadata.indexes.is_empty() {
        String::new()
    } else {
        format!("indexes restored: {}\n", contents.metadata.indexes.len())
    })
}

/// A restore must neither lock its operator out, nor open a cluster whose default user is closed.
fn users_to_keep(target: &mut Target) -> Result<Vec<Vec<u8>>> {
    if target.refusals.keeps_existing
        && let Value::Array(names) = target.ask(&[b"ACL", b"USERS"])?
    {
        return Ok(names.iter().filter_map(Value::as_bytes).map(<[u8]>::to_vec).collect());
    }
    let own = target.ask(&[b"ACL", b"WHOAMI"])?.as_bytes().unwrap_or_default().to_vec();
    let is_open = |line: &Value| line.as_bytes().is_some_and(|it| it.starts_with(b"user default on nopass "));
    let is_open = matches!(target.ask(&[b"ACL", b"LIST"])?, Value::Array(lines) if lines.iter().any(is_open));
    Ok(if is_open && own == DEFAULT_USER { Vec::new() } else { vec![own, DEFAULT_USER.to_vec()] })
}

/// Returns the lines of the report.
fn restore_users(target: &mut Target, users: &[Vec<u8>], kept: &[Vec<u8>]) -> Result<String> {
    let mut users: Vec<Vec<&[u8]>> =
        users.iter().map(|user| user.split(|byte| *byte == b' ').collect()).collect();
    // This connection may lose its permissions with the default user.
    users.sort_by_key(|words| words.first() == Some(&DEFAULT_USER));
    let present = target.ask(&[b"ACL", b"LIST"])?;
    let mut restored = 0;
    let mut notes = String::new();
    for (name, rules) in users.iter().filter_map(|words| words.split_first()) {
        if kept.iter().any(|kept| kept == name) {
            notes += &format!("user {} keeps its present password and rules\n", name.escape_ascii());
            continue;
        }
        // ACL SETUSER would override the nodes' configuration from now on, a later `requirepass` included.
        let line = [&[&b"user"[..], name][..], rules].concat().join(&b' ');
        if matches!(&present, Value::Array(lines) if lines.iter().any(|it| it.as_bytes() == Some(&line[..])))
        {
            continue;
        }
        let command = [&[&b"ACL"[..], b"SETUSER", name, b"reset"][..], rules].concat();
        target.ask(&command).with_context(|| format!("user {}", name.escape_ascii()))?;
        restored += 1;
    }
    Ok(format!("users restored: {restored}\n{notes}"))
}
