//! What a part has found: tables, and the limits that were missed.
//!
//! A missed *limit* fails the run. A missed *target* is only printed in bold.

use super::{BASELINE, OURS, progress};
use std::fmt;

/// What a figure is checked against.
#[derive(Clone, Copy)]
pub(super) enum Bound {
    AtLeast(f64),
    AtMost(f64),
    Below(f64),
}

impl Bound {
    fn holds(self, measured: f64) -> bool {
        measured.is_finite()
            && match self {
                Bound::AtLeast(bound) => measured >= bound,
                Bound::AtMost(bound) => measured <= bound,
                Bound::Below(bound) => measured < bound,
            }
    }

    /// Makes the cell bold if its figure misses this bound.
    pub(super) fn mark(self, measured: f64, cell: &mut String) {
        if !self.holds(measured) && !cell.starts_with("**") {
            *cell = format!("**{cell}**");
        }
    }
}

impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Bound::AtLeast(bound) => write!(f, "at least {bound:.2}"),
            Bound::AtMost(bound) => write!(f, "at most {bound:.2}"),
            Bound::Below(bound) => write!(f, "below {bound:.2}"),
        }
    }
}

/// A table; its first row is the head.
pub(super) struct Grid {
    title: String,
    rows: Vec<Vec<String>>,
}

impl Grid {
    pub(super) fn new(title: &str, corner: &str, columns: impl IntoIterator<Item: Into<String>>) -> Grid {
        let head = std::iter::once(corner.to_owned()).chain(columns.into_iter().map(Into::into));
        Grid { title: title.to_owned(), rows: vec![head.collect()] }
    }

    /// Adds a row, and prints it in case the part fails later.
    pub(super) fn push(&mut self, title: impl Into<String>, cells: impl IntoIterator<Item = String>) {
        let row: Vec<String> = std::iter::once(title.into()).chain(cells).collect();
        progress(&row.join(" | "));
        self.rows.push(row);
    }

    /// Adds a row for each server: its name, its figure, that over Valkey's, and the target for ours.
    pub(super) fn push_ratios<'a>(
        &mut self,
        title: &str,
        names: impl Iterator<Item = &'a str>,
        figures: &[f64],
        target: Bound,
    ) {
        for (place, (name, figure)) in names.zip(figures).enumerate() {
            let ratio = figure / figures[BASELINE];
            let (mut cell, mut goal) = (format!("{ratio:.2}x"), String::new());
            if place == OURS {
                target.mark(ratio, &mut cell);
                goal = target.to_string();
            }
            self.push(
                if place == OURS { title } else { "" },
                [name.to_owned(), format!("{figure:.2}"), cell, goal],
            );
        }
    }

    /// Aligned, so that it can be read as it is.
    fn markdown(&self) -> String {
        let width =
            |column| self.rows.iter().filter_map(|row| row.get(column)).map(String::len).fold(3, usize::max);
        let widths: Vec<usize> = (0..self.rows[0].len()).map(width).collect();
        let line = |row: &Vec<String>| {
            let cells = row.iter().zip(&widths).skip(1).map(|(cell, width)| format!(" {cell:>width$} |"));
            format!("| {:<2$} |{}\n", row[0], cells.collect::<String>(), widths[0])
        };
        let mut rule: Vec<String> = widths.iter().map(|width| format!("{:->width$}", ':')).collect();
        rule[0] = "-".repeat(widths[0]);
        let lines = [&self.rows[0], &rule].into_iter().chain(&self.rows[1..]).map(line);
        format!("{}:\n\n{}", self.title, lines.collect::<String>())
    }
}

/// The results of one part.
#[derive(Default)]
pub(super) struct Results {
    pub(super) grids: Vec<Grid>,
    pub(super) notes: Vec<String>,
    /// An SVG image.
    pub(super) plot: Option<String>,
    pub(super) missed: Vec<String>,
}

impl Results {
    /// Checks a figure against a limit.
    pub(super) fn limit(&mut self, what: &str, measured: f64, limit: Bound) {
        if !limit.holds(measured) {
            self.missed.push(format!("{what} is {measured:.2}, and must be {limit}"));
        }
    }

    pub(super) fn markdown(&self) -> String {
        let mut paragraphs: Vec<String> = self.grids.iter().map(Grid::markdown).collect();
        let missed = self.missed.iter().map(|missed| format!("- **Limit missed:** {missed}.\n"));
        let list: String = self.notes.iter().map(|note| format!("- {note}.\n")).chain(missed).collect();
        paragraphs.extend((!list.is_empty()).then_some(list));
        paragraphs.join("\n")
    }
}

/// The middle value; the mean of both for an even number.
pub(super) fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let upper = *values.get(values.len() / 2)?;
    Some(upper.midpoint(values[(values.len() - 1) / 2]))
}

/// The mean of the middle half. It ignores stalls as a median does, but evens out the steps of 10 ms in which
/// Linux reports CPU time.
pub(super) fn midmean(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    let middle = &values[values.len() / 4..values.len() - values.len() / 4];
    middle.iter().sum::<f64>() / middle.len() as f64
}

/// A number with commas between its thousands.
pub(super) fn grouped(number: u64) -> String {
    if number < 1_000 {
        number.to_string()
    } else {
        format!("{},{:03}", grouped(number / 1_000), number % 1_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn averages_ignore_outliers() {
        assert_eq!(median(vec![]), None);
        assert_eq!(median(vec![3.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median(vec![4.0, 1.0, 2.0, 3.0]), Some(2.5));
        assert_eq!(midmean([90.0, 1.0, 2.0, 2.0, 5.0]), 3.0);
    }

    #[test]
    fn a_missed_limit_fails_and_a_missed_target_is_marked() {
        let mut results = Results::default();
        let mut cell = "1.9x".to_owned();
        results.limit("ratio", 2.0, Bound::AtLeast(2.0));
        Bound::AtMost(1.9).mark(1.9, &mut cell);
        assert_eq!((results.missed.len(), cell.as_str()), (0, "1.9x"));
        Bound::AtLeast(2.0).mark(1.9, &mut cell);
        assert_eq!(cell, "**1.9x**");
        results.limit("bytes", 36.0, Bound::Below(36.0));
        results.limit("ratio to nothing", f64::INFINITY, Bound::AtLeast(2.0));
        assert_eq!(results.missed.len(), 2);
        assert!(results.markdown().contains("bytes is 36.00, and must be below 36.00"));
    }
}
