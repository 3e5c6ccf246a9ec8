//! Runs the steps. Primaries take the rows as far as they can alone: through filters, and into groups or a top few.

use super::expression::Expression;
use super::groups::{Grouping, Groups};
use super::reducer::Reducer;
use crate::Result;
use crate::cell::{Cell, Row, check_size};
use crate::column::{Column, Source};
use crate::pace::Pace;
use crate::request::{Order, Wanted};
use std::ops::Range;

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
pub(crate) struct Pipeline {
    /// The first ones, which take a row at a time at its primary.
    pub(super) early: Vec<Step>,
    late: Vec<Step>,
    /// Primaries also begin the first late one. Not where only the merge knows which rows count, or their scores.
    is_begun: bool,
    /// Those of the result.
    pub(crate) columns: Vec<Column>,
}

impl Pipeline {
    pub(super) fn new(mut steps: Vec<Step>, columns: Vec<Column>, is_begun: bool) -> Pipeline {
        let early =
            steps.iter().take_while(|it| is_begun && matches!(it, Step::Apply(..) | Step::Filter(_))).count();
        Pipeline { late: steps.split_off(early), early: steps, is_begun, columns }
    }

    pub(super) fn begun(&self) -> &[Step] {
        if self.is_begun { &self.late } else { &[] }
    }

    /// Whether every row of a primary is a row of the result.
    pub(crate) fn streams(&self) -> bool {
        self.is_begun && self.late.is_empty()
    }

    /// Which matches a primary has to make rows of, with these columns.
    pub(crate) fn wanted(&self, loaded: &[Column], needs_total: bool) -> Wanted {
        let has_filter = self.early.iter().any(|step| matches!(step, Step::Filter(_)));
        let source =
            |at: usize| loaded.get(at).map(|it| it.source.clone()).filter(|it| *it != Source::Nothing);
        match self.begun() {
            [Step::Limit(ranks), ..] if !has_filter => {
                Wanted::First { count: ranks.end, order: Order::BY_KEY }
            }
            [Step::Limit(_), ..] if !needs_total => Wanted::UntilLimit,
            [Step::Sort(order), Step::Limit(ranks), ..] if !has_filter && order.len() == 1 => {
                let first = |source| Wanted::First {
                    count: ranks.end,
                    order: Order { source, is_descending: order[0].1 },
                };
                source(order[0].0).map_or(Wanted::All, first)
            }
            _ => Wanted::All,
        }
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
    pub(crate) async fn finish(
        &self,
        mut rows: Vec<Row>,
        total: &mut usize,
        bytes_max: usize,
        seed: u64,
        pace: &mut Pace,
    ) -> Result<Vec<Row>> {
        let mut bytes = 0;
        for (at, step) in self.late.iter().enumerate() {
            match step {
                Step::Group(grouping) => {
                    // What the primaries have sent is within their limits.
                    let is_merge = at == 0 && self.is_begun;
                    let mut groups =
                        Groups::new(grouping, if is_merge { usize::MAX } else { bytes_max }, seed);
                    for row in rows {
                        if is_merge {
                            groups.merge(&row, pace).await?;
                        } else {
                            groups.add(&row, pace).await?;
                        }
                    }
                    rows = groups.into_rows(Reducer::result, pace).await;
                    pace.sort(&mut rows, |a, b| a[..grouping.keys.len()].cmp(&b[..grouping.keys.len()]))
                        .await;
                }
                Step::Sort(order) => sort(&mut rows, order, pace).await,
                Step::Limit(ranks) => rows = rows.into_iter().take(ranks.end).skip(ranks.start).collect(),
                _ => {
                    for mut row in std::mem::take(&mut rows) {
                        if step.passes(&mut row, &mut bytes, bytes_max, pace).await? {
                            rows.push(row);
                        }
                    }
                }
            }
            if matches!(step, Step::Group(_) | Step::Filter(_)) {
                *total = rows.len();
            }
        }
        Ok(rows)
    }
}

impl Step {
    /// Runs one that takes a row at a time. `bytes` counts the values that steps have made.
    pub(super) async fn passes(
        &self,
        row: &mut Row,
        bytes: &mut usize,
        bytes_max: usize,
        pace: &mut Pace,
    ) -> Result<bool> {
        match self {
            Step::Apply(expression, column) => {
                row.resize(row.len().max(column + 1), Cell::Null);
                row[*column] = expression.value(row, bytes_max, pace).await?;
                *bytes += row[*column].memory_bytes();
                pace.spend(size_of::<Cell>()).await;
                check_size(0, *bytes, bytes_max).map(|()| true)
            }
            Step::Filter(expression) => expression.holds(row, bytes_max, pace).await,
            _ => Ok(true),
        }
    }
}

/// By columns, each with whether it descends. Ties go by the first column, which is the key unless the rows are groups.
pub(crate) async fn sort(rows: &mut Vec<Row>, order: &[(usize, bool)], pace: &mut Pace) {
    let compare = |a: &Row, b: &Row| {
        let mut orders = order.iter().map(|(at, descends)| a[*at].order(&b[*at], *descends));
        orders.find(|it| it.is_ne()).unwrap_or_else(|| a.first().cmp(&b.first()))
    };
    pace.sort(rows, compare).await;
}
