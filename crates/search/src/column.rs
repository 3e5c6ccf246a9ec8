//! The columns of a result, and where their values come from.

use crate::Result;
use crate::arguments::{LIST_LEN_MAX, shown};
use crate::query::Query;
use crate::schema::Schema;

/// Every row begins with these: its key, the distance for `KNN`, and what it is sorted by.
pub(crate) const KEY: usize = 0;
pub(crate) const DISTANCE: usize = 1;
pub(crate) const RANK: usize = 2;

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Source {
    Key,
    Score,
    /// From this vector of the query.
    Distance(usize),
    /// The text at a path of the key.
    Path(String),
    /// All values there, as a JSON array.
    Values(String),
    /// A field as it is compared: a number, or a text that may be in lower case.
    Comparable(usize),
    /// A list of all names and values.
    Whole,
    Fused(Fused),
    /// A later step fills it, if any.
    Nothing,
}

/// A score that the merge of `FT.HYBRID` gives a row.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Fused {
    Text,
    Vector,
    Combined,
}

#[derive(Clone, Debug)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) source: Source,
    pub(crate) is_shown: bool,
}

impl Column {
    pub(crate) fn shown(name: &str, source: Source) -> Column {
        Column { name: name.to_owned(), source, is_shown: true }
    }

    pub(crate) fn hidden(source: Source) -> Column {
        Column { name: String::new(), source, is_shown: false }
    }

    /// The first ones of every row.
    pub(crate) fn leading(query: &Query) -> Vec<Column> {
        let distance = query.nearest.map_or(Source::Nothing, |_| Source::Distance(query.targets.len() - 1));
        let mut columns = Vec::with_capacity(2 * (RANK + 1));
        columns.extend([Source::Key, distance, Source::Nothing].map(Column::hidden));
        columns
    }

    /// The distances that the query gives a name.
    pub(crate) fn distances(query: &Query) -> impl Iterator<Item = Column> {
        query
            .targets
            .iter()
            .enumerate()
            .filter_map(|(at, target)| Some(Column::shown(target.name.as_ref()?, Source::Distance(at))))
    }

    /// Adds it, and returns its position.
    pub(crate) fn add_to(self, columns: &mut Vec<Column>) -> Result<usize> {
        if columns.len() >= 2 * LIST_LEN_MAX {
            return Err(format!("a result may have {} fields", 2 * LIST_LEN_MAX));
        }
        columns.iter_mut().filter(|other| other.name == self.name).for_each(|other| other.is_shown = false);
        columns.push(self);
        Ok(columns.len() - 1)
    }
}

impl Source {
    /// What a name stands for. `has_all_values`: as from dialect 3 on.
    pub(crate) fn of(name: &str, schema: &Schema, query: &Query, has_all_values: bool) -> Source {
        let at = |path: &str| {
            if has_all_values && schema.is_json {
                Source::Values(path.to_owned())
            } else {
                Source::Path(path.to_owned())
            }
        };
        let distance = Column::distances(query).find(|it| it.name == name).map(|it| it.source);
        distance.unwrap_or_else(|| match schema.position(name) {
            Some(field) => at(&schema.fields[field].path),
            None if name == "__key" => Source::Key,
            None if schema.is_json && !name.starts_with('$') => Source::Nothing,
            None => at(name),
        })
    }
}

pub(crate) fn unknown_property(name: &str) -> String {
    format!("Property `{}` not loaded nor in schema", shown(name))
}
