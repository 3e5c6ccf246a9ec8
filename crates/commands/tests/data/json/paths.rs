//! What paths match, and what is no path.

use super::ask;
use crate::harness::Cluster;
use commands::json::path::{Path, Work};
use stdx::Random;
use store::json::Json;
use store::json::text;

const DOCUMENT: &str = r#"{"l":[0,1,2,3,4],"a-b:c/d":1,"é 😀":2,"q'\"":3,"$x":4,"ü":5,"max":2,"r":[
    {"i":0,"n":1,"s":"Éa1","t":["x","y"],"b":true,"o":{"p":1,"q":2}},
    {"i":1,"n":2.0,"s":"bar","t":["y"],"b":false,"re":"^b"},
    {"i":2,"n":-3,"s":"","t":[],"b":null},
    {"i":3}]}"#;

const PATHS: &[(&str, &str)] = &[
    ("$.l[1]", "[1]"),
    ("$.l.[-1]", "[4]"),
    ("$.l[-6,5,9223372036854775807,-9223372036854775808]", "[0,0]"),
    ("$.l[3, 0, 3]", "[3,0,3]"),
    ("$.l[1:3]", "[1,2]"),
    ("$.l[-2:]", "[3,4]"),
    ("$.l[::2]", "[0,2,4]"),
    ("$.l[3:1]", "[]"),
    ("$.l[-9:9:4]", "[0,4]"),
    ("$.l.0", "[]"),
    ("$[0]", "[]"),
    ("$.a-b:c/d", "[1]"),
    ("$.ü", "[5]"),
    (r#"$["\u00e9 \ud83d\ude00", 'q\'"', "q'\""]"#, "[2,3,3]"),
    ("$..o.*", "[1,2]"),
    ("$..t[0]", r#"["x","y"]"#),
    ("$..[?@.p].q", "[2]"),
    ("$x", "4"),
    ("l[2]", "2"),
    (".r[1].s", r#""bar""#),
    ("['max']", "2"),
    ("..n", "1"),
];

/// Filters, and which elements of `r` they keep.
const FILTERS: &[(&str, &str)] = &[
    ("@.b", "0,1,2"),
    ("!@.b", "3"),
    ("@.b==false", "1"),
    ("@.b == null", "2"),
    ("@.n == 2", "1"),
    ("@.n != 2", "0,2,3"),
    ("@.n<$.max", "0,2"),
    ("@.n >= 1e0 && @.n <= 20e-1", "0,1"),
    ("@.n > '0'", ""),
    ("@.s > 'b'", "0,1"),
    ("@.i==3 || @.i==0 && @.n==-3", "3"),
    ("(@.i==2 || @.i==0) && @.n==-3", "2"),
    ("!(@.i < 3)", "3"),
    ("false", ""),
    (r#"@.s =~ "(?i)^éA\d""#, "0"),
    (r"@.s =~ '\\bÉ'", "0"),
    ("@.s =~ @.re", "1"),
    ("@.s =~ '('", ""),
    ("match(@.s, 'a|b.r')", "1"),
    ("search(@.s, 'a')", "0,1"),
    ("@.n in [2, 'x', -3]", "1,2"),
    ("'x' nin @.t", "1,2,3"),
    ("@.t subsetof ['y']", "1,2"),
    ("@.t anyof ['x','z']", "0"),
    ("@.t noneof ['x']", "1,2"),
    ("@.t size 1", "1"),
    ("@.s sizeof 3", "0,1"),
    ("@.t empty true", "2"),
    ("@.o == {'q':2,'p':1.0}", "0"),
    ("@.t[*] == 'y'", "0,1"),
    ("@.t[?@=='x']", "0"),
    ("@.n + @.i * 2 == 1", "0,2"),
    ("(@.i - 1 - 1) % 2 == 0", "0,2"),
    ("-@.n == 3", "2"),
    ("1 / @.i == 0.5", "2"),
    ("length(@.t) == 2", "0"),
    ("count(@.*) == 1", "3"),
    ("value(@.t.*) == 'y'", "1"),
];

#[test]
fn paths_match() {
    let cluster = &mut Cluster::new(1);
    assert_eq!(ask(cluster, &["JSON.SET", "k", "$", DOCUMENT]), "OK");
    for (path, expected) in PATHS {
        assert_eq!(ask(cluster, &["JSON.GET", "k", path]), *expected, "{path}");
    }
    for (filter, kept) in FILTERS {
        for path in [format!("$.r[?({filter})].i"), format!("$.r[?{filter}].i")] {
            assert_eq!(ask(cluster, &["JSON.GET", "k", &path]), format!("[{kept}]"), "{path}");
        }
    }
}

#[test]
fn errors_say_what_is_expected_where() {
    for (path, expected) in [
        ("", "a name, '*' or '[' at position 1"),
        ("$..", "a name, '*' or '[' at position 4"),
        ("$.a b", "'.' or '[' at position 5"),
        ("$[1", "']' at position 4"),
        ("$['a\\", "a closing quote at position 6"),
        ("$[::0]", "a positive step at position 6"),
        ("$[-]", "a 64-bit integer at position 4"),
        ("$[?@==x]", "a value, a path or a function at position 7"),
    ] {
        let error = Path::parse(path.as_bytes()).expect_err(path).to_string();
        assert_eq!(error, format!("ERR JSON Path error: expected {expected}"));
    }
}

#[test]
fn pieces_of_paths_are_refused_or_evaluated() {
    let (document, random) = (text::parse(DOCUMENT.as_bytes()).unwrap(), &mut Random::seeded(1));
    let filters = FILTERS.iter().map(|(filter, _)| format!("$.r[?{filter}]"));
    let paths: Vec<String> = PATHS.iter().map(|(path, _)| (*path).to_owned()).chain(filters).collect();
    let mut halves = || {
        let path = paths[random.below(paths.len() as u64) as usize].as_bytes();
        path.split_at(random.below(path.len() as u64) as usize)
    };
    for _ in 0..20_000 {
        match Path::parse(&[halves().0, halves().1].concat()) {
            Ok(path) => assert!(path.select(Json::of(&document), &mut Work::default()).is_ok(), "{path:?}"),
            Err(error) => assert!(error.to_string().starts_with("ERR JSON Path error"), "{error}"),
        }
    }
}
