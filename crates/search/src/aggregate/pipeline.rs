//! Runs the steps. Primaries take the rows as far as they can alone: through filters, and into groups or a top few.

use super::expression::{Expression, is_true};
use super::reducer::{Reducer, State};
use crate::Result;
use crate::cell::{Cell, Row};
use crate::column::Column;
use std::collections::BTreeMap;
use std::ops::Range;

/// About the nanoseconds that the client's node may take for its steps, which do not yield.
const FINAL_COST_MAX: usize = 500_000_000;
const STEP_COST: usize = 200;
const EXPRESSION_BYTE_COST: usize = 5;
/// Rows beyond a limit are dropped in batches of at least so many.
const DROPPED_MIN: usize = 256;

#[derive(Debug)]
pub(super) enum Step {
    /// And the column of its result.
    Apply(Expression, usize),
    Filter(Expression),
    Group(Grouping),
    /// Each column with whether it descends.
    Sort(Vec<(usize, bool)>),
    Limit(Range<usize>),
}

#[derive(Debug)]
pub(super) struct Grouping {
    pub(super) keys: Vec<usize>,
    pub(super) reducers: Vec<(Reducer, Option<usize>)>,
}

type Groups = BTreeMap<Row, Vec<State>>;

#[derive(Debug)]
pub(crate) struct Pipeline {
    /// The first ones, which take a row at a time at its primary.
    early: Vec<Step>,
    late: Vec<Step>,
    /// Primaries also begin the first late one. Not under `KNN`, where only the merge knows which rows count.
    is_begun: bool,
    /// Those of the result.
    pub(crate) columns: Vec<Column>,
    /// About the nanoseconds for a row.
    pub(crate) row_cost: usize,
}

impl Pipeline {
    pub(super) fn new(
        mut steps: Vec<Step>,
        columns: Vec<Column>,
        has_nearest: bool,
        expression_bytes: usize,
    ) -> Pipeline {
        let row_cost = steps.len() * STEP_COST + expression_bytes * EXPRESSION_BYTE_COST;
        let early = steps
            .iter()
            .take_while(|step| !has_nearest && matches!(step, Step::Apply(..) | Step::Filter(_)))
            .count();
        Pipeline { late: steps.split_off(early), early: steps, is_begun: !has_nearest, columns, row_cost }
    }

    fn begun(&self) -> &[Step] {
        if self.is_begun { &self.late } else { &[] }
    }

    /// How wide the rows are that primaries send, if they are groups.
    pub(crate) fn group_width(&self) -> Option<usize> {
        if let [Step::Group(grouping), ..] = self.begun() {
            Some(grouping.keys.len() + grouping.reducers.len())
        } else {
            None
        }
    }

    /// The result from the rows of all primaries. `total` becomes the number of rows without limits.
    pub(crate) fn finish(&self, mut rows: Vec<Row>, total: &mut usize, bytes_max: usize) -> Result<Vec<Row>> {
        if rows.len() * self.row_cost > FINAL_COST_MAX {
            return Err(format!("{} rows are too many for so many steps", rows.len()));
        }
        let mut bytes = 0;
        for (at, step) in self.late.iter().enumerate() {
            match step {
                Step::Group(grouping) => {
                    let mut groups = Groups::new();
                    for row in rows {
                        if at == 0 && self.is_begun {
                            grouping.merge(&mut groups, row);
                        } else if bytes <= bytes_max {
                            bytes += grouping.add(&mut groups, &row);
                        }
                    }
                    rows = grouping.rows(groups, Reducer::result);
                }
                Step::Sort(order) => sort(&mut rows, order),
                Step::Limit(ranks) => rows = rows.into_iter().take(ranks.end).skip(ranks.start).collect(),
                _ => rows.retain_mut(|row| bytes <= bytes_max && step.passes(row, &mut bytes)),
            }
            if matches!(step, Step::Group(_) | Step::Filter(_)) {
                *total = rows.len();
            }
        }
        crate::cell::check_size(0, bytes, bytes_max).map(|()| rows)
    }
}

impl Step {
    /// Runs one that takes a row at a time.
    fn passes(&self, row: &mut Row, bytes: &mut usize) -> bool {
        if let Step::Apply(expression, column) = self {
            row.resize(row.len().max(column + 1), Cell::Null);
            row[*column] = expression.value(row);
            *bytes += row[*column].memory_bytes();
        }
        !matches!(self, Step::Filter(expression) if !is_true(&expression.value(row)))
    }
}

impl Grouping {
    /// Returns the memory that this adds.
    fn add(&self, groups: &mut Groups, row: &Row) -> usize {
        let mut bytes = 0;
        let states =
            groups.entry(self.keys.iter().map(|at| row[*at].clone()).collect()).or_insert_with_key(|key| {
                bytes = memory_bytes(key) + self.reducers.len() * size_of::<State>();
                vec![State::default(); self.reducers.len()]
            });
        let added = self
            .reducers
            .iter()
            .zip(states)
            .map(|((reducer, at), state)| reducer.add(state, at.map_or(&Cell::Null, |at| &row[at])));
        bytes + added.sum::<usize>()
    }

    fn merge(&self, groups: &mut Groups, mut row: Row) {
        let others = row.split_off(self.keys.len());
        let states = groups.entry(row).or_insert_with(|| vec![State::default(); self.reducers.len()]);
        self.reducers
            .iter()
            .zip(states)
            .zip(&others)
            .for_each(|(((reducer, _), state), other)| reducer.merge(state, other));
    }

    fn rows(&self, groups: Groups, cell: fn(Reducer, State) -> Cell) -> Vec<Row> {
        let cells = |states| {
            self.reducers.iter().zip::<Vec<State>>(states).map(|((reducer, _), state)| cell(*reducer, state))
        };
        groups.into_iter().map(|(key, states)| key.into_iter().chain(cells(states)).collect()).collect()
    }
}

/// Ties go by the first column, which is the key unless the rows are groups.
fn sort(rows: &mut [Row], order: &[(usize, bool)]) {
    rows.sort_by(|a, b| {
        let mut orders = order.iter().map(|(at, descends)| a[*at].order(&b[*at], *descends));
        orders.find(|it| it.is_ne()).unwrap_or_else(|| a.first().cmp(&b.first()))
    });
}

fn memory_bytes(row: &Row) -> usize {
    row.iter().map(Cell::memory_bytes).sum()
}

/// The rows of one primary.
#[derive(Default)]
pub(crate) struct Collector {
    rows: Vec<Row>,
    groups: Groups,
    bytes: usize,
    /// How many have passed the filters.
    pub(crate) passed: usize,
}

impl Collector {
    /// Without a pipeline, it keeps all.
    pub(crate) fn add(&mut self, mut row: Row, pipeline: Option<&Pipeline>, bytes_max: usize) -> Result<()> {
        if !pipeline.iter().flat_map(|it| &it.early).all(|step| step.passes(&mut row, &mut 0)) {
            return Ok(());
        }
        self.passed += 1;
        if let Some([Step::Group(grouping), ..]) = pipeline.map(Pipeline::begun) {
            self.bytes += grouping.add(&mut self.groups, &row);
        } else {
            self.bytes += memory_bytes(&row);
            self.rows.push(row);
            self.keep_first(pipeline, |kept| kept + kept.max(DROPPED_MIN));
        }
        crate::cell::check_size(self.rows.len() + self.groups.len(), self.bytes, bytes_max)
    }

    pub(crate) fn into_rows(mut self, pipeline: Option<&Pipeline>) -> Vec<Row> {
        self.keep_first(pipeline, |kept| kept);
        match pipeline.map(Pipeline::begun) {
            Some([Step::Group(grouping), ..]) => grouping.rows(self.groups, |_, state| state.into_cell()),
            _ => self.rows,
        }
    }

    /// Drops the rows that a limit will, once there are more than `tolerated`.
    fn keep_first(&mut self, pipeline: Option<&Pipeline>, tolerated: fn(usize) -> usize) {
        let (order, ranks) = match pipeline.map(Pipeline::begun) {
            Some([Step::Sort(order), Step::Limit(ranks), ..]) => (&order[..], ranks),
            Some([Step::Limit(ranks), ..]) => (&[][..], ranks),
            _ => return,
        };
        if self.rows.len() > tolerated(ranks.end) {
            sort(&mut self.rows, order);
            self.bytes -= self.rows.drain(ranks.end..).map(|row| memory_bytes(&row)).sum::<usize>();
        }
    }
}
