//! How the dialects group a query, and what is refused.

use super::*;
use crate::{Result, Schema};

fn parsed(text: &str, dialect: u8) -> Result<(Condition, Vec<Term>)> {
    let definition = "SCHEMA t TEXT weight NUMERIC SORTABLE text TEXT g TAG p GEO v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2";
    let schema = Schema::parse(&definition.split(' ').map(str::as_bytes).collect::<Vec<_>>())?;
    let options = Options {
        dialect,
        parameters: vec![("v", b"1234"), ("w", b"4321"), ("p", b"x|y")],
        ..Options::default()
    };
    parse(text.as_bytes(), &schema, &options).map(|query| (query.condition, query.terms))
}

#[test]
fn a_query_means_the_same_as_its_explicit_form() {
    for (dialect, text, explicit) in [
        (1, "@t:x y", "@t:(x y)"),
        (2, "@t:x y", "(@t:x) y"),
        (1, "-x y", "-(x y)"),
        (2, "-x y", "(-x) y"),
        (1, "w x | \"y\" z", "((w x) | \"y\") z"),
        (2, "w x | y z", "(w x) | (y z)"),
        (2, "The X, and y?", "x y"),
        (2, "@g:{$p | \"A-b\" | c d }", "@g:{x\\|y|a\\-b|c\\ d}"),
        (2, "@weight>$v", "@weight:[(1234 +inf]"),
        (2, "@p:[-1, 3 2 KM]", "@p:[-1 3 2000 m]"),
        (2, "(x y)=>{$inorder: true; $slop: 1}", "(x y)=>{$slop: 1; $inorder: 1;}"),
        (2, "@weight!=-0", "-@weight:[0]"),
    ] {
        assert_eq!(parsed(text, dialect).unwrap(), parsed(explicit, 2).unwrap(), "{text}");
    }
}

#[test]
fn an_error_names_its_cause() {
    for (text, cause) in [
        ("(x", "offset 2"),
        ("@nope:x", "Unknown field 'nope'"),
        ("@g:x", "type of 'g'"),
        ("%%%%x%%%%", "3 percent signs"),
        ("%%x%", "expected '%'"),
        (&format!("w'{}'", "?".repeat(999)), "512 bytes"),
        ("x=>{$phonetic: true}", "'PHONETIC true' is not supported"),
        ("x=>{$weight: -1}", "WEIGHT takes a number"),
        ("@p:[1 91 1 km]", "a latitude takes a number from -90 to 90"),
        ("@p:[1 1 1 yd]", "the unit 'yd'"),
        ("@weight:[nan 1]", "'nan' is no number"),
        ("*=>[KNN 1 @v $p]", "3 bytes, and the index needs 4"),
        ("*=>[KNN 1 @v $q]", "No such parameter 'q'"),
        (
            "@v:[VECTOR_RANGE 1 $v]=>{$yield_distance_as: d}=>[KNN 1 @v $w AS d]",
            "`d` specified more than once",
        ),
        (&"(".repeat(100_000), "64 levels"),
        (&"x|".repeat(100_000), "32768 terms"),
        (&"x".repeat(2 << 20), "1048576 bytes"),
    ] {
        let error = parsed(text, 2).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn any_run_of_tokens_is_parsed_or_refused() {
    let tokens: Vec<&str> =
        "@t:;@g:{;@weight;@v:[VECTOR_RANGE ;=>;[KNN 1 @v ;$v;:;[;];{;};(;);|;-;~;*;\";';\\;é;x; ;1;<;the;%;w'"
            .split(';')
            .collect();
    let mut random = stdx::Random::seeded(1);
    let mut draw =
        |len| (0..len).map(|_| tokens[random.below(tokens.len() as u64) as usize]).collect::<String>();
    let valid = (0..20_000).filter(|nth| parsed(&draw(nth % 9), 1 + (nth % 2) as u8).is_ok()).count();
    assert!((2_000..18_000).contains(&valid), "{valid}");
}

#[test]
fn one_distance_may_be_named_twice() {
    parsed("@v:[VECTOR_RANGE 1 $v]=>{$yield_distance_as: d}=>[KNN 1 @v $v AS d]", 2).unwrap();
}
