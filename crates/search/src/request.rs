//! The arguments of `FT.SEARCH`, `FT.AGGREGATE` and `FT.TAGVALS`.

mod hybrid;

use self::hybrid::Fusion;
use crate::Result;
use crate::aggregate::{Clause, Pipeline, Planner};
use crate::arguments::{Arguments, shown, unsupported};
use crate::column::{Column, DISTANCE, RANK, Source, unknown_property};
use crate::cursor::Cursor;
use crate::highlight::Highlighting;
use crate::query::{self, Condition, Nearest, Options, Query};
use crate::schema::{FieldKind, Schema};
use crate::score::Scorer;
use crate::text::Language;
use std::ops::Range;
use std::time::Duration;

const DIALECT_MAX: u8 = 4;
/// Of `INKEYS`.
const KEYS_MAX: usize = 32 * 1024;
/// As in Redis.
const TANH_FACTOR_DEFAULT: f64 = 4.0;

/// What a client asks of an index.
#[derive(Debug)]
pub struct Request {
    /// One; for `FT.HYBRID`, that by words and that by a vector.
    pub(crate) selections: Vec<Selection>,
    pub(crate) fusion: Option<Fusion>,
    pub(crate) scorer: Scorer,
    pub(crate) tanh_factor: f64,
    /// Those of the rows that primaries load.
    pub(crate) columns: Vec<Column>,
    /// From dialect 3 on, a path of a JSON document gives an array.
    pub(crate) has_all_values: bool,
    pub(crate) output: Output,
    /// `WITHCURSOR`, before its first row.
    pub cursor: Option<Cursor>,
    /// `TIMEOUT`.
    pub timeout: Option<Duration>,
}

#[derive(Debug)]
pub(crate) struct Selection {
    pub(crate) query: Query,
    /// Unless the query has `KNN`.
    pub(crate) wanted: Wanted,
}

impl Selection {
    /// Its `KNN`, or the like of that for a range that is sorted by distance.
    pub(crate) fn nearest(&self) -> Option<Nearest> {
        match self.wanted {
            Wanted::Nearest(count) => Some(Nearest { count, ef: None, is_exact: true }),
            _ => self.query.nearest,
        }
    }
}

/// Which matches become rows.
#[derive(PartialEq, Debug)]
pub(crate) enum Wanted {
    First {
        count: usize,
        order: Order,
    },
    /// So many with the least distance, which every match has, from the only vector of the query.
    Nearest(usize),
    /// In the order of their keys, until enough have passed the filters.
    UntilLimit,
    All,
}

/// Ties go by the keys.
#[derive(PartialEq, Debug)]
pub(crate) struct Order {
    pub(crate) source: Source,
    pub(crate) is_descending: bool,
}

impl Order {
    pub(crate) const BY_KEY: Order = Order { source: Source::Nothing, is_descending: false };
    const BY_DISTANCE: Order = Order { source: Source::Distance(0), is_descending: false };
}

#[derive(Debug)]
pub(crate) enum Output {
    Page(Page),
    Aggregate(Pipeline),
    /// Those of this field.
    Tags(usize),
}

/// The documents that `FT.SEARCH` returns.
#[derive(Debug, Default)]
pub(crate) struct Page {
    pub(crate) ranks: Range<usize>,
    pub(crate) is_descending: bool,
    pub(crate) has_content: bool,
    /// The last column has them.
    pub(crate) has_scores: bool,
    pub(crate) has_sort_keys: bool,
    pub(crate) highlighting: Highlighting,
}

/// The options that all queries have.
#[derive(Default)]
pub(crate) struct Common<'a> {
    pub(crate) options: Options<'a>,
    pub(crate) scorer: Scorer,
    tanh_factor: Option<f64>,
    /// `WITHCOUNT` or `WITHOUTCOUNT`.
    needs_total: Option<bool>,
    timeout: Option<Duration>,
}

impl<'a> Common<'a> {
    pub(crate) fn read(&mut self, option: &str, rest: &mut Arguments<'a>) -> Result<()> {
        match option {
            "VERBATIM" => self.options.is_verbatim = true,
            "NOSTOPWORDS" => self.options.keeps_stop_words = true,
            "INORDER" => self.options.is_in_order = true,
            "SLOP" => self.options.slop = rest.slop()?,
            "LANGUAGE" => self.options.language = Some(Language::parse(rest.text(option)?)?),
            "INFIELDS" => self.options.fields = rest.items(option, |it| it.text(option))?,
            "PARAMS" => {
                self.options.parameters =
                    rest.items(option, |it| Ok((it.text(option)?, it.bytes(option)?)))?;
            }
            "DIALECT" => self.options.dialect = rest.number(option, 1..=DIALECT_MAX)?,
            "WITHCOUNT" | "WITHOUTCOUNT" => self.needs_total = Some(option == "WITHCOUNT"),
            "SCORER" => self.scorer = Scorer::parse(&rest.word(option)?)?,
            "BM25STD_TANH_FACTOR" => self.tanh_factor = Some(rest.number(option, 1.0..=10_000.0)?),
            "TIMEOUT" => {
                self.timeout = Some(Duration::from_millis(rest.number(option, 0..=u32::MAX)?.into()))
                    .filter(|it| !it.is_zero());
            }
            _ => return unsupported("option", option),
        }
        Ok(())
    }

    pub(crate) fn has_all_values(&self) -> bool {
        self.options.dialect >= 3
    }

    pub(crate) fn request(
        &self,
        selections: Vec<Selection>,
        columns: Vec<Column>,
        output: Output,
    ) -> Request {
        Request {
            selections,
            fusion: None,
            scorer: self.scorer,
            tanh_factor: self.tanh_factor.unwrap_or(TANH_FACTOR_DEFAULT),
            columns,
            has_all_values: self.has_all_values(),
            output,
            cursor: None,
            timeout: self.timeout,
        }
    }
}

impl Request {
    /// Reads the arguments of `FT.SEARCH` after the name of the index.
    pub fn search(arguments: &[&[u8]], schema: &Schema) -> Result<Request> {
        let rest = &mut Arguments(arguments);
        let text = rest.bytes("FT.SEARCH")?;
        let mut page = Page { ranks: 0..10, has_content: true, ..Page::default() };
        let (mut common, mut returned, mut sorted_by, mut filters) =
            (Common::default(), None, None, Vec::new());
        while let Some(option) = rest.option() {
            match option.as_str() {
                "NOCONTENT" => page.has_content = false,
                "WITHSCORES" => page.has_scores = true,
                "WITHSORTKEYS" => page.has_sort_keys = true,
                "LIMIT" => page.ranks = rest.limit()?,
                of @ "RETURN" => returned = Some(rest.named_paths(of)?),
                of @ ("FILTER" | "GEOFILTER" | "INKEYS") => filters.push(filter(of, rest, schema)?),
                of @ ("HIGHLIGHT" | "SUMMARIZE") => page.highlighting.read(of, rest, schema)?,
                of @ "SORTBY" => {
                    (sorted_by, page.is_descending) = (Some(rest.property(of)?), rest.is_descending());
                }
                other => common.read(other, rest)?,
            }
        }
        let mut query = query::parse(text, schema, &common.options)?;
        if !filters.is_empty() {
            filters.push(query.condition);
            query.condition = Condition::And(filters, None);
        }

        let mut columns = Column::leading(&query);
        columns[RANK].source = match sorted_by.map(|name| (name, Source::of(name, schema, &query, false))) {
            Some((_, distance @ Source::Distance(_))) => distance,
            Some((name, _)) => {
                Source::Comparable(schema.position(name).ok_or_else(|| unknown_property(name))?)
            }
            None if query.nearest.is_some() => columns[DISTANCE].source.clone(),
            None if page.ranks.is_empty() || query.terms.is_empty() && schema.score_path.is_none() => {
                Source::Nothing
            }
            None => Source::Score,
        };
        if common.scorer == Scorer::Bm25Norm
            && page.has_scores
            && sorted_by.is_some()
            && query.nearest.is_none()
        {
            return Err("the scores of BM25STD.NORM are not supported together with SORTBY".to_owned());
        }
        page.is_descending |= columns[RANK].source == Source::Score;
        page.has_content &= returned.as_ref().is_none_or(|it| !it.is_empty());
        page.has_sort_keys &= sorted_by.is_some();
        let column =
            |(path, name)| Column::shown(name, Source::of(path, schema, &query, common.has_all_values()));
        let content: Vec<Column> = match returned {
            _ if !page.has_content => Vec::new(),
            Some(all) => all.into_iter().map(column).collect(),
            None => Column::distances(&query).chain([Column::shown("", Source::Whole)]).collect(),
        };
        content.into_iter().try_for_each(|column| column.add_to(&mut columns).map(drop))?;
        columns.extend(page.has_scores.then(|| Column::hidden(Source::Score)));
        let order = Order { source: columns[RANK].source.clone(), is_descending: page.is_descending };
        let count = if page.ranks.is_empty() { 0 } else { page.ranks.end };
        let wanted = if query.is_one_range() && order == Order::BY_DISTANCE {
            columns[DISTANCE].source = order.source;
            Wanted::Nearest(count)
        } else {
            Wanted::First { count, order }
        };
        Ok(common.request(vec![Selection { query, wanted }], columns, Output::Page(page)))
    }

    /// The same for `FT.AGGREGATE`.
    pub fn aggregate(arguments: &[&[u8]], schema: &Schema) -> Result<Request> {
        let rest = &mut Arguments(arguments);
        let text = rest.bytes("FT.AGGREGATE")?;
        let (mut common, mut clauses, mut cursor) = (Common::default(), Vec::new(), None);
        while let Some(option) = rest.option() {
            if option == "WITHCURSOR" {
                cursor = Some(Cursor::parse(rest)?);
            } else if !Clause::read(&option, rest, &mut clauses)? {
                common.read(&option, rest)?;
            }
        }
        let query = query::parse(text, schema, &common.options)?;
        let leading = Column::leading(&query).into_iter().chain(Column::distances(&query)).collect();
        let is_begun = query.nearest.is_none() && common.scorer != Scorer::Bm25Norm;
        let (pipeline, columns) =
            Planner::new(schema, &query, leading, common.has_all_values()).plan(clauses, is_begun)?;
        let needs_total = common.needs_total.unwrap_or(common.options.dialect < DIALECT_MAX);
        let streams = cursor.is_some() && pipeline.streams();
        let wanted = if streams { Wanted::UntilLimit } else { pipeline.wanted(&columns, needs_total) };
        let request = common.request(vec![Selection { query, wanted }], columns, Output::Aggregate(pipeline));
        Ok(Request { cursor: cursor.map(|it| if streams { it.streaming() } else { it }), ..request })
    }

    /// The same for `FT.TAGVALS`.
    pub fn tags(arguments: &[&[u8]], schema: &Schema) -> Result<Request> {
        let name = Arguments(arguments).text("FT.TAGVALS")?;
        let field = schema.position(name).ok_or("No such field")?;
        if !matches!(schema.fields[field].kind, FieldKind::Tag { .. }) {
            return Err("Not a tag field".to_owned());
        }
        Ok(Common::default().request(Vec::new(), vec![Column::hidden(Source::Nothing)], Output::Tags(field)))
    }

    /// Whether its scores depend on [`crate::Share::statistics`].
    pub fn needs_statistics(&self) -> bool {
        self.selections.first().is_some_and(|it| !it.query.terms.is_empty())
            && self.scorer.needs_statistics()
            && self.columns.iter().any(|column| column.source == Source::Score)
    }
}

fn filter(option: &str, rest: &mut Arguments<'_>, schema: &Schema) -> Result<Condition> {
    if option == "INKEYS" {
        return Ok(Condition::Keys(rest.counted(option, KEYS_MAX)?.iter().map(|key| key.to_vec()).collect()));
    }
    let name = rest.property(option)?;
    match (option, schema.position(name).map(|at| (at, schema.fields[at].kind))) {
        ("FILTER", Some((field, FieldKind::Numeric))) => {
            Ok(Condition::Numbers(field, query::range_of(rest.text(option)?, rest.text(option)?)?))
        }
        ("GEOFILTER", Some((field, FieldKind::Geo))) => Ok(Condition::Inside(field, query::area_of(rest)?)),
        _ => Err(format!(
            "{option} takes a {} field, not '{}'",
            if option == "FILTER" { "numeric" } else { "GEO" },
            shown(name)
        )),
    }
}
