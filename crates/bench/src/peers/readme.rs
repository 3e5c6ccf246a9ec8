//! The README's tables: a full cache, one node beside the default cluster, and that cluster at a distance.
//!
//! Their cells are copied from `docs/internals/performance.md`, so each part can be measured alone and
//! the two pages cannot disagree.

use super::document::block;
use harness::Result;

const REQUESTS: [&str; 4] = ["GET", "SET", "GET, pipeline 16", "SET, pipeline 16"];
const HEAD: &str = "| request | one node: requests a second | one node: CPU time | Valkey | \
                    default cluster: CPU time | Valkey with a replica |\n|---|--:|--:|--:|--:|--:|\n";

const DISTANCE_HEAD: &str =
    "| requests a second | default cluster, nodes 1 ms apart | one Valkey, 1 ms away |\n|---|--:|--:|\n";

/// The README with the figures of `performance`, the text of `docs/internals/performance.md`.
pub(super) fn updated(mut readme: String, performance: &str) -> Result<String> {
    let full =
        full_table(&rows(&performance[block(performance, "full")?])).ok_or("full lacks its first rows")?;
    readme.replace_range(block(&readme, "full")?, &full);
    let strings = rows(&performance[block(performance, "strings")?]);
    let cluster = rows(&performance[block(performance, "cluster")?]);
    let mut table = format!("\n{HEAD}");
    for request in REQUESTS {
        let one_node = one_node_cells(&strings, request).ok_or(format!("strings has no row {request}"))?;
        let cluster = cluster_cells(&cluster, request).unwrap_or_else(|| "not measured | -".to_owned());
        table += &format!("| {request} | {one_node} | {cluster} |\n");
    }
    table += &distance_table(&rows(&performance[block(performance, "distance")?]));
    readme.replace_range(block(&readme, "summary")?, &(table + "\n"));
    Ok(readme)
}

/// The rows with default threads, which come first. Each of ours is followed by Valkey's.
fn full_table(rows: &[Vec<&str>]) -> Option<String> {
    const HEAD: &str =
        "| full cache | CPU time per SET | per GET | keys held | misses |\n|---|--:|--:|--:|--:|\n";
    const TITLES: [&str; 4] =
        ["HyperCache, one node", "Valkey", "HyperCache, three nodes", "Valkey with a replica"];
    let line = |(title, row): (&str, &Vec<&str>)| match row[..] {
        [_, _, set, get, _, _, keys, misses, _] => {
            Some(format!("| {title} | {set} us | {get} us | {keys} | {misses} |\n"))
        }
        _ => None,
    };
    let lines: String = TITLES.into_iter().zip(rows.get(2..6)?).map(line).collect::<Option<_>>()?;
    Some(format!("\n{HEAD}{lines}\n"))
}

/// The rates at 1 ms, if they are measured. Rows of latencies have a cell less.
fn distance_table(rows: &[Vec<&str>]) -> String {
    let line = |row: &Vec<&str>| match row[..] {
        ["1 ms", request, ours, valkey, _, _] => Some(format!("| {request} | {ours} | {valkey} |\n")),
        _ => None,
    };
    let lines: String = rows.iter().filter_map(line).collect();
    if lines.is_empty() { lines } else { format!("\n{DISTANCE_HEAD}{lines}") }
}

/// The cells of a Markdown table, without emphasis.
fn rows(text: &str) -> Vec<Vec<&str>> {
    let lines = text.lines().filter_map(|line| line.strip_prefix('|'));
    lines.map(|line| line.split('|').map(|cell| cell.trim_matches([' ', '*'])).collect()).collect()
}

/// From cells such as `1,326 (2.07x), 0.75 us`.
fn one_node_cells(rows: &[Vec<&str>], request: &str) -> Option<String> {
    let [_, ours, valkey, ..] = rows.iter().find(|row| row[0] == request)?[..] else { return None };
    let (thousands, _) = ours.split_once(' ')?;
    Some(format!("{thousands},000 | {} | {}", ours.split_once(", ")?.1, valkey.split_once(", ")?.1))
}

/// A request has a row for each server, of which only the first names it.
fn cluster_cells(rows: &[Vec<&str>], request: &str) -> Option<String> {
    let rows = &rows[rows.iter().position(|row| row[0] == request)?..];
    let cpu_us = |server: &str| rows.iter().find(|row| row.get(1) == Some(&server))?.get(2);
    Some(format!("{} us | {} us", cpu_us("HyperCache")?, cpu_us("Valkey")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_readme_has_the_figures_of_the_performance_page() {
        let root = harness::context::repository_root();
        let read = |name| std::fs::read_to_string(root.join(name)).expect("it is committed");
        let expected =
            updated(read("README.md"), &read("docs/internals/performance.md")).expect("both have markers");
        assert_eq!(read("README.md"), expected);
    }

    #[test]
    fn a_bold_cell_is_read_too() {
        let rows = rows("| GET | **1,326 (1.07x), 0.75 us** | 1,240, 0.80 us |");
        assert_eq!(one_node_cells(&rows, "GET").as_deref(), Some("1,326,000 | 0.75 us | 0.80 us"));
    }
}
