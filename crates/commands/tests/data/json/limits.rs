//! Each limit is named in its error, and a command that exceeds one changes nothing.

use super::{ask, run};
use crate::harness::{Cluster, render};
use commands::json::path::{Path, Work};
use store::json::text;
use store::json::{Builder, DOCUMENT_BYTES_MAX, Json, Limit};

#[track_caller]
fn check_refused(cluster: &mut Cluster, words: &[&str], limit: &str) {
    let (reply, effects) = run(cluster, words);
    assert!(render(&reply).starts_with(&format!("(error) ERR {limit} limit exceeded")), "{}", render(&reply));
    assert!(effects.is_empty());
}

fn nested(levels: usize) -> String {
    "[".repeat(levels) + &"]".repeat(levels)
}

#[test]
fn depth() {
    let (cluster, innermost) = (&mut Cluster::new(1), &format!("${}", "[0]".repeat(127)));
    check_refused(cluster, &["JSON.SET", "k", "$", &nested(129)], "recursion");
    check_refused(cluster, &["JSON.SET", "k", "$", &nested(100_000)], "recursion");
    assert_eq!(ask(cluster, &["JSON.SET", "k", "$", &nested(128)]), "OK");
    assert_eq!(ask(cluster, &["JSON.GET", "k"]), nested(128));
    check_refused(cluster, &["JSON.SET", "k", innermost, "[[]]"], "recursion");
    check_refused(cluster, &["JSON.MERGE", "k", innermost, r#"{"a":{}}"#], "recursion");
    check_refused(cluster, &["JSON.ARRAPPEND", "k", "$..*", "{}"], "recursion");
    check_refused(cluster, &["JSON.MSET", "a", "$", "1", "k", "$[0]", &nested(128)], "recursion");
    assert_eq!(ask(cluster, &["JSON.ARRAPPEND", "k", innermost, "1"]), "[(integer) 1]");
    assert_eq!(ask(cluster, &["JSON.GET", "k", innermost]), "[[1]]");
    check_refused(
        cluster,
        &["JSON.GET", "k", &format!("{innermost}[?{innermost}[?{innermost}]]")],
        "recursion",
    );
}

#[test]
fn size() {
    assert_eq!(Builder::default().push(Json::String(&vec![0; DOCUMENT_BYTES_MAX])), Err(Limit::Size));
    let (cluster, long) = (&mut Cluster::new(1), &format!("\"{}\"", "x".repeat(DOCUMENT_BYTES_MAX / 1_000)));
    assert_eq!(ask(cluster, &["JSON.SET", "k", "$", &format!("[{}{long}]", "\"\",".repeat(999))]), "OK");
    check_refused(cluster, &["JSON.SET", "k", "$[*]", long], "size");
    // What is added would fit alone.
    check_refused(cluster, &["JSON.SET", "k", "$[:999]", long], "size");
    check_refused(cluster, &["JSON.STRAPPEND", "k", "$[1:]", long], "size");
}

#[test]
fn paths_and_output() {
    let cluster = &mut Cluster::new(1);
    assert_eq!(ask(cluster, &["JSON.SET", "k", "$", &format!("[\"a\",{}]", nested(120))]), "OK");
    check_refused(cluster, &["JSON.GET", "k", &".a".repeat(200_000)], "path");
    for opening in ["(", "!", "-", "[", "{'a':", "@[?", "length("] {
        check_refused(cluster, &["JSON.GET", "k", &format!("$[?{}", opening.repeat(10_000))], "path");
    }
    let long_chain = format!("$[?@=='a' && 0{} == 20000]", " + 1".repeat(20_000));
    assert_eq!(ask(cluster, &["JSON.GET", "k", &long_chain]), r#"["a"]"#);
    for pattern in [&"a".repeat(1_025), "(a{1000}){1000}"] {
        check_refused(cluster, &["JSON.DEL", "k", &format!("$[?@ =~ '{pattern}']")], "regex");
    }
    check_refused(cluster, &["JSON.GET", "k", "INDENT", &" ".repeat(100_000)], "output");
}

#[test]
fn work() {
    let numbers: Vec<u32> = (0..1_000).collect();
    let document =
        format!(r#"{{"deep":{},"wide":{numbers:?},"text":["{}"]}}"#, nested(60), "é".repeat(9_000));
    let document = text::parse(document.as_bytes()).unwrap();
    let count = |path: &str| {
        Path::parse(path.as_bytes())?.select(Json::of(&document), &mut Work::of(100_000)).map(|all| all.len())
    };
    assert_eq!(count("$..*"), Ok(1_063));
    assert_eq!(count("$.text[?@ =~ '(é*)*x']"), Ok(0));
    for path in [
        "$..*..*..*..*..*..x",
        &format!("$.deep{}.x", "[0,0]".repeat(40)),
        "$.wide[?$..x]",
        "$[?@ subsetof @]",
        "$.wide[?$.text == $.text]",
        r"$.text[?@ =~ '\\bé{50}x']",
    ] {
        assert!(count(path).expect_err(path).to_string().starts_with("ERR work limit exceeded"));
    }
}

#[test]
fn a_quadratic_filter_is_refused_long_before_its_budget_ends() {
    let document = text::parse(format!("{:?}", (0..100_000).collect::<Vec<_>>()).as_bytes()).unwrap();
    for path in ["$[?$..x]", "$[?@ == $[*].x]", "$[?$[?@ < 0]]"] {
        let work = &mut Work::default();
        let error = Path::parse(path.as_bytes())
            .unwrap()
            .select(Json::of(&document), work)
            .map(drop)
            .expect_err(path);
        assert!(error.to_string().starts_with("ERR work limit exceeded"));
        assert!(work.left() > Work::default().left() / 10 * 9, "{path}");
    }
}

#[test]
fn a_short_path_cannot_multiply_a_document_without_end() {
    let cluster = &mut Cluster::new(1);
    assert_eq!(ask(cluster, &["JSON.SET", "k", "$", &format!("[\"{}\"]", "x".repeat(1 << 20))]), "OK");
    for command in ["JSON.GET", "JSON.MGET", "JSON.RESP"] {
        check_refused(cluster, &[command, "k", &format!("$[0{}]", ",0".repeat(50))], "output");
    }
}
