//! `REDUCE`. Each primary reduces its own rows, and the client's node merges those states.

use crate::Result;
use crate::arguments::{Arguments, unsupported};
use crate::cell::{Cell, memory_bytes};
use crate::column::KEY;
use crate::pace::Pace;
use std::collections::BTreeSet;
use stdx::Random;

/// As in Redis.
const SAMPLE_MAX: usize = 1_000;
/// About the nanoseconds to put a value into a set.
const INSERTION_COST: usize = 150;

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Kind {
    Count,
    Sum,
    Average,
    Least,
    Greatest,
    Deviation,
    Quantile(f64),
    Distinct,
    CountDistinct,
    /// By its second column, which may descend, and then by the key.
    First {
        is_descending: bool,
    },
    Sample(usize),
}

/// What a reducer is, and the columns that it reads.
#[derive(Debug)]
pub(super) struct Reducer {
    pub(super) kind: Kind,
    pub(super) columns: Vec<usize>,
}

/// What a reducer has seen of one group.
#[derive(Default)]
pub(super) struct State {
    count: f64,
    /// The sum or the extreme; for a deviation, the mean.
    number: f64,
    more: More,
}

#[derive(Default)]
enum More {
    #[default]
    Nothing,
    /// The sum of the squared distances from the mean.
    Squares(f64),
    /// All, in little-endian bytes.
    Numbers(Vec<[u8; 8]>),
    /// Distinct values. A sample has each in a list behind a random number, and keeps the least.
    Set(BTreeSet<Cell>),
    /// What it is ordered by, the key, and the value.
    First(Box<[Cell; 3]>),
}

impl Kind {
    /// Also gives the names of its columns.
    pub(super) fn parse<'a>(name: &str, rest: &mut Arguments<'a>) -> Result<(Kind, Vec<&'a str>)> {
        let wrong = || format!("wrong number of arguments for the reducer {name}");
        let mut names =
            Vec::from_iter((!rest.0.is_empty() && name != "COUNT").then(|| rest.property(name)).transpose()?);
        let kind = match name {
            "COUNT" => Kind::Count,
            "SUM" => Kind::Sum,
            "AVG" => Kind::Average,
            "MIN" => Kind::Least,
            "MAX" => Kind::Greatest,
            "STDDEV" => Kind::Deviation,
            "QUANTILE" => {
                let share = rest.number(name, 0.0..=1.0)?;
                // The resolution of an estimate, which nothing needs.
                (!rest.0.is_empty()).then(|| rest.number(name, 1..=u32::MAX)).transpose()?;
                Kind::Quantile(share)
            }
            "TOLIST" => Kind::Distinct,
            "COUNT_DISTINCT" | "COUNT_DISTINCTISH" => Kind::CountDistinct,
            "FIRST_VALUE" => {
                names.extend(rest.accept("BY").then(|| rest.property("BY")).transpose()?);
                Kind::First { is_descending: rest.is_descending() }
            }
            "RANDOM_SAMPLE" => Kind::Sample(rest.number(name, 0..=SAMPLE_MAX)?),
            _ => return unsupported("reducer", name),
        };
        if rest.0.is_empty() && names.is_empty() == (kind == Kind::Count) {
            Ok((kind, names))
        } else {
            Err(wrong())
        }
    }
}

impl Reducer {
    /// Whether [`Reducer::add_number`] can take the place of [`Reducer::add`].
    pub(super) fn is_arithmetic(&self) -> bool {
        matches!(
            self.kind,
            Kind::Count | Kind::Sum | Kind::Average | Kind::Least | Kind::Greatest | Kind::Deviation
        )
    }

    #[inline]
    pub(super) fn add_number(&self, state: &mut State, number: Option<f64>) {
        match number {
            Some(number) => self.add_numbers(state, 1.0, number, 0.0),
            None => state.count += f64::from(self.kind == Kind::Count),
        }
    }

    /// Returns the memory that this adds.
    #[inline]
    pub(super) fn add(&self, state: &mut State, row: &[Cell], random: &mut Random) -> isize {
        let cell = |nth: usize| self.columns.get(nth).map_or(&Cell::Null, |at| &row[*at]);
        let values = cell(0).flattened().iter().filter(|it| !it.is_null());
        match self.kind {
            Kind::Count => state.count += 1.0,
            Kind::Distinct | Kind::CountDistinct => return values.map(|it| self.insert(state, it)).sum(),
            Kind::Sample(_) if cell(0).is_null() => {}
            Kind::Sample(_) => {
                return self.insert(
                    state,
                    &Cell::List([Cell::Number(random.next_u64() as f64), cell(0).clone()].into()),
                );
            }
            Kind::First { .. } => {
                return self.keep_first(state, [cell(1), row.get(KEY).unwrap_or(&Cell::Null), cell(0)]);
            }
            Kind::Quantile(_) => {
                let numbers = state.numbers();
                let before = size_of_val(&numbers[..]);
                numbers.extend(values.filter_map(Cell::number).map(f64::to_le_bytes));
                return (size_of_val(&numbers[..]) - before).cast_signed();
            }
            _ => values.filter_map(Cell::number).for_each(|number| self.add_numbers(state, 1.0, number, 0.0)),
        }
        0
    }

    /// Adds what [`State::into_cell`] has made.
    pub(super) async fn merge(&self, state: &mut State, other: &Cell, pace: &mut Pace) {
        let [Cell::Number(count), Cell::Number(number), more @ ..] = other.items() else { return };
        match (self.kind, more) {
            (Kind::Deviation, [Cell::Number(squares)]) => self.add_numbers(state, *count, *number, *squares),
            (Kind::Quantile(_), [Cell::Text(numbers)]) => {
                state.numbers().extend_from_slice(numbers.as_chunks().0);
            }
            (Kind::First { .. }, [by, key, value]) => _ = self.keep_first(state, [by, key, value]),
            _ => {
                self.add_numbers(state, *count, *number, 0.0);
                for value in more {
                    self.insert(state, value);
                    pace.spend(INSERTION_COST).await;
                }
            }
        }
    }

    /// By the method of Chan, Golub and LeVeque for a deviation.
    #[inline]
    fn add_numbers(&self, state: &mut State, count: f64, number: f64, squares: f64) {
        state.number = match self.kind {
            _ if count == 0.0 => return,
            Kind::Least if state.count > 0.0 => state.number.min(number),
            Kind::Greatest if state.count > 0.0 => state.number.max(number),
            Kind::Deviation => {
                let (step, share) = (number - state.number, count / (state.count + count));
                state.more = More::Squares(state.squares() + squares + step * step * state.count * share);
                state.number + step * share
            }
            _ => state.number + number,
        };
        state.count += count;
    }

    fn insert(&self, state: &mut State, value: &Cell) -> isize {
        if !matches!(state.more, More::Set(_)) {
            state.more = More::Set(BTreeSet::new());
        }
        let More::Set(set) = &mut state.more else { return 0 };
        let added = if set.insert(value.clone()) { value.memory_bytes() } else { 0 };
        let dropped =
            matches!(self.kind, Kind::Sample(len) if set.len() > len).then(|| set.pop_last()).flatten();
        added.cast_signed() - dropped.map_or(0, |it| it.memory_bytes()).cast_signed()
    }

    fn keep_first(&self, state: &mut State, new: [&Cell; 3]) -> isize {
        let is_descending = self.kind == Kind::First { is_descending: true };
        let former = if let More::First(former) = &state.more { &former[..] } else { &[] };
        if !former.is_empty()
            && new[0].order(&former[0], is_descending).then_with(|| new[1].cmp(&former[1])).is_ge()
        {
            return 0;
        }
        let new = Box::new(new.map(Cell::clone));
        let added = memory_bytes(&*new).cast_signed() - memory_bytes(former).cast_signed();
        state.more = More::First(new);
        added
    }

    pub(super) fn result(&self, state: State) -> Cell {
        Cell::Number(match (self.kind, state.more) {
            (Kind::Distinct, More::Set(set)) => return Cell::List(set.into_iter().collect()),
            (Kind::Sample(_), More::Set(set)) => {
                return Cell::List(set.iter().filter_map(|it| it.items().last().cloned()).collect());
            }
            (Kind::Distinct | Kind::Sample(_), _) => return Cell::List([].into()),
            (_, More::First(first)) => return first[2].clone(),
            (_, More::Set(set)) => set.len() as f64,
            (_, More::Squares(squares)) => (squares / (state.count - 1.0).max(1.0)).sqrt(),
            (Kind::Quantile(share), More::Numbers(mut all)) if !all.is_empty() => {
                let rank = ((share * all.len() as f64).ceil() as usize).saturating_sub(1);
                let order =
                    |a: &[u8; 8], b: &[u8; 8]| f64::from_le_bytes(*a).total_cmp(&f64::from_le_bytes(*b));
                f64::from_le_bytes(*all.select_nth_unstable_by(rank, order).1)
            }
            (Kind::Count, _) => state.count,
            (Kind::Average | Kind::Quantile(_), _) => state.number / state.count,
            (Kind::Least, _) if state.count == 0.0 => f64::INFINITY,
            (Kind::Greatest, _) if state.count == 0.0 => f64::NEG_INFINITY,
            _ => state.number,
        })
    }
}

impl State {
    pub(super) fn into_cell(self) -> Cell {
        let more = match self.more {
            More::Nothing => Vec::new(),
            More::Squares(squares) => vec![Cell::Number(squares)],
            More::Numbers(numbers) => vec![Cell::of_text(numbers.as_flattened())],
            More::Set(set) => set.into_iter().collect(),
            More::First(first) => first.to_vec(),
        };
        Cell::List([self.count, self.number].map(Cell::Number).into_iter().chain(more).collect())
    }

    fn squares(&self) -> f64 {
        if let More::Squares(squares) = self.more { squares } else { 0.0 }
    }

    fn numbers(&mut self) -> &mut Vec<[u8; 8]> {
        if !matches!(self.more, More::Numbers(_)) {
            self.more = More::Numbers(Vec::new());
        }
        let More::Numbers(numbers) = &mut self.more else { unreachable!("it was just set") };
        numbers
    }
}
