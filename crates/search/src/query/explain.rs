//! `FT.EXPLAIN`: a query as a tree, in the notation of Redis.

use super::{Condition, Matching, Pattern, Proximity, Query};
use crate::schema::Schema;
use stdx::geo::area::Shape;

struct Explainer<'a> {
    query: &'a Query,
    schema: &'a Schema,
    lines: Vec<String>,
    depth: usize,
}

/// Its lines.
pub(crate) fn explain(query: &Query, schema: &Schema) -> Vec<String> {
    let mut explainer = Explainer { query, schema, lines: Vec::new(), depth: 0 };
    match query.nearest.zip(query.targets.last()) {
        None => explainer.condition(&query.condition),
        Some((nearest, target)) => {
            explainer.block("VECTOR {", |it| it.condition(&query.condition));
            let (field, name) =
                (&schema.fields[target.field].name, target.name.as_deref().unwrap_or_default());
            explainer
                .append(&format!(" => {{K={} nearest vectors in @{field}, AS `{name}`}}", nearest.count));
        }
    }
    explainer.lines
}

impl Explainer<'_> {
    fn condition(&mut self, condition: &Condition) {
        let name = |field: &usize| &self.schema.fields[*field].name;
        match condition {
            Condition::All => self.line("<WILDCARD>"),
            Condition::Or(parts) if parts.is_empty() => self.line("<empty>"),
            Condition::Or(parts) => self.group("UNION {", parts),
            Condition::And(parts, Some(Proximity::Phrase { .. })) => self.group("EXACT {", parts),
            Condition::And(parts, near) => {
                self.group("INTERSECT {", parts);
                if let Some(Proximity::Near { slop, is_in_order }) = near {
                    self.append(&format!(
                        " => {{ $slop: {}; $inorder: {is_in_order}; }}",
                        slop.cast_signed()
                    ));
                }
            }
            Condition::Not(inner) => self.block("NOT{", |it| it.condition(inner)),
            Condition::Optional(inner) => self.block("OPTIONAL{", |it| it.condition(inner)),
            Condition::Weighted(weight, inner) => {
                self.condition(inner);
                self.append(&format!(" => {{ $weight: {weight}; }}"));
            }
            Condition::Term(at) => {
                let term = &self.query.terms[*at];
                let fields =
                    term.fields.as_ref().map(|all| all.iter().map(|it| &name(it)[..]).collect::<Vec<_>>());
                // A long list would be repeated for every word.
                let fields = fields
                    .map_or_else(String::new, |all| format!("@{}:", crate::arguments::shown(all.join("|"))));
                self.line(&(fields + &notation(&term.pattern)));
            }
            Condition::Tags(field, tags) => {
                self.block(&format!("TAG:@{} {{", name(field)), |it| {
                    tags.iter().for_each(|tag| it.line(&notation(tag)));
                });
            }
            Condition::Numbers(field, range) => {
                self.line(&format!(
                    "NUMERIC {{{:.6} <= @{} <= {:.6}}}",
                    range.start(),
                    name(field),
                    range.end()
                ));
            }
            Condition::Inside(field, area) => {
                let (Shape::Circle { radius } | Shape::Box { width: radius, .. }) = area.shape;
                let (longitude, latitude) = (area.center.longitude, area.center.latitude);
                self.line(&format!("GEO {}:{{{longitude:.6},{latitude:.6} --> {radius:.6} m}}", name(field)));
            }
            Condition::Missing(field) => self.line(&format!("ISMISSING{{{}}}", name(field))),
            Condition::Within(target, radius) => {
                let field = name(&self.query.targets[*target].field);
                self.line(&format!(
                    "VECTOR {{Vectors that are within {radius} distance radius in @{field}}}"
                ));
            }
            Condition::Keys(keys) => self.line(&format!("IDS {{{} keys}}", keys.len())),
        }
    }

    fn group(&mut self, head: &str, parts: &[Condition]) {
        self.block(head, |it| parts.iter().for_each(|part| it.condition(part)));
    }

    fn block(&mut self, head: &str, inner: impl FnOnce(&mut Self)) {
        self.line(head);
        self.depth += 1;
        inner(self);
        self.depth -= 1;
        self.line("}");
    }

    fn line(&mut self, text: &str) {
        self.lines.push("  ".repeat(self.depth) + text);
    }

    fn append(&mut self, text: &str) {
        self.lines.last_mut().into_iter().for_each(|line| line.push_str(text));
    }
}

fn notation(Pattern { text, matching }: &Pattern) -> String {
    match matching {
        Matching::Exact => text.clone(),
        Matching::Stem(_) => format!("+{text}(expanded)"),
        Matching::Prefix => format!("PREFIX{{{text}*}}"),
        Matching::Suffix => format!("SUFFIX{{*{text}}}"),
        Matching::Infix => format!("INFIX{{*{text}*}}"),
        Matching::Fuzzy(_) => format!("FUZZY{{{text}}}"),
        Matching::Wildcard => format!("WILDCARD{{{text}}}"),
    }
}
