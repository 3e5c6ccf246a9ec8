//! How stores are created, changed and dropped. See `docs/internals/design/0024-stores.md`.
//!
//! A change of rules takes one step. Whatever makes a database begin empty takes two: the database is
//! closed, and opens again when every live member has confirmed that. Changes happen one at a time.

mod prefix_rules;

pub use self::prefix_rules::ClosedPrefix;

use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::sync::Arc;
use stdx::limits::DATABASES_MAX;
use stdx::prefix_rules::PREFIX_RULES_MAX;
use stdx::stores::{DEFAULT_STORE, Placement, Store, StoreDefinition, StoreRequest, Stores};
use stdx::{NodeId, PartitionId};

use super::{ClusterMap, LEAP, Refusal};

/// Results that are kept for their proposers, and to recognise a proposal that comes twice.
const RESULTS_KEPT: usize = 256;
/// Most search indexes, also as release 0.2.0 has it; most bytes of their definitions; and most aliases.
const INDEXES_MAX: usize = 4_096;
const INDEXES_MAX_AT_LEVEL_8: usize = 256;
const DEFINITIONS_BYTES_MAX: usize = 16 << 20;
const ALIASES_MAX: usize = 4_096;

/// An entry of the Raft log that concerns stores.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum StoreCommand {
    /// Begins a change. Refused with [`Refusal::StaleTable`] while a database or prefix is closed.
    Request {
        /// A random number, under which [`ClusterMap::store_result`] has the result.
        ticket: u64,
        /// The change.
        request: StoreRequest,
        /// The proposer's `databases`: a store that names no database gets none below it.
        databases: u16,
    },
    /// No worker of a member uses the closed database or prefix any more.
    Confirm {
        /// [`ClosedDatabase::since`].
        since: u64,
        /// The member.
        node: NodeId,
        /// Partitions of which it is primary, and in which that has no keys.
        empty: Vec<PartitionId>,
    },
    /// Opens the closed database or prefix unchanged. A drop cannot be cancelled.
    Cancel {
        /// [`ClosedDatabase::since`].
        since: u64,
        /// Why.
        reason: StoreError,
    },
}

/// Why a change of stores was not made. Its text is the whole error reply.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum StoreError {
    /// No store has this name.
    Unknown(String),
    /// A store has this name, or the database that was asked for.
    Exists(String, u8),
    /// Every database from this one on has a store or keys.
    NoFreeDatabase(u16),
    /// The store `default` was to be dropped.
    IsDefault,
    /// The placement of a database with keys was to change.
    HasKeys(u8),
    /// Not all primaries have said whether the database is empty.
    Unavailable,
    /// The database has an index of that name.
    IndexExists,
    /// The cluster has as many indexes as it may.
    TooManyIndexes,
    /// The rule for this prefix was to change, and a key in this database has it.
    PrefixHasKeys(String, u8),
    /// Not all primaries have said whether a key has the prefix.
    PrefixUnavailable,
    /// There is no rule for this prefix.
    UnknownPrefix(String),
    /// The cluster has as many prefix rules as it may.
    TooManyPrefixes,
    /// The index or alias is no longer as it was when the request was made.
    IndexChanged,
    /// The cluster has as many aliases as it may.
    TooManyAliases,
}

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StoreError::Unknown(name) => write!(f, "ERR no such store '{name}'"),
            StoreError::Exists(name, db) => write!(f, "ERR store already exists: '{name}' has database {db}"),
            StoreError::NoFreeDatabase(first) => write!(
                f,
                "ERR too many stores: of {DATABASES_MAX} databases, none above the {first} numbered ones is \
                 free; drop a store, or name a database with DB"
            ),
            StoreError::IndexExists => f.write_str("Index already exists"),
            StoreError::TooManyIndexes => write!(
                f,
                "ERR a cluster may have {INDEXES_MAX} indexes, whose definitions have {DEFINITIONS_BYTES_MAX} bytes; during an upgrade from 0.2.0, {INDEXES_MAX_AT_LEVEL_8}"
            ),
            StoreError::TooManyAliases => write!(f, "ERR a cluster may have {ALIASES_MAX} aliases"),
            StoreError::IndexChanged => {
                f.write_str("TRYAGAIN Another client has just changed that index or alias")
            }
            StoreError::IsDefault => write!(f, "ERR the store '{DEFAULT_STORE}' cannot be dropped"),
            StoreError::HasKeys(db) => {
                write!(f, "ERR database {db} has keys: PLACEMENT can change only after FLUSHDB")
            }
            StoreError::Unavailable => {
                f.write_str("CLUSTERDOWN not every primary can confirm that the store's database is empty")
            }
            StoreError::PrefixHasKeys(prefix, db) => write!(
                f,
                "ERR database {db} has keys that begin with {prefix:?}: their rule can change only while there \
                 are none"
            ),
            StoreError::PrefixUnavailable => {
                f.write_str("CLUSTERDOWN not every primary can confirm that no key has the prefix")
            }
            StoreError::UnknownPrefix(prefix) => write!(f, "ERR there is no rule for the prefix {prefix:?}"),
            StoreError::TooManyPrefixes => {
                write!(f, "ERR a cluster may have {PREFIX_RULES_MAX} prefix rules")
            }
        }
    }
}

/// A database between the two steps of a change.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClosedDatabase {
    /// Its number.
    pub db: u8,
    /// The version of the stores that closed it.
    pub since: u64,
    /// The store that it gets if it is empty; `None` if its store has been dropped.
    pub next: Option<Store>,
    /// Members that have not confirmed yet.
    pub members: BTreeSet<NodeId>,
    /// Partitions that are not known to be empty yet.
    pub partitions: BTreeSet<PartitionId>,
    ticket: u64,
    /// Set if any free database will do.
    search: Option<Search>,
}

/// The search for a free database.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Search {
    first: u16,
    /// Those that turned out to have keys.
    occupied: Vec<u8>,
}

/// The part of the map that concerns stores.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct StoreTable {
    #[serde(serialize_with = "Stores::serialize", deserialize_with = "shared_stores")]
    stores: Arc<Stores>,
    closed: Option<ClosedDatabase>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    closed_prefix: Option<ClosedPrefix>,
    results: VecDeque<(u64, Result<(), StoreError>)>,
}

fn shared_stores<'de, D: serde::Deserializer<'de>>(input: D) -> Result<Arc<Stores>, D::Error> {
    Stores::deserialize(input).map(Arc::new)
}

impl StoreTable {
    pub(super) fn is_untouched(&self) -> bool {
        self.stores.version() == 0 && self.results.is_empty() && self.stores.prefix_rules().is_empty()
    }

    /// The ticket of the change that is between its two steps.
    fn under_way(&self) -> Option<u64> {
        self.closed.as_ref().map(|it| it.ticket).or(self.closed_prefix.as_ref().map(|it| it.ticket))
    }

    /// The members and partitions that the change which began at `since` waits for.
    fn awaited(&mut self, since: u64) -> Option<(&mut BTreeSet<NodeId>, &mut BTreeSet<PartitionId>)> {
        match (&mut self.closed, &mut self.closed_prefix) {
            (Some(it), _) if it.since == since => Some((&mut it.members, &mut it.partitions)),
            (_, Some(it)) if it.since == since => Some((&mut it.members, &mut it.partitions)),
            _ => None,
        }
    }

    /// The stores, under their next version.
    fn edit(&mut self) -> &mut Stores {
        let stores = Arc::make_mut(&mut self.stores);
        stores.advance(1);
        stores
    }

    fn create_index(
        &mut self,
        index: &stdx::stores::IndexDefinition,
        len_max: usize,
    ) -> Result<(), StoreError> {
        if self.stores.index_named(index.db, index.name.as_bytes()).is_some() {
            return Err(StoreError::IndexExists);
        } else if self.stores.indexes().len() >= len_max || !self.has_room_for(&index.arguments) {
            return Err(StoreError::TooManyIndexes);
        }
        self.edit().add_index(index.clone());
        Ok(())
    }

    /// The indexes of release 0.2.0 always have.
    fn has_room_for(&self, arguments: &[String]) -> bool {
        let all = self.stores.indexes().values().flat_map(|it| &it.arguments).chain(arguments);
        all.map(String::len).sum::<usize>() <= DEFINITIONS_BYTES_MAX
    }

    fn alter_index(&mut self, id: u64, added: &[String]) -> Result<(), StoreError> {
        let mut index = self.stores.indexes().get(&id).ok_or(StoreError::IndexChanged)?.clone();
        if !self.has_room_for(added) {
            return Err(StoreError::TooManyIndexes);
        }
        index.arguments.extend_from_slice(added);
        let stores = self.edit();
        stores.remove_indexes(&[id]);
        stores.add_index(index);
        Ok(())
    }

    fn move_alias(&mut self, change: &stdx::stores::AliasChange) -> Result<(), StoreError> {
        let indexes = self.stores.indexes();
        let index =
            change.to.or(change.from).and_then(|id| indexes.get(&id)).ok_or(StoreError::IndexChanged)?;
        if self.stores.index_named(index.db, change.alias.as_bytes()) != change.from {
            return Err(StoreError::IndexChanged);
        } else if change.from.is_none()
            && indexes.values().map(|it| it.aliases.len()).sum::<usize>() >= ALIASES_MAX
        {
            return Err(StoreError::TooManyAliases);
        }
        self.edit().move_alias(change);
        Ok(())
    }

    /// Records the result of a request, unless it goes on with a second step.
    fn conclude(&mut self, ticket: u64, result: Result<(), StoreError>) {
        if self.under_way().is_none() {
            self.results.truncate(RESULTS_KEPT - 1);
            self.results.push_front((ticket, result));
        }
    }
}

impl ClusterMap {
    /// The stores.
    pub fn stores(&self) -> &Arc<Stores> {
        &self.store_table.stores
    }

    /// The database that no command may use now.
    pub fn closed_database(&self) -> Option<&ClosedDatabase> {
        self.store_table.closed.as_ref()
    }

    /// Whether a change is between its two steps, so that no other can begin.
    pub fn is_changing_stores(&self) -> bool {
        self.store_table.under_way().is_some()
    }

    /// Which partition has a key.
    pub fn layout(&self) -> stdx::Layout {
        let prefix = self.closed_prefix().map(|it| &*it.prefix);
        stdx::Layout::new(self.partitions, self.stores(), self.closed_database().map(|it| it.db), prefix)
    }

    /// How a recent request has ended, if it has.
    pub fn store_result(&self, ticket: u64) -> Option<&Result<(), StoreError>> {
        self.store_table.results.iter().find(|(other, _)| *other == ticket).map(|(_, result)| result)
    }

    /// Returns whether anything has changed.
    pub(super) fn change_stores(&mut self, command: &StoreCommand) -> Result<bool, Refusal> {
        match command {
            StoreCommand::Request { ticket, request, databases } => {
                let under_way = self.store_table.under_way();
                if under_way == Some(*ticket) || self.store_result(*ticket).is_some() {
                    return Ok(false);
                }
                if under_way.is_some() {
                    return Err(Refusal::StaleTable);
                }
                let result = self.begin_store_change(*ticket, request, *databases);
                self.store_table.conclude(*ticket, result);
            }
            StoreCommand::Confirm { since, node, empty } => {
                let Some((members, partitions)) = self.store_table.awaited(*since) else { return Ok(false) };
                let confirmed = empty.iter().filter(|id| partitions.remove(id)).count();
                return Ok(members.remove(node) || confirmed > 0);
            }
            StoreCommand::Cancel { since, reason } if self.closed_prefix().is_some() => {
                return Ok(self.cancel_prefix_rule(*since, reason));
            }
            StoreCommand::Cancel { since, reason } => {
                let closed = self.store_table.closed.take_if(|it| it.since == *since && it.next.is_some());
                let Some(ClosedDatabase { db, next: Some(next), ticket, search, .. }) = closed else {
                    return Ok(false);
                };
                self.store_table.edit();
                let result = match (search, reason) {
                    (Some(mut search), StoreError::HasKeys(_)) => {
                        search.occupied.push(db);
                        self.find_database(ticket, next, search)
                    }
                    _ => Err(reason.clone()),
                };
                self.store_table.conclude(ticket, result);
            }
        }
        Ok(true)
    }

    /// Whether a change waits for no more confirmations. A member that is down serves nothing by its old map.
    fn is_confirmed(&self, members: &BTreeSet<NodeId>, partitions: &BTreeSet<PartitionId>) -> bool {
        let is_awaited = |node| self.members.get(node).is_some_and(super::Member::is_alive);
        partitions.is_empty() && !members.iter().any(is_awaited)
    }

    /// Takes the second step once all have confirmed.
    pub(super) fn open_confirmed(&mut self) {
        self.open_confirmed_prefix();
        let is_confirmed =
            self.closed_database().is_some_and(|it| self.is_confirmed(&it.members, &it.partitions));
        let Some(closed) = self.store_table.closed.take_if(|_| is_confirmed) else { return };
        let next = closed.next.map(|store| Store { home: self.choose_home(&store), ..store });
        let stores = self.store_table.edit();
        stores.note_emptied(closed.db, closed.since);
        next.into_iter().for_each(|store| stores.put(store));
        self.store_table.conclude(closed.ticket, Ok(()));
    }

    /// See [`ClusterMap::begin_anew`].
    pub(super) fn leap_stores(&mut self) {
        self.store_table.edit().advance(LEAP);
    }

    fn begin_store_change(
        &mut self,
        ticket: u64,
        request: &StoreRequest,
        databases: u16,
    ) -> Result<(), StoreError> {
        let stores = Arc::clone(self.stores());
        let named =
            |name: &str| stores.named(name.as_bytes()).ok_or_else(|| StoreError::Unknown(name.to_owned()));
        let exists = |store: &Store| Err(StoreError::Exists(store.name.clone(), store.db));
        match request {
            StoreRequest::Create(definition) | StoreRequest::Configure(definition) => {
                let StoreDefinition { name, db, rules } = definition.clone();
                let configured = matches!(request, StoreRequest::Configure(_)).then(|| rules.clone());
                if let Ok(store) = named(&name) {
                    return if configured.is_none() || db.is_some_and(|db| db != store.db) {
                        exists(store)
                    } else if store.configured == configured {
                        Ok(())
                    } else {
                        self.put_store(ticket, Store { rules, configured, ..store.clone() })
                    };
                }
                let store = Store { rules, configured, ..Store::new(&name, 0, stores.version() + 1) };
                let Some(db) = db else {
                    return self.find_database(ticket, store, Search { first: databases, occupied: vec![] });
                };
                match stores.of_db(db) {
                    Some(other) if other.name != DEFAULT_STORE => exists(other),
                    _ => self.put_store(ticket, Store { db, ..store }),
                }
            }
            StoreRequest::Set(name, changes) => {
                let store = named(name)?.clone();
                self.put_store(ticket, Store { rules: store.rules.with(changes), ..store })
            }
            StoreRequest::CreateIndex(index) => {
                let is_upgraded = self.feature_level() >= super::FeatureLevel::V0_3;
                self.store_table
                    .create_index(index, if is_upgraded { INDEXES_MAX } else { INDEXES_MAX_AT_LEVEL_8 })
            }
            StoreRequest::AlterIndex(id, added) => self.store_table.alter_index(*id, added),
            StoreRequest::MoveAlias(change) => self.store_table.move_alias(change),
            StoreRequest::DropIndexes(ids) => {
                self.store_table.edit().remove_indexes(ids);
                Ok(())
            }
            StoreRequest::SetPrefixRule(prefix, parts) => self.close_prefix(ticket, prefix, *parts),
            StoreRequest::Drop(name) if name == DEFAULT_STORE => Err(StoreError::IsDefault),
            StoreRequest::Drop(name) => {
                let db = named(name)?.db;
                self.store_table.edit().remove(db);
                self.close_database(ticket, db, None, None)
            }
        }
    }

    /// Puts a store in force: at once, unless its keys would be elsewhere.
    fn put_store(&mut self, ticket: u64, store: Store) -> Result<(), StoreError> {
        let home = self.stores().of_db(store.db).and_then(|former| former.home);
        if home.is_some() != (store.rules.placement == Placement::Together) {
            return self.close_database(ticket, store.db, Some(store), None);
        }
        self.store_table.edit().put(Store { home, ..store });
        Ok(())
    }

    /// Tries the database that has been free for longest.
    fn find_database(&mut self, ticket: u64, store: Store, search: Search) -> Result<(), StoreError> {
        let stores = self.stores();
        let is_free = |db: &u8| {
            u16::from(*db) >= search.first && stores.of_db(*db).is_none() && !search.occupied.contains(db)
        };
        let db = (0..=u8::MAX).filter(is_free).min_by_key(|db| stores.emptied_at(*db));
        let db = db.ok_or(StoreError::NoFreeDatabase(search.first))?;
        self.close_database(ticket, db, Some(Store { db, ..store }), Some(search))
    }

    fn close_database(
        &mut self,
        ticket: u64,
        db: u8,
        next: Option<Store>,
        search: Option<Search>,
    ) -> Result<(), StoreError> {
        let partitions = match next {
            Some(_) => self.partitions_with_data().ok_or(StoreError::Unavailable)?,
            None => BTreeSet::new(),
        };
        let members = self.serving_members();
        let since = self.store_table.edit().version();
        self.store_table.closed =
            Some(ClosedDatabase { db, since, next, members, partitions, ticket, search });
        Ok(())
    }

    /// The partitions that may have keys; `None` if one of them is unavailable.
    fn partitions_with_data(&self) -> Option<BTreeSet<PartitionId>> {
        let with_data = self.iter().filter(|(_, it)| it.primary.is_some() || it.is_lost);
        let partitions: BTreeSet<PartitionId> = with_data.map(|(id, _)| id).collect();
        (!self.unavailable().any(|id| partitions.contains(&id))).then_some(partitions)
    }

    fn serving_members(&self) -> BTreeSet<NodeId> {
        self.members.values().filter(|it| it.is_alive() && !it.is_witness()).map(|it| it.node).collect()
    }

    /// A partition without another store, at the primary with the fewest stores.
    fn choose_home(&self, store: &Store) -> Option<PartitionId> {
        let homes: Vec<PartitionId> = self.stores().iter().filter_map(|other| other.home).collect();
        let load = |id: &PartitionId| {
            let at_primary = homes.iter().filter(|home| self.primary_of(**home) == self.primary_of(*id));
            (at_primary.count(), homes.iter().filter(|home| *home == id).count())
        };
        let is_together = store.rules.placement == Placement::Together;
        self.iter().map(|(id, _)| id).filter(|_| is_together).min_by_key(load)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::member;
    use super::*;
    use crate::MapCommand;
    use stdx::stores::{StoreRule, StoreRules};

    pub(super) fn cluster(members: u64) -> ClusterMap {
        let mut map = ClusterMap::default();
        map.apply(&MapCommand::bootstrap(1, 4, 1));
        for node in 1..=members {
            map.apply(&MapCommand::Register { member: member(node, 1) });
        }
        map
    }

    fn definition(name: &str, ttl_seconds: u64) -> StoreDefinition {
        let rules = StoreRules { ttl_seconds, ..StoreRules::default() };
        StoreDefinition { name: name.to_owned(), db: None, rules }
    }

    pub(super) fn ask(map: &mut ClusterMap, ticket: u64, request: StoreRequest) -> Option<Refusal> {
        map.apply(&MapCommand::Stores(StoreCommand::Request { ticket, request, databases: 254 })).refused
    }

    #[test]
    fn a_change_waits_for_live_members_and_happens_once() {
        let (mut map, create) = (cluster(2), StoreRequest::Create(definition("a", 0)));
        assert_eq!(
            [1, 1, 2].map(|it| ask(&mut map, it, create.clone())),
            [None, None, Some(Refusal::StaleTable)]
        );
        let since = map.closed_database().expect("closed").since;
        map.apply(&MapCommand::Stores(StoreCommand::Confirm { since, node: NodeId(1), empty: vec![] }));
        assert_eq!(map.store_result(1), None);
        let text = serde_json::to_string(&map).expect("plain data");
        assert_eq!(serde_json::from_str::<ClusterMap>(&text).expect("its own text"), map);
        map.apply(&MapCommand::NodesDown(vec![(NodeId(2), 1)]));
        ask(&mut map, 1, create);
        assert_eq!((map.store_result(1), map.stores().emptied_at(254)), (Some(&Ok(())), since));
    }

    #[test]
    fn databases_with_keys_are_passed_over_until_none_is_left() {
        let mut map = cluster(1);
        ask(&mut map, 1, StoreRequest::Create(definition("a", 0)));
        for expected in [254, 255] {
            let &ClosedDatabase { db, since, .. } = map.closed_database().expect("closed");
            assert_eq!(db, expected);
            map.apply(&MapCommand::Stores(StoreCommand::Cancel { since, reason: StoreError::HasKeys(db) }));
        }
        assert_eq!(map.store_result(1), Some(&Err(StoreError::NoFreeDatabase(254))));
        assert_eq!(map.stores().last_emptied_at(), 0);
    }

    #[test]
    fn a_configuration_overrides_store_set_only_when_it_has_changed() {
        let mut map = cluster(0);
        let configure = |ttl| StoreRequest::Configure(definition("a", ttl));
        let set = StoreRequest::Set("a".to_owned(), vec![StoreRule::TtlSeconds(2)]);
        for (ticket, (request, ttl)) in
            (1..).zip([(configure(1), 1), (set, 2), (configure(1), 2), (configure(3), 3)])
        {
            ask(&mut map, ticket, request);
            assert_eq!(map.stores().named(b"a").map(|it| it.rules.ttl_seconds), Some(ttl));
        }
    }
}
