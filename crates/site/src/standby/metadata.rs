//! Makes the stores, prefix rules, indexes, functions and users those of the source.

use super::connection::{Connection, Rejected};
use super::context::Context;
use anyhow::{Context as _, Result, anyhow, bail};
use commands::stores::definition::{self, describe};
use commands::stores::prefix_rules;
use rdb::backup::{ERROR_FIELD, INDEX_FIELD, PLACEMENT_FIELD, STORE_FIELD, USER_FIELD};
use rdb::{RdbReader, Record, dump_libraries};
use std::collections::BTreeMap;
use stdx::PrefixRules;
use stdx::stores::{IndexDefinition, StoreDefinition};

/// What a backup holds beside its keys.
#[derive(Default)]
pub struct Metadata {
    /// The stores, by database.
    pub stores: BTreeMap<usize, StoreDefinition>,
    /// `None` if its cluster has never had any.
    pub prefix_rules: Option<PrefixRules>,
    /// The definitions of the search indexes.
    pub indexes: Vec<IndexDefinition>,
    /// The code of each library of functions.
    pub libraries: Vec<Vec<u8>>,
    /// The name and the rules of each user.
    pub users: Vec<Vec<u8>>,
}

impl Metadata {
    /// Takes a record, if it is one of these. Fails if it is damaged, or says that the backup was aborted.
    pub fn note(&mut self, record: Record<'_>) -> Result<()> {
        match record {
            Record::Library(code) => self.libraries.push(code),
            Record::Field(name, value) => match std::str::from_utf8(&name) {
                Ok(USER_FIELD) => self.users.push(value),
                Ok(STORE_FIELD) => {
                    let store = definition::parse_line(&value).map_err(|why| anyhow!("a store: {why}"))?;
                    self.stores.insert(store.db.context("a store has no database")?.into(), store);
                }
                Ok(PLACEMENT_FIELD) => {
                    self.prefix_rules =
                        Some(prefix_rules::decode(&value).context("its prefix rules are damaged")?);
                }
                Ok(INDEX_FIELD) => {
                    self.indexes
                        .push(commands::search::decode(&value).map_err(|why| anyhow!("an index: {why}"))?);
                }
                Ok(ERROR_FIELD) => bail!("the cluster aborted it: {}", value.escape_ascii()),
                _ => {}
            },
            _ => {}
        }
        Ok(())
    }

    pub(super) fn of_backup(backup: &[u8]) -> Result<Metadata> {
        let (mut reader, mut metadata) = (RdbReader::of_backup(backup), Metadata::default());
        loop {
            match reader.next_record()? {
                Record::End => return Ok(metadata),
                record => metadata.note(record)?,
            }
        }
    }

    /// A Redis has only functions, so the rest stays as it is unless the source `is_cluster`.
    pub(super) async fn adopt(&self, cx: &Context, is_cluster: bool) -> Result<()> {
        let own = &mut Connection::own(cx)?;
        let libraries = dump_libraries(self.libraries.iter().map(Vec::as_slice));
        if own.ask(&["FUNCTION", "DUMP"]).await?.as_bytes() != Some(&libraries[..]) {
            own.ask(&[&b"FUNCTION"[..], b"RESTORE", &libraries, b"FLUSH"]).await?;
        }
        if is_cluster {
            self.adopt_stores(cx, own).await?;
            self.adopt_prefix_rules(cx, own).await?;
            self.adopt_indexes(cx, own).await?;
            self.adopt_users(cx, own).await?;
        }
        Ok(())
    }

    async fn adopt_stores(&self, cx: &Context, own: &mut Connection<'_>) -> Result<()> {
        let mut run =
            async |line: String| own.ask(&line.split(' ').collect::<Vec<_>>()).await.context(line.clone());
        for store in cx.shared.stores().iter().filter(|it| it.db > 0) {
            // A store changes its placement only while it is empty.
            let is_same =
                |it: &StoreDefinition| it.name == store.name && it.rules.placement == store.rules.placement;
            if !self.stores.get(&store.db.into()).is_some_and(is_same) {
                run(format!("STORE DROP {}", store.name)).await?;
            }
        }
        let present = cx.shared.stores();
        for (db, store) in &self.stores {
            let (name, rules) = (&store.name, describe(&store.rules));
            let line = match present.named(name.as_bytes()) {
                Some(known) if known.rules == store.rules => continue,
                Some(known) if known.rules.compression.is_some() && store.rules.compression.is_none() => {
                    format!("STORE SET {name} {rules} COMPRESSION default")
                }
                Some(_) => format!("STORE SET {name} {rules}"),
                None => format!("STORE CREATE {name} DB {db} {rules}"),
            };
            run(line).await?;
        }
        Ok(())
    }

    /// Rules decide only how fast the keys are served, so one that this cluster cannot take does not stop the link.
    async fn adopt_prefix_rules(&self, cx: &Context, own: &mut Connection<'_>) -> Result<()> {
        let stores = cx.shared.stores();
        for (prefix, parts) in self.prefix_rules.iter().flat_map(|it| stores.prefix_rules().changes_to(it)) {
            let is_final = |it: &Rejected| it.reply.starts_with("ERR ");
            match own.ask(&prefix_rules::command(prefix, parts)).await {
                Err(error) if error.downcast_ref().is_some_and(is_final) => {
                    tracing::warn!(prefix, %error, "a prefix rule differs from the source's until the next full sync");
                }
                answer => drop(answer?),
            }
        }
        Ok(())
    }

    async fn adopt_indexes(&self, cx: &Context, own: &mut Connection<'_>) -> Result<()> {
        let stores = cx.shared.stores();
        let present = || stores.indexes().values();
        let is_same = |a: &IndexDefinition, b: &IndexDefinition| {
            (a.db, &a.name, &a.arguments) == (b.db, &b.name, &b.arguments)
        };
        // A name may have gone from an alias to an index, so all removals come first.
        let (mut removals, mut additions) = (Vec::new(), Vec::new());
        for known in present() {
            match self.indexes.iter().find(|it| is_same(it, known)) {
                None => removals.push((known, vec![b"FT.DROPINDEX", known.name.as_bytes()])),
                Some(_) => {
                    // One that has only moved is never missing.
                    let stays = |alias: &&String| {
                        self.indexes.iter().any(|it| it.db == known.db && it.aliases.contains(alias))
                    };
                    let gone = known.aliases.iter().filter(|alias| !stays(alias));
                    removals.extend(gone.map(|alias| (known, vec![b"FT.ALIASDEL", alias.as_bytes()])));
                }
            }
        }
        for index in self.indexes.iter().filter(|it| !present().any(|known| known == *it)) {
            let exists = present().any(|known| is_same(known, index));
            additions.extend(
                commands::search::commands_of(index).into_iter().skip(exists.into()).map(|it| (index, it)),
            );
        }
        for (index, command) in removals.into_iter().chain(additions) {
            own.ask(&["SELECT", &index.db.to_string()]).await?;
            own.ask(&command).await.with_context(|| format!("the index {:?}", index.name))?;
            own.ask(&["SELECT", "0"]).await?;
        }
        Ok(())
    }

    /// The standby keeps its other users, and a default user that has a `requirepass` of its own.
    async fn adopt_users(&self, cx: &Context, own: &mut Connection<'_>) -> Result<()> {
        let (present, adopted) = (cx.shared.users(), cx.site().source_users.clone());
        let is_open = present.default_user().rules().starts_with(b"on nopass ");
        let mut names = Vec::new();
        for line in &self.users {
            let words: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
            let Some((&name, rules)) = words.split_first() else { continue };
            let is_equal = present.get(name).is_some_and(|it| it.rules() == rules.join(&b' '));
            if name == b"default" && (is_equal || !is_open) && !adopted.iter().any(|it| it == name) {
                continue;
            }
            if !is_equal {
                own.ask(&[&[&b"ACL"[..], b"SETUSER", name, b"reset"][..], rules].concat()).await?;
            }
            names.push(name.to_vec());
        }
        for gone in adopted.iter().filter(|name| !names.contains(name)) {
            own.ask(&[&b"ACL"[..], b"DELUSER", gone]).await?;
        }
        cx.change_site(|site| site.source_users.clone_from(&names)).await
    }
}
