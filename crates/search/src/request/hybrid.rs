//! `FT.HYBRID`: a search by words and one by a vector, whose rankings the client's node fuses.

use super::{Common, Order, Output, Request, Selection, Wanted};
use crate::Result;
use crate::aggregate::{Clause, Planner, sort};
use crate::arguments::{Arguments, shown, unsupported};
use crate::cell::{Cell, ROWS_MAX, Row};
use crate::column::{Column, DISTANCE, Fused, KEY, RANK, Source};
use crate::pace::Pace;
use crate::query::{self, Condition, Nearest, Query, Target};
use crate::schema::Schema;
use crate::vector::{EF_MAX, VectorField};

/// The defaults of Redis.
const NEIGHBOURS: usize = 10;
const WINDOW: usize = 20;
const ROWS: usize = 10;
const RANK_CONSTANT: f64 = 60.0;
const WEIGHTS: (f64, f64) = (0.3, 0.7);
/// About the nanoseconds for a row.
const ROW_COST: usize = 100;

#[derive(Debug)]
pub(crate) struct Fusion {
    method: Method,
    /// How many of each ranking count.
    texts: usize,
    vectors: usize,
    field: VectorField,
    is_sorted: bool,
}

#[derive(Clone, Copy, Debug)]
enum Method {
    /// Reciprocal rank fusion, with its constant.
    Ranks(f64),
    /// The weights of the two scores.
    Linear(f64, f64),
}

/// The arguments from `VSIM` up to the steps.
#[derive(Default)]
struct Similarity<'a> {
    field: &'a str,
    vector: &'a [u8],
    count: Option<usize>,
    ef: Option<usize>,
    radius: Option<f64>,
    epsilon: Option<f64>,
    is_exact: bool,
    filter: Option<&'a [u8]>,
    name: Option<&'a str>,
}

impl<'a> Similarity<'a> {
    fn read(rest: &mut Arguments<'a>) -> Result<Similarity<'a>> {
        let mut it = Similarity {
            field: rest.property("VSIM")?,
            vector: rest.bytes("VSIM")?,
            ..Similarity::default()
        };
        if let Some(of) = ["KNN", "RANGE"].into_iter().find(|of| rest.accept(of)) {
            it.read_options(of, rest.list(of)?)?;
            if it.radius.is_some() != (of == "RANGE") {
                return Err("RANGE needs a RADIUS, and KNN takes none".to_owned());
            }
        }
        if rest.accept("FILTER") {
            let has_count = rest.0.first().is_some_and(|it| it.iter().all(u8::is_ascii_digit));
            let mut list = if has_count {
                rest.list("FILTER")?
            } else {
                Arguments(rest.0.split_off(..1).unwrap_or_default())
            };
            it.filter = Some(list.bytes("FILTER")?);
            it.read_options("FILTER", list)?;
        }
        it.name = score_name(rest)?.or(it.name);
        Ok(it)
    }

    fn read_options(&mut self, list: &str, mut rest: Arguments<'a>) -> Result<()> {
        while let Some(option) = rest.option() {
            match option.as_str() {
                of @ "K" => self.count = Some(rest.number(of, 1..=Nearest::COUNT_MAX)?),
                of @ "EF_RUNTIME" => self.ef = Some(rest.number(of, 1..=EF_MAX)?),
                of @ "RADIUS" => self.radius = Some(rest.number(of, 0.0..=f64::INFINITY)?),
                of @ "EPSILON" => self.epsilon = Some(rest.number(of, 0.0..=f64::INFINITY)?),
                of @ "YIELD_SCORE_AS" => self.name = Some(rest.text(of)?),
                of @ "POLICY" => self.is_exact = rest.word(of)?.starts_with("ADHOC"),
                // Hints that nothing needs, as under `KNN`.
                of @ ("SHARD_K_RATIO" | "BATCH_SIZE") => _ = rest.number(of, 0.0..=f64::INFINITY)?,
                other => return unsupported(&format!("option of {list}"), other),
            }
        }
        Ok(())
    }

    fn query(&self, schema: &Schema, common: &Common<'_>) -> Result<Query> {
        let mut query = without_vectors(self.filter.unwrap_or(b"*"), schema, common)?;
        let field =
            schema.position(self.field).ok_or_else(|| format!("Unknown field '{}'", shown(self.field)))?;
        let blob = match self.vector.strip_prefix(b"$").map(str::from_utf8) {
            Some(Ok(name)) => common.options.parameter(name)?,
            _ => self.vector,
        };
        let target = Target { epsilon: self.epsilon, ..Target::new(field, blob, schema)? };
        match self.radius.map(|it| Condition::Within(0, target.kind.rounded(it))) {
            Some(within) => query.condition = Condition::And(vec![query.condition, within], None),
            None => {
                query.nearest = Some(Nearest {
                    count: self.count.unwrap_or(NEIGHBOURS),
                    ef: self.ef,
                    is_exact: self.is_exact,
                });
            }
        }
        Ok(Query { targets: vec![target], ..query })
    }
}

fn score_name<'a>(rest: &mut Arguments<'a>) -> Result<Option<&'a str>> {
    rest.accept("YIELD_SCORE_AS").then(|| rest.text("YIELD_SCORE_AS")).transpose()
}

fn without_vectors(text: &[u8], schema: &Schema, common: &Common<'_>) -> Result<Query> {
    let query = Some(query::parse(text, schema, &common.options)?).filter(|it| it.targets.is_empty());
    query.ok_or_else(|| "in FT.HYBRID, only VSIM takes a vector".to_owned())
}

/// What follows `COMBINE`: the method, the window, and the name of the score.
fn combination<'a>(rest: &mut Arguments<'a>) -> Result<(Method, usize, Option<&'a str>)> {
    let mut method = match rest.word("COMBINE")?.as_str() {
        "RRF" => Method::Ranks(RANK_CONSTANT),
        "LINEAR" => Method::Linear(WEIGHTS.0, WEIGHTS.1),
        other => return unsupported("method of COMBINE", other),
    };
    let (mut list, mut window, mut name) = (rest.list("COMBINE")?, WINDOW, None);
    while let Some(option) = list.option() {
        match (option.as_str(), &mut method) {
            (of @ "CONSTANT", Method::Ranks(it))
            | (of @ "ALPHA", Method::Linear(it, _))
            | (of @ "BETA", Method::Linear(_, it)) => {
                *it = list.number(of, 0.0..=f64::from(u32::MAX))?;
            }
            (of @ "WINDOW", _) => window = list.number(of, 1..=ROWS_MAX / 2)?,
            (of @ "YIELD_SCORE_AS", _) => name = Some(list.text(of)?),
            (other, _) => return unsupported("option of COMBINE", other),
        }
    }
    Ok((method, window, score_name(rest)?.or(name)))
}

impl Request {
    /// Reads the arguments of `FT.HYBRID` after the name of the index.
    pub fn hybrid(arguments: &[&[u8]], schema: &Schema) -> Result<Request> {
        let (rest, mut common, mut text_name) = (&mut Arguments(arguments), Common::default(), None);
        common.options.dialect = 2;
        let text = if rest.accept("SEARCH") {
            rest.bytes("SEARCH")?
        } else {
            return Err("SEARCH must follow the index".to_owned());
        };
        loop {
            match rest.option().ok_or("VSIM must follow SEARCH")?.as_str() {
                "VSIM" => break,
                of @ "YIELD_SCORE_AS" => text_name = Some(rest.text(of)?),
                other => common.read(other, rest)?,
            }
        }
        let similarity = Similarity::read(rest)?;
        let (mut combined, mut clauses, mut is_sorted) =
            ((Method::Ranks(RANK_CONSTANT), WINDOW, None), Vec::new(), true);
        while let Some(option) = rest.option() {
            match option.as_str() {
                "COMBINE" => combined = combination(rest)?,
                "NOSORT" => is_sorted = false,
                other if Clause::read(other, rest, &mut clauses)? => {}
                other => common.read(other, rest)?,
            }
        }
        let (by_text, by_vector) =
            (without_vectors(text, schema, &common)?, similarity.query(schema, &common)?);
        let (method, window, name) = combined;

        // Without `LOAD`, a row shows its key and its score.
        let is_plain = !clauses.iter().any(|it| matches!(it, Clause::Load(_) | Clause::LoadAll));
        let plain = |name: &str, source, is_shown| Column { is_shown, ..Column::shown(name, source) };
        let mut columns: Vec<_> =
            [Source::Key, Source::Distance(0), Source::Score].map(Column::hidden).into();
        columns.extend([
            plain("__key", Source::Key, is_plain),
            plain("__score", Source::Fused(Fused::Combined), is_plain && name.is_none()),
        ]);
        for (name, score) in
            [(text_name, Fused::Text), (similarity.name, Fused::Vector), (name, Fused::Combined)]
        {
            name.map(|name| Column::shown(name, Source::Fused(score)).add_to(&mut columns)).transpose()?;
        }
        // A limit applies to the end, wherever it stands.
        let limit =
            clauses.iter().rposition(|it| matches!(it, Clause::Limit(_))).map(|at| clauses.remove(at));
        clauses.push(limit.unwrap_or(Clause::Limit(0..ROWS)));
        let (pipeline, columns) = Planner::new(schema, &by_text, columns, false).plan(clauses, false)?;

        let vectors = by_vector.nearest.map_or(window, |it| it.count.min(window));
        let fusion = Fusion { method, texts: window, vectors, field: by_vector.targets[0].kind, is_sorted };
        let first =
            |count, source, is_descending| Wanted::First { count, order: Order { source, is_descending } };
        let selections = vec![
            Selection { query: by_text, wanted: first(window, Source::Score, true) },
            Selection { query: by_vector, wanted: first(vectors, Source::Distance(0), false) },
        ];
        Ok(Request {
            fusion: Some(fusion),
            ..common.request(selections, columns, Output::Aggregate(pipeline))
        })
    }
}

impl Fusion {
    /// Makes one row for each key in either ranking. Only those by the vector come with a distance.
    pub(crate) async fn fuse(&self, rows: Vec<Row>, columns: &[Column], pace: &mut Pace) -> Vec<Row> {
        let (mut by_text, mut by_vector): (Vec<_>, Vec<_>) =
            rows.into_iter().partition(|row| row[DISTANCE].is_null());
        sort(&mut by_text, &[(RANK, true)], pace).await;
        sort(&mut by_vector, &[(DISTANCE, false)], pace).await;
        // Each with its two scores, and its part of the combined one.
        let mut all = Vec::new();
        for (rank, row) in (1..).zip(by_text).take(self.texts) {
            let score = row[RANK].number().unwrap_or(0.0);
            all.push((row, [Some(score), None], self.part(rank, |alpha, _| alpha * score)));
        }
        for (rank, row) in (1..).zip(by_vector).take(self.vectors) {
            let score = self.field.similarity(row[DISTANCE].number().unwrap_or(0.0));
            all.push((row, [None, Some(score)], self.part(rank, |_, beta| beta * score)));
        }
        pace.sort(&mut all, |a, b| a.0[KEY].cmp(&b.0[KEY])).await;
        let (mut all, mut rows) = (all.into_iter().peekable(), Vec::new());
        while let Some((mut row, [text, mut vector], mut combined)) = all.next() {
            if let Some((_, [_, more], part)) = all.next_if(|other| other.0[KEY] == row[KEY]) {
                (vector, combined) = (more, combined + part);
            }
            for (cell, column) in row.iter_mut().zip(columns) {
                if let Source::Fused(score) = column.source {
                    *cell = [text, vector, Some(combined)][score as usize].map_or(Cell::Null, Cell::Number);
                }
            }
            row[RANK] = Cell::Number(combined);
            rows.push(row);
            pace.spend(ROW_COST + columns.len()).await;
        }
        if self.is_sorted {
            sort(&mut rows, &[(RANK, true)], pace).await;
        }
        rows
    }

    fn part(&self, rank: u32, weighted: impl Fn(f64, f64) -> f64) -> f64 {
        match self.method {
            Method::Ranks(constant) => 1.0 / (constant + f64::from(rank)),
            Method::Linear(alpha, beta) => weighted(alpha, beta),
        }
    }
}
