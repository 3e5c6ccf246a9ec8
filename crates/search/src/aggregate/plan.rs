//! Reads the clauses of `FT.AGGREGATE`, and gives every name in them its column.

use super::expression::Expression;
use super::groups::Grouping;
use super::pipeline::{Pipeline, Step};
use super::reducer::{Kind, Reducer};
use crate::Result;
use crate::arguments::{Arguments, RANK_MAX};
use crate::column::{Column, KEY, Source, unknown_property};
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
    /// Its columns, and the name of its result.
    Reduce(Kind, Vec<&'a str>, String),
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
                let mut arguments = rest.list(&name)?;
                let words =
                    arguments.0.iter().map(|it| String::from_utf8_lossy(it.strip_prefix(b"@").unwrap_or(it)));
                let generated =
                    format!("__generated_alias{name}{}", words.collect::<Vec<_>>().join(",")).to_lowercase();
                let (kind, columns) = Kind::parse(&name, &mut arguments)?;
                Clause::Reduce(kind, columns, rest.alias()?.map_or(generated, str::to_owned))
            }
            "SORTBY" => {
                let names = rest.items(option, |it| Ok((it.property(option)?, it.is_descending())))?;
                Clause::Sort(names, rest.named_number("MAX", 0..=RANK_MAX)?.filter(|it| *it > 0))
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

pub(crate) struct Planner<'a> {
    schema: &'a Schema,
    query: &'a Query,
    /// Whether `LOAD` gives all values of a path.
    has_all_values: bool,
    /// The columns that are loaded, and then those after each grouping.
    stages: Vec<Vec<Column>>,
    steps: Vec<Step>,
}

impl<'a> Planner<'a> {
    /// Every row has these columns.
    pub(crate) fn new(
        schema: &'a Schema,
        query: &'a Query,
        columns: Vec<Column>,
        has_all_values: bool,
    ) -> Planner<'a> {
        Planner { schema, query, has_all_values, stages: vec![columns], steps: Vec::new() }
    }

    /// The steps, and the columns that they begin with. `is_begun`: primaries may run the first.
    pub(crate) fn plan(
        mut self,
        clauses: Vec<Clause<'_>>,
        is_begun: bool,
    ) -> Result<(Pipeline, Vec<Column>)> {
        let last_limit = clauses.iter().rposition(|it| matches!(it, Clause::Limit(_)));
        let needs_keys = clauses.iter().any(|it| matches!(it, Clause::Reduce(Kind::First { .. }, ..)));
        for (at, clause) in clauses.into_iter().enumerate() {
            self.add(clause, Some(at) < last_limit)?;
        }
        let pipeline = Pipeline::new(self.steps, self.stages.last().cloned().unwrap_or_default(), is_begun);
        let mut loaded = self.stages.swap_remove(0);
        if pipeline.group_width().is_some() && !needs_keys {
            loaded[KEY].source = Source::Nothing;
        }
        Ok((pipeline, loaded))
    }

    fn add(&mut self, clause: Clause<'_>, has_later_limit: bool) -> Result<()> {
        let stage = self.stages.len() - 1;
        match clause {
            Clause::Load(_) | Clause::LoadAll if stage > 0 => {
                return Err("LOAD cannot follow GROUPBY".to_owned());
            }
            Clause::Load(all) => {
                all.into_iter()
                    .try_for_each(|(path, name)| self.load(path, name, self.has_all_values).map(drop))?;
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
            Clause::Reduce(kind, names, name) => {
                let columns = names
                    .iter()
                    .map(|name| self.column(stage.saturating_sub(1), name))
                    .collect::<Result<_>>()?;
                let Some(Step::Group(grouping)) = self.steps.last_mut() else {
                    return Err("REDUCE must follow GROUPBY".to_owned());
                };
                grouping.reducers.push(Reducer { kind, columns });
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
        Expression::parse(text, &mut |name| self.column(self.stages.len() - 1, name))
    }

    /// A field of the schema is loaded when it is first used. As in Redis, it is then as the index has it.
    fn column(&mut self, stage: usize, name: &str) -> Result<usize> {
        let columns = &mut self.stages[stage];
        let has_all = columns.iter().any(|it| it.source == Source::Whole);
        match (columns.iter().rposition(|it| it.name == name && !name.is_empty()), self.schema.position(name))
        {
            // Steps take the first of all values.
            (Some(at), _) => match columns[at].source.clone() {
                Source::Values(path) => Column::hidden(Source::Path(path)).add_to(columns),
                _ => Ok(at),
            },
            (None, Some(field)) if stage == 0 && !has_all => {
                Column::shown(name, Source::Comparable(field)).add_to(columns)
            }
            (None, _) if stage == 0 && (has_all || name == "__key") => self.load(name, name, false),
            _ => Err(unknown_property(name)),
        }
    }

    fn load(&mut self, path: &str, name: &str, has_all_values: bool) -> Result<usize> {
        let is_score =
            |it: &&Column| it.name == path && matches!(it.source, Source::Fused(_) | Source::Score);
        let field = self.schema.position(path).filter(|at| !self.schema.fields[*at].is_normalized());
        let score = self.stages[0].iter().find(is_score).map(|it| it.source.clone());
        let source = score.unwrap_or_else(|| {
            match (Source::of(path, self.schema, self.query, has_all_values), field) {
                (Source::Path(_), Some(field)) => Source::Comparable(field),
                (source, _) => source,
            }
        });
        Column::shown(name, source).add_to(&mut self.stages[0])
    }
}
