//! The arguments of `FT.SEARCH` and `FT.AGGREGATE`.

use crate::Result;
use crate::aggregate::{Clause, Pipeline, plan};
use crate::arguments::{Arguments, shown, unsupported};
use crate::column::{Column, DISTANCE, RANK, Source, unknown_property};
use crate::query::{self, Condition, Options, Query};
use crate::schema::{FieldKind, Schema};
use crate::score::Scorer;
use std::ops::Range;
use std::time::Duration;

/// What a client asks of an index.
#[derive(Debug)]
pub struct Request {
    pub(crate) query: Query,
    pub(crate) scorer: Scorer,
    /// Those of the rows that primaries load.
    pub(crate) columns: Vec<Column>,
    pub(crate) output: Output,
    /// `TIMEOUT`.
    pub timeout: Option<Duration>,
}

#[derive(Debug)]
pub(crate) enum Output {
    Page(Page),
    Aggregate(Pipeline),
}

/// The documents that `FT.SEARCH` returns.
#[derive(Debug)]
pub(crate) struct Page {
    pub(crate) ranks: Range<usize>,
    pub(crate) is_descending: bool,
    pub(crate) has_content: bool,
    /// The last column has them.
    pub(crate) has_scores: bool,
}

/// The options that both commands have.
#[derive(Default)]
struct Common<'a> {
    options: Options<'a>,
    scorer: Scorer,
    timeout: Option<Duration>,
}

impl<'a> Common<'a> {
    fn read(&mut self, option: &str, rest: &mut Arguments<'a>) -> Result<()> {
        match option {
            "VERBATIM" => self.options.is_verbatim = true,
            "PARAMS" => {
                self.options.parameters =
                    rest.items(option, |it| Ok((it.text(option)?, it.bytes(option)?)))?;
            }
            "TIMEOUT" => {
                self.timeout = Some(Duration::from_millis(rest.number(option, 0..=u32::MAX)?.into()))
                    .filter(|it| !it.is_zero());
            }
            "DIALECT" => match rest.text(option)? {
                dialect @ ("1" | "2") => self.options.is_dialect_2 = dialect == "2",
                other => return unsupported("DIALECT", other),
            },
            "SCORER" => match rest.word(option)?.as_str() {
                "BM25" | "BM25STD" => self.scorer = Scorer::Bm25,
                "TFIDF" => self.scorer = Scorer::TfIdf,
                other => return unsupported("SCORER", other),
            },
            _ => return unsupported("option", option),
        }
        Ok(())
    }
}

impl Request {
    /// Reads the arguments of `FT.SEARCH` after the name of the index.
    pub fn search(arguments: &[&[u8]], schema: &Schema) -> Result<Request> {
        let rest = &mut Arguments(arguments);
        let text = rest.bytes("FT.SEARCH")?;
        let mut page = Page { ranks: 0..10, is_descending: false, has_content: true, has_scores: false };
        let (mut common, mut returned, mut sorted_by, mut filters) =
            (Common::default(), None, None, Vec::new());
        while let Some(option) = rest.option() {
            match option.as_str() {
                "NOCONTENT" => page.has_content = false,
                "WITHSCORES" => page.has_scores = true,
                // The total is always exact.
                "WITHCOUNT" => {}
                "LIMIT" => page.ranks = rest.limit()?,
                of @ "RETURN" => returned = Some(rest.named_paths(of)?),
                of @ "INFIELDS" => common.options.fields = rest.items(of, |it| it.text(of))?,
                "FILTER" => filters.push(numeric_filter(rest, schema)?),
                of @ "SORTBY" => {
                    (sorted_by, page.is_descending) = (Some(rest.property(of)?), rest.is_descending());
                }
                other => common.read(other, rest)?,
            }
        }
        let mut query = query::parse(text, schema, &common.options)?;
        if !filters.is_empty() {
            filters.push(query.condition);
            query.condition = Condition::And(filters);
        }

        let mut columns = Column::leading(&query);
        columns[RANK].source = match sorted_by.map(|name| (name, Source::of(name, schema, &query, true))) {
            Some((_, distance @ Source::Distance(_))) => distance,
            Some((name, _)) => {
                Source::Comparable(schema.position(name).ok_or_else(|| unknown_property(name))?)
            }
            None if query.nearest.is_some() => columns[DISTANCE].source.clone(),
            None if page.ranks.is_empty() || query.texts.is_empty() => Source::Nothing,
            None => Source::Score,
        };
        page.is_descending |= columns[RANK].source == Source::Score;
        page.has_content &= returned.as_ref().is_none_or(|it| !it.is_empty());
        let content: Vec<Column> = match returned {
            _ if !page.has_content => Vec::new(),
            Some(all) => all
                .into_iter()
                .map(|(path, name)| Column::shown(name, Source::of(path, schema, &query, false)))
                .collect(),
            None => Column::distances(&query).chain([Column::shown("", Source::Whole)]).collect(),
        };
        content.into_iter().try_for_each(|column| column.add_to(&mut columns).map(drop))?;
        columns.extend(page.has_scores.then(|| Column::hidden(Source::Score)));
        Ok(Request {
            query,
            scorer: common.scorer,
            columns,
            output: Output::Page(page),
            timeout: common.timeout,
        })
    }

    /// The same for `FT.AGGREGATE`.
    pub fn aggregate(arguments: &[&[u8]], schema: &Schema) -> Result<Request> {
        let rest = &mut Arguments(arguments);
        let text = rest.bytes("FT.AGGREGATE")?;
        let (mut common, mut clauses) = (Common::default(), Vec::new());
        while let Some(option) = rest.option() {
            if !Clause::read(&option, rest, &mut clauses)? {
                common.read(&option, rest)?;
            }
        }
        let query = query::parse(text, schema, &common.options)?;
        let (pipeline, columns) = plan(clauses, schema, &query)?;
        Ok(Request {
            query,
            scorer: common.scorer,
            columns,
            output: Output::Aggregate(pipeline),
            timeout: common.timeout,
        })
    }

    /// Whether its scores depend on [`crate::Share::statistics`].
    pub fn needs_statistics(&self) -> bool {
        !self.query.texts.is_empty() && self.columns.iter().any(|column| column.source == Source::Score)
    }
}

fn numeric_filter(rest: &mut Arguments<'_>, schema: &Schema) -> Result<Condition> {
    let name = rest.property("FILTER")?;
    let field = schema.position(name).filter(|at| matches!(schema.fields[*at].kind, FieldKind::Numeric));
    let field = field.ok_or_else(|| format!("FILTER takes a numeric field, not '{}'", shown(name)))?;
    Ok(Condition::Numbers(field, query::range_of(rest.text("FILTER")?, rest.text("FILTER")?)?))
}
