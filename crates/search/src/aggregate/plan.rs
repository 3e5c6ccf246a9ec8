//! Reads the clauses of `FT.AGGREGATE`, and gives every name in them its column.

use super::expression::Expression;
use super::pipeline::{Grouping, Pipeline, Step};
use super::reducer::Reducer;
use crate::Result;
use crate::arguments::{Arguments, RANK_MAX};
use crate::column::{Column, Source, unknown_property};
use crate::query::Query;
use crate::schema::Schema;
use std::ops::Range;

const CLAUSES_MAX: usize = 128;
/// As in Redis, a `SORTBY` without `MAX` or `LIMIT` keeps so many.
const SORTED_DEFAULT: usize = 10;

pub(crate) enum Clause<'a> {
    Load(Vec<(&'a str, &'a str)>),
    LoadAll,
    AddScores,
    Apply(&'a str, &'a str),
    Filter(&'a str),
    Group(Vec<&'a str>),
    /// Its argument, and the name of its result.
    Reduce(Reducer, Option<&'a str>, String),
    /// Each name with whether it descends, and `MAX`.
    Sort(Vec<(&'a str, bool)>, Option<usize>),
    Limit(Range<usize>),
}

impl<'a> Clause<'a> {
    /// False if the option begins none.
    pub(crate) fn read(
        option: &str,
        rest: &mut Arguments<'a>,
        clauses: &mut Vec<Clause<'a>>,
    ) -> Result<bool> {
        clauses.push(match option {
            "LOAD" if rest.accept("*") => Clause::LoadAll,
            "LOAD" => Clause::Load(rest.named_paths(option)?),
            "ADDSCORES" => Clause::AddScores,
            "APPLY" => {
                let expression = rest.text(option)?;
                Clause::Apply(expression, rest.alias()?.unwrap_or(expression))
            }
            "FILTER" => Clause::Filter(rest.text(option)?),
            "GROUPBY" => Clause::Group(rest.items(option, |it| it.property(option))?),
            "REDUCE" => {
                let name = rest.word(option)?;
                let (reducer, arguments) =
                    (Reducer::parse(&name)?, rest.items(&name, |it| it.property(option))?);
                if arguments.len() != usize::from(reducer != Reducer::Count) {
                    return Err(format!("wrong number of arguments for the reducer {name}"));
                }
                let generated = || format!("__generated_alias{name}{}", arguments.concat()).to_lowercase();
                Clause::Reduce(
                    reducer,
                    arguments.first().copied(),
                    rest.alias()?.map_or_else(generated, str::to_owned),
                )
            }
            "SORTBY" => {
                let names = rest.items(option, |it| Ok((it.property(option)?, it.is_descending())))?;
                Clause::Sort(
                    names,
                    rest.accept("MAX")
                        .then(|| rest.number("MAX", 0..=RANK_MAX))
                        .transpose()?
                        .filter(|it| *it > 0),
                )
            }
            "LIMIT" => Clause::Limit(rest.limit()?),
            _ => return Ok(false),
        });
        if clauses.len() > CLAUSES_MAX {
            Err(format!("an aggregation may have {CLAUSES_MAX} steps"))
        } else {
            Ok(true)
        }
    }
}

struct Planner<'a> {
    schema: &'a Schema,
    query: &'a Query,
    /// The columns that are loaded, and then those after each grouping.
    stages: Vec<Vec<Column>>,
    steps: Vec<Step>,
    expression_bytes: usize,
}

/// The steps, and the columns that they begin with.
pub(crate) fn plan(
    clauses: Vec<Clause<'_>>,
    schema: &Schema,
    query: &Query,
) -> Result<(Pipeline, Vec<Column>)> {
    let loaded = Column::leading(query).into_iter().chain(Column::distances(query)).collect();
    let mut planner = Planner { schema, query, stages: vec![loaded], steps: Vec::new(), expression_bytes: 0 };
    let last_limit = clauses.iter().rposition(|it| matches!(it, Clause::Limit(_)));
    for (at, clause) in clauses.into_iter().enumerate() {
        planner.add(clause, Some(at) < last_limit)?;
    }
    let Planner { mut stages, steps, expression_bytes, .. } = planner;
    let columns = stages.last().cloned().unwrap_or_default();
    Ok((Pipeline::new(steps, columns, query.nearest.is_some(), expression_bytes), stages.swap_remove(0)))
}

impl Planner<'_> {
    fn add(&mut self, clause: Clause<'_>, has_later_limit: bool) -> Result<()> {
        let stage = self.stages.len() - 1;
        match clause {
            Clause::Load(_) | Clause::LoadAll if stage > 0 => {
                return Err("LOAD cannot follow GROUPBY".to_owned());
            }
            Clause::Load(all) => {
                all.into_iter().try_for_each(|(path, name)| self.load(path, name).map(drop))?;
            }
            Clause::LoadAll => _ = Column::shown("", Source::Whole).add_to(&mut self.stages[0])?,
            Clause::AddScores => _ = Column::shown("__score", Source::Score).add_to(&mut self.stages[0])?,
            Clause::Apply(text, name) => {
                let expression = self.expression(text)?;
                self.steps.push(Step::Apply(
                    expression,
                    Column::shown(name, Source::Nothing).add_to(&mut self.stages[stage])?,
                ));
            }
            Clause::Filter(text) => self.expression(text).map(|it| self.steps.push(Step::Filter(it)))?,
            Clause::Group(names) => {
                let keys = names.iter().map(|name| self.column(stage, name)).collect::<Result<_>>()?;
                self.steps.push(Step::Group(Grouping { keys, reducers: Vec::new() }));
                self.stages.push(names.iter().map(|name| Column::shown(name, Source::Nothing)).collect());
            }
            Clause::Reduce(reducer, argument, name) => {
                let argument = argument.map(|name| self.column(stage.saturating_sub(1), name)).transpose()?;
                let Some(Step::Group(grouping)) = self.steps.last_mut() else {
                    return Err("REDUCE must follow GROUPBY".to_owned());
                };
                grouping.reducers.push((reducer, argument));
                Column::shown(&name, Source::Nothing).add_to(&mut self.stages[stage])?;
            }
            Clause::Sort(names, most) => {
                let order = names
                    .into_iter()
                    .map(|(name, descends)| Ok((self.column(stage, name)?, descends)))
                    .collect::<Result<_>>()?;
                // In Redis, a LIMIT right before it belongs to it.
                let limit = self.steps.pop_if(|step| matches!(step, Step::Limit(_)));
                let most = most.or((!has_later_limit && limit.is_none()).then_some(SORTED_DEFAULT));
                self.steps.extend(
                    [Some(Step::Sort(order)), most.map(|most| Step::Limit(0..most)), limit]
                        .into_iter()
                        .flatten(),
                );
            }
            Clause::Limit(ranks) => self.steps.push(Step::Limit(ranks)),
        }
        Ok(())
    }

    fn expression(&mut self, text: &str) -> Result<Expression> {
        self.expression_bytes += text.len();
        Expression::parse(text, &mut |name| self.column(self.stages.len() - 1, name))
    }

    /// A field of the schema is loaded when it is first used.
    fn column(&mut self, stage: usize, name: &str) -> Result<usize> {
        let columns = &self.stages[stage];
        let has_all = columns.iter().any(|it| it.source == Source::Whole);
        match columns.iter().rposition(|it| it.is_shown && it.name == name) {
            Some(at) => Ok(at),
            None if stage == 0 && (has_all || self.schema.position(name).is_some()) => self.load(name, name),
            None => Err(unknown_property(name)),
        }
    }

    fn load(&mut self, path: &str, name: &str) -> Result<usize> {
        Column::shown(name, Source::of(path, self.schema, self.query, true)).add_to(&mut self.stages[0])
    }
}
