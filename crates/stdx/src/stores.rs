//! The definitions of stores: databases with names and rules.
//!
//! Plain data, shared by the cluster map, which changes it, and the commands, which read it.

use crate::{PartitionId, PrefixRules};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The name that always means database 0.
pub const DEFAULT_STORE: &str = "default";
/// Longest name of a store.
pub const STORE_NAME_BYTES_MAX: usize = 64;
/// Longest default TTL: a hundred years.
pub const STORE_TTL_SECONDS_MAX: u64 = 100 * 365 * 86_400;

/// Which partitions hold a store's keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Placement {
    /// All of them, by slot.
    #[default]
    Spread,
    /// One: the store's [home](Store::home).
    Together,
}

impl Placement {
    /// The word that commands use.
    pub fn name(self) -> &'static str {
        match self {
            Placement::Spread => "spread",
            Placement::Together => "together",
        }
    }
}

/// When values are compressed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Compression {
    /// Once their node or store gets near its limit.
    Auto,
    /// From the first one on.
    Always,
    /// Never.
    No,
}

impl Compression {
    /// The word that commands and directives use.
    pub fn name(self) -> &'static str {
        match self {
            Compression::Auto => "auto",
            Compression::Always => "always",
            Compression::No => "no",
        }
    }

    /// The mode of this name.
    pub fn parse(name: &str) -> Option<Compression> {
        [Compression::Auto, Compression::Always, Compression::No].into_iter().find(|mode| mode.name() == name)
    }
}

/// What holds for the keys of a store.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoreRules {
    /// Most bytes of its data in the whole cluster, one copy counted; 0 for no limit.
    pub maxmemory: u64,
    /// The name of its eviction policy; `None` for the node's `maxmemory-policy`.
    pub policy: Option<String>,
    /// The TTL of writes that give none; 0 for none.
    pub ttl_seconds: u64,
    /// Whether its keys go to disk on nodes that keep data there.
    pub persist: bool,
    /// Where its keys are.
    pub placement: Placement,
    /// `None` for the node's `compression`. Release 0.1.0 does not know it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compression: Option<Compression>,
}

impl StoreRules {
    /// Whether `maxmemory-policy` does not apply to the store. A limit alone makes it a cache.
    pub fn has_own_policy(&self) -> bool {
        self.policy.is_some() || self.maxmemory > 0
    }
}

impl Default for StoreRules {
    fn default() -> StoreRules {
        StoreRules {
            maxmemory: 0,
            policy: None,
            ttl_seconds: 0,
            persist: true,
            placement: Placement::Spread,
            compression: None,
        }
    }
}

/// A new value for one of the [`StoreRules`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "each variant sets the field of that name")]
pub enum StoreRule {
    Maxmemory(u64),
    Policy(Option<String>),
    TtlSeconds(u64),
    Persist(bool),
    Placement(Placement),
    Compression(Option<Compression>),
}

impl StoreRules {
    /// These rules after `changes`.
    pub fn with(mut self, changes: &[StoreRule]) -> StoreRules {
        for change in changes.iter().cloned() {
            match change {
                StoreRule::Maxmemory(bytes) => self.maxmemory = bytes,
                StoreRule::Policy(policy) => self.policy = policy,
                StoreRule::TtlSeconds(seconds) => self.ttl_seconds = seconds,
                StoreRule::Persist(persist) => self.persist = persist,
                StoreRule::Placement(placement) => self.placement = placement,
                StoreRule::Compression(mode) => self.compression = mode,
            }
        }
        self
    }
}

/// One store.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Store {
    /// See [`is_store_name`].
    pub name: String,
    /// Its database.
    pub db: u8,
    /// The [version](Stores::version) that created it: tells it from other stores of this name or database.
    pub id: u64,
    /// Its rules.
    pub rules: StoreRules,
    /// The partition that has all its keys, if it is placed together.
    pub home: Option<PartitionId>,
    /// The rules that a node's configuration gave it last.
    pub configured: Option<StoreRules>,
}

impl Store {
    /// A store with the default rules.
    pub fn new(name: &str, db: u8, id: u64) -> Store {
        Store { name: name.to_owned(), db, id, rules: StoreRules::default(), home: None, configured: None }
    }
}

/// A store as `STORE CREATE`, the directive `store` or a backup describes it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoreDefinition {
    /// Its name.
    pub name: String,
    /// Its database; `None` for any that is free and empty.
    pub db: Option<u8>,
    /// Its rules.
    pub rules: StoreRules,
}

/// A search index.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct IndexDefinition {
    /// The database of its keys.
    pub db: u8,
    /// Its name there.
    pub name: String,
    /// Those of `FT.CREATE` after the name.
    pub arguments: Vec<String>,
    /// Its other names, in order. New in release 0.3.0.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
}

/// What `FT.ALIASADD`, `FT.ALIASUPDATE` or `FT.ALIASDEL` asks for.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AliasChange {
    /// The name.
    pub alias: String,
    /// The id of the index that has it.
    pub from: Option<u64>,
    /// That of the one that gets it.
    pub to: Option<u64>,
}

/// What a client or a node's configuration asks for.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum StoreRequest {
    /// `STORE CREATE`.
    Create(StoreDefinition),
    /// The directive `store`: creates it, or sets its rules if they are not those configured last.
    Configure(StoreDefinition),
    /// `STORE SET`.
    Set(String, Vec<StoreRule>),
    /// `STORE DROP`.
    Drop(String),
    /// `FT.CREATE`. Release 0.1.0 knows no indexes.
    CreateIndex(IndexDefinition),
    /// `FT.DROPINDEX` or a flush, by the ids.
    DropIndexes(Vec<u64>),
    /// `PLACEMENT SET` with the prefix and its parts, or `PLACEMENT DEL` without those. New in release 0.3.0.
    SetPrefixRule(String, Option<u8>),
    /// `FT.ALTER`: the index with this id gets further arguments, and a new id. New in release 0.3.0.
    AlterIndex(u64, Vec<String>),
    /// New in release 0.3.0.
    MoveAlias(AliasChange),
}

impl StoreRequest {
    /// Whether it has the rule that release 0.1.0 does not know.
    pub fn names_compression(&self) -> bool {
        match self {
            StoreRequest::Create(store) | StoreRequest::Configure(store) => store.rules.compression.is_some(),
            StoreRequest::Set(_, rules) => rules.iter().any(|rule| matches!(rule, StoreRule::Compression(_))),
            _ => false,
        }
    }
}

/// All stores of a cluster. Database 0 always has one.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Stores {
    version: u64,
    by_db: BTreeMap<u8, Store>,
    emptied: BTreeMap<u8, u64>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    indexes: BTreeMap<u64, IndexDefinition>,
    #[serde(default, skip_serializing_if = "PrefixRules::is_empty")]
    prefix_rules: PrefixRules,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    prefix_rules_changed_at: Option<u64>,
}

impl Default for Stores {
    fn default() -> Stores {
        Stores {
            version: 0,
            by_db: [(0, Store::new(DEFAULT_STORE, 0, 0))].into(),
            emptied: BTreeMap::new(),
            indexes: BTreeMap::new(),
            prefix_rules: PrefixRules::default(),
            prefix_rules_changed_at: None,
        }
    }
}

impl Stores {
    /// Those of a new cluster that begins with these rules.
    pub fn with_prefix_rules(prefix_rules: PrefixRules) -> Stores {
        Stores { prefix_rules, ..Stores::default() }
    }

    /// Rises with every change; 0 if there has been none.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// All of them, by database.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Store> {
        self.by_db.values()
    }

    /// The store of a database.
    pub fn of_db(&self, db: u8) -> Option<&Store> {
        self.by_db.get(&db)
    }

    /// The store of this name.
    pub fn named(&self, name: &[u8]) -> Option<&Store> {
        if name == DEFAULT_STORE.as_bytes() {
            return self.of_db(0);
        }
        self.iter().find(|store| store.name.as_bytes() == name)
    }

    /// The version at which a database last began empty, or 0. Keys from before it are void.
    pub fn emptied_at(&self, db: u8) -> u64 {
        self.emptied.get(&db).copied().unwrap_or(0)
    }

    /// The databases that have begun empty after `version`, each with its [`Stores::emptied_at`].
    pub fn emptied_since(&self, version: u64) -> impl Iterator<Item = (u8, u64)> {
        self.emptied.iter().map(|(db, at)| (*db, *at)).filter(move |(_, at)| *at > version)
    }

    /// The last version that has made keys void: the greatest [`Stores::emptied_at`], or that of the prefix rules.
    pub fn last_emptied_at(&self) -> u64 {
        self.emptied.values().copied().max().unwrap_or(0).max(self.prefix_rules_changed_at())
    }

    /// They hold in every database that is spread.
    pub fn prefix_rules(&self) -> &PrefixRules {
        &self.prefix_rules
    }

    /// The version at which a prefix rule last changed, or 0. No key matched it then, so older such keys are void.
    pub fn prefix_rules_changed_at(&self) -> u64 {
        self.prefix_rules_changed_at.unwrap_or(0)
    }

    /// Sets or removes the rule for a prefix that had no keys at `version`.
    pub fn set_prefix_rule(&mut self, prefix: &str, parts: Option<u8>, version: u64) {
        self.prefix_rules.set(prefix, parts);
        self.prefix_rules_changed_at = Some(version);
    }

    /// Raises the version, and returns it.
    pub fn advance(&mut self, by: u64) -> u64 {
        self.version += by;
        self.version
    }

    /// Adds a store, or replaces that of its database.
    pub fn put(&mut self, store: Store) {
        self.by_db.insert(store.db, store);
    }

    /// Removes the store of a database.
    pub fn remove(&mut self, db: u8) {
        self.by_db.remove(&db);
        self.indexes.retain(|_, index| index.db != db);
        self.by_db.entry(0).or_insert_with(|| Store::new(DEFAULT_STORE, 0, self.version));
    }

    /// The search indexes of all databases, by the version that created each.
    pub fn indexes(&self) -> &BTreeMap<u64, IndexDefinition> {
        &self.indexes
    }

    /// The id of the index with this name or alias.
    pub fn index_named(&self, db: u8, name: &[u8]) -> Option<u64> {
        let has_it = |index: &IndexDefinition| {
            index.aliases.iter().chain([&index.name]).any(|it| it.as_bytes() == name)
        };
        self.indexes.iter().find(|(_, index)| index.db == db && has_it(index)).map(|(id, _)| *id)
    }

    /// Makes the change, as far as its indexes exist.
    pub fn move_alias(&mut self, AliasChange { alias, from, to }: &AliasChange) {
        if let Some(index) = from.and_then(|id| self.indexes.get_mut(&id)) {
            index.aliases.retain(|it| it != alias);
        }
        if let Some(index) = to.and_then(|id| self.indexes.get_mut(&id)) {
            index.aliases.insert(index.aliases.partition_point(|it| it < alias), alias.clone());
        }
    }

    /// Adds an index, under the present version.
    pub fn add_index(&mut self, index: IndexDefinition) {
        self.indexes.insert(self.version, index);
    }

    /// Removes those with these ids.
    pub fn remove_indexes(&mut self, ids: &[u64]) {
        self.indexes.retain(|id, _| !ids.contains(id));
    }

    /// Records that a database has begun empty at `version`.
    pub fn note_emptied(&mut self, db: u8, version: u64) {
        self.emptied.insert(db, version);
    }
}

/// Whether a store may have this name. It cannot be taken for a number, and needs no escaping in a URL.
pub fn is_store_name(name: &[u8]) -> bool {
    name.len() <= STORE_NAME_BYTES_MAX
        && name.first().is_some_and(u8::is_ascii_alphabetic)
        && name.iter().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(byte))
}
