//! `REDUCE`. Each primary reduces its own rows, and the client's node merges those states.

use crate::Result;
use crate::arguments::unsupported;
use crate::cell::Cell;
use std::collections::BTreeSet;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Reducer {
    Count,
    Sum,
    Average,
    Least,
    Greatest,
    Distinct,
    CountDistinct,
}

/// What a reducer has seen of one group.
#[derive(Clone, Default)]
pub(super) struct State {
    count: f64,
    /// The sum or the extreme.
    number: f64,
    distinct: BTreeSet<Cell>,
}

impl Reducer {
    pub(super) fn parse(name: &str) -> Result<Reducer> {
        Ok(match name {
            "COUNT" => Reducer::Count,
            "SUM" => Reducer::Sum,
            "AVG" => Reducer::Average,
            "MIN" => Reducer::Least,
            "MAX" => Reducer::Greatest,
            "TOLIST" => Reducer::Distinct,
            "COUNT_DISTINCT" | "COUNT_DISTINCTISH" => Reducer::CountDistinct,
            _ => return unsupported("reducer", name),
        })
    }

    /// Returns the memory that this adds.
    pub(super) fn add(self, state: &mut State, value: &Cell) -> usize {
        match self {
            Reducer::Count => state.count += 1.0,
            Reducer::Distinct | Reducer::CountDistinct
                if !value.is_null() && state.distinct.insert(value.clone()) =>
            {
                return value.memory_bytes();
            }
            _ => value.number().into_iter().for_each(|number| self.add_numbers(state, 1.0, number)),
        }
        0
    }

    /// Adds what [`State::into_cell`] has made.
    pub(super) fn merge(self, state: &mut State, other: &Cell) {
        if let [Cell::Number(count), Cell::Number(number), distinct @ ..] = other.items() {
            self.add_numbers(state, *count, *number);
            state.distinct.extend(distinct.iter().cloned());
        }
    }

    fn add_numbers(self, state: &mut State, count: f64, number: f64) {
        state.number = match self {
            _ if count == 0.0 => return,
            Reducer::Least if state.count > 0.0 => state.number.min(number),
            Reducer::Greatest if state.count > 0.0 => state.number.max(number),
            _ => state.number + number,
        };
        state.count += count;
    }

    pub(super) fn result(self, state: State) -> Cell {
        Cell::Number(match self {
            Reducer::Count => state.count,
            Reducer::Distinct => return Cell::List(state.distinct.into_iter().collect()),
            Reducer::CountDistinct => state.distinct.len() as f64,
            Reducer::Average => state.number / state.count,
            Reducer::Least if state.count == 0.0 => f64::INFINITY,
            Reducer::Greatest if state.count == 0.0 => f64::NEG_INFINITY,
            Reducer::Sum | Reducer::Least | Reducer::Greatest => state.number,
        })
    }
}

impl State {
    pub(super) fn into_cell(self) -> Cell {
        Cell::List([self.count, self.number].map(Cell::Number).into_iter().chain(self.distinct).collect())
    }
}
