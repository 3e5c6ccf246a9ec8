//! `GROUPBY`. As in Redis, a row with a list belongs to the group of each item.

use super::reducer::{Reducer, State};
use crate::Result;
use crate::cell::{Cell, Row, check_size, memory_bytes};
use crate::column::{Column, Source};
use crate::pace::Pace;
use crate::schema::{Field, FieldKind, Schema};
use crate::segment::Numbers;
use hashbrown::HashTable;
use stdx::Random;

/// About the nanoseconds for each key and reducer of a row, and of a group that is finished.
const ADDING_COST: usize = 15;
const FINISHING_COST: usize = 60;

#[derive(Debug)]
pub(super) struct Grouping {
    pub(super) keys: Vec<usize>,
    pub(super) reducers: Vec<Reducer>,
}

/// See [`Groups::fields`].
pub(super) struct GroupFields {
    pub(super) key: Option<usize>,
    pub(super) arguments: Vec<Option<usize>>,
}

pub(super) struct Groups<'a> {
    grouping: &'a Grouping,
    /// The numbers of the groups, each with its hash. Their keys and states follow each other in that order.
    numbers: HashTable<(u64, usize)>,
    keys: Vec<Cell>,
    states: Vec<State>,
    /// For each key of the present row: which of its items counts.
    items: Vec<usize>,
    /// Stands for the group of the last row.
    pub(super) last: usize,
    seed: u64,
    random: Random,
    bytes: usize,
    bytes_max: usize,
}

impl<'a> Groups<'a> {
    pub(super) fn new(grouping: &'a Grouping, bytes_max: usize, seed: u64) -> Groups<'a> {
        let (numbers, keys, states) = Default::default();
        let (items, random) = (vec![0; grouping.keys.len()], Random::seeded(seed));
        Groups { grouping, numbers, keys, states, items, last: 0, seed, random, bytes: 0, bytes_max }
    }

    pub(super) fn len(&self) -> usize {
        self.numbers.len()
    }

    /// The fields of its key, if it has one, and of its reducers, if [`Groups::add_document`] can read all from columns.
    pub(super) fn fields(&self, loaded: &[Column], schema: &Schema) -> Option<GroupFields> {
        let field = |at: &usize, is_fit: fn(&Field) -> bool| match loaded.get(*at)?.source {
            Source::Comparable(field) => is_fit(&schema.fields[field]).then_some(field),
            _ => None,
        };
        let key = match &self.grouping.keys[..] {
            [] => None,
            [at] => Some(field(at, Field::has_texts)?),
            _ => return None,
        };
        let argument = |reducer: &Reducer| match reducer.columns.first() {
            _ if !reducer.is_arithmetic() => None,
            Some(at) => field(at, |it| matches!(it.kind, FieldKind::Numeric)).map(Some),
            None => Some(None),
        };
        Some(GroupFields {
            key,
            arguments: self.grouping.reducers.iter().map(argument).collect::<Option<_>>()?,
        })
    }

    /// Adds a document without its row, to a group that was once [`Groups::last`].
    #[inline]
    pub(super) fn add_document(&mut self, group: usize, arguments: &[Option<&Numbers>], document: u32) {
        for ((reducer, state), numbers) in
            self.grouping.reducers.iter().zip(&mut self.states[group..]).zip(arguments)
        {
            reducer.add_number(state, numbers.and_then(|it| it.of(document).first().copied()));
        }
    }

    #[inline]
    pub(super) async fn add(&mut self, row: &[Cell], pace: &mut Pace) -> Result<()> {
        let Grouping { keys, reducers } = self.grouping;
        let mut items = std::mem::take(&mut self.items);
        loop {
            let key = keys
                .iter()
                .zip(&items)
                .map(|(at, item)| row[*at].flattened().get(*item).unwrap_or(&Cell::Null));
            let (start, mut cost) = self.states_of(key)?;
            self.last = start;
            for (reducer, state) in reducers.iter().zip(&mut self.states[start..]) {
                self.bytes = self.bytes.saturating_add_signed(reducer.add(state, row, &mut self.random));
                check_size(0, self.bytes, self.bytes_max)?;
                cost += ADDING_COST + reducer.columns.first().map_or(0, |at| row[*at].memory_bytes() / 4);
            }
            pace.spend(cost).await;
            let mut each = keys.iter().zip(&mut items);
            let has_next = each.any(|(at, item)| {
                *item = if *item + 1 < row[*at].items().len() { *item + 1 } else { 0 };
                *item > 0
            });
            if !has_next {
                self.items = items;
                return Ok(());
            }
        }
    }

    /// Adds a group of a primary.
    pub(super) async fn merge(&mut self, row: &[Cell], pace: &mut Pace) -> Result<()> {
        let (key, others) = row.split_at(self.grouping.keys.len());
        let (start, cost) = self.states_of(key.iter())?;
        for ((reducer, state), other) in
            self.grouping.reducers.iter().zip(&mut self.states[start..]).zip(others)
        {
            reducer.merge(state, other, pace).await;
        }
        pace.spend(cost + others.len() * ADDING_COST).await;
        Ok(())
    }

    /// Each with its key, and then what `cell` makes of its states.
    pub(super) async fn into_rows(self, cell: fn(&Reducer, State) -> Cell, pace: &mut Pace) -> Vec<Row> {
        let (len, Grouping { keys, reducers }) = (self.len(), self.grouping);
        let (mut all_keys, mut states, mut rows) =
            (self.keys.into_iter(), self.states.into_iter(), Vec::new());
        for _ in 0..len {
            let cells = reducers.iter().zip(&mut states).map(|(reducer, state)| cell(reducer, state));
            let row: Row = all_keys.by_ref().take(keys.len()).chain(cells).collect();
            pace.spend(FINISHING_COST * (1 + row.len()) + memory_bytes(&row) / 4).await;
            rows.push(row);
        }
        rows
    }

    /// Where the states of a group begin, which may be new, and about the nanoseconds that this took.
    #[inline]
    fn states_of<'c>(&mut self, key: impl Iterator<Item = &'c Cell> + Clone) -> Result<(usize, usize)> {
        let (width, reducers) = (self.grouping.keys.len(), self.grouping.reducers.len());
        let bytes: usize = key.clone().map(Cell::memory_bytes).sum();
        check_size(0, bytes, self.bytes_max)?;
        let hash = key.clone().fold(self.seed, |seed, cell| cell.hash(seed));
        let is_it = |(other, number): &(u64, usize)| {
            *other == hash && key.clone().zip(&self.keys[number * width..]).all(|(a, b)| a == b)
        };
        let number = self.numbers.find(hash, is_it).map_or(self.len(), |it| it.1);
        if number == self.len() {
            self.bytes += bytes + reducers * size_of::<State>() + size_of::<(u64, usize)>();
            check_size(0, self.bytes, self.bytes_max)?;
            self.numbers.insert_unique(hash, (hash, number), |it| it.0);
            self.keys.extend(key.cloned());
            self.states.resize_with(self.states.len() + reducers, State::default);
        }
        Ok((number * reducers, ADDING_COST * (1 + width) + bytes / 4))
    }
}
