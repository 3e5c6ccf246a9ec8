//! Each option and function gives what Redis documents.

use crate::primaries::{Hash, Primaries, hash};

fn check(primaries: &mut Primaries, cases: &[(&str, &str)]) {
    for (line, expected) in cases {
        assert_eq!(primaries.ask(line), *expected, "{line}");
    }
}

/// The first two are the figures of redis-py's tests, which run against Redis.
#[test]
fn each_scorer_has_its_formula() {
    let texts = [
        ("a", "t `The quick brown fox jumps over the lazy dog`"),
        (
            "b",
            "t `Quick alice was beginning to get very tired of sitting by her quick sister on the bank, and of having nothing to do.`",
        ),
    ];
    let mut primaries = Primaries::with("SCHEMA t TEXT", &texts);
    let bm25 =
        |frequency: f64, length: f64| 1.2f64.ln() * frequency * 2.2 / (frequency + 0.3 + 0.9 * length / 10.5);
    for (options, expected) in [
        ("quick SCORER BM25", 0.224_719_094),
        ("quick SCORER TFIDF.DOCNORM", 1.0 / 7.0),
        ("quick", bm25(2.0, 14.0)),
        ("quick SCORER BM25STD.TANH", (bm25(2.0, 14.0) / 4.0).tanh()),
        ("quick SCORER BM25STD.NORM", 1.0),
        ("quick SCORER TFIDF", 1.0),
        ("quick SCORER DISMAX", 2.0),
        ("`quick=>{$weight: 3}` SCORER DISMAX", 6.0),
        ("quick|alice SCORER DISMAX", 2.0),
        ("quick SCORER DOCSCORE", 1.0),
        // The words are three apart.
        ("`brown over` SCORER TFIDF", (2.0 + 2.0) / 3.0),
    ] {
        let reply = primaries.ask(&format!("SEARCH {options} NOCONTENT WITHSCORES LIMIT 0 1"));
        assert!(
            (reply.split(' ').nth(2).unwrap().parse::<f64>().unwrap() - expected).abs() < 1e-7,
            "{options}: {reply}"
        );
    }
}

#[test]
fn words_are_found_and_ranked_as_in_redis() {
    let texts = [
        ("a", "t runs"),
        ("b", "t running"),
        ("c", "t `far and wide run` u running"),
        ("d", "t `wide far` u my-docs"),
    ];
    check(
        &mut Primaries::with("SCHEMA t TEXT u TEXT NOSTEM", &texts),
        &[
            ("SEARCH @t:running NOCONTENT", "3 b c a"),
            ("SEARCH @u:run NOCONTENT", "0"),
            ("SEARCH running VERBATIM NOCONTENT", "2 b c"),
            ("SEARCH `far wide` SLOP 0 INORDER NOCONTENT", "1 c"),
            ("SEARCH `far wide` SLOP 0 NOCONTENT SORTBY t", "2 c d"),
            ("SEARCH `far run` SLOP 0 NOCONTENT", "0"),
            ("SEARCH `far ~run` NOCONTENT", "2 c d"),
            ("SEARCH w'r?n*g' NOCONTENT SORTBY t", "2 c b"),
            ("SEARCH %%wyda%% INKEYS 2 d x NOCONTENT", "1 d"),
            ("SEARCH @u:my\\-docs NOCONTENT", "1 d"),
            ("SEARCH @u:my\\-do* NOCONTENT", "1 d"),
            ("SEARCH @t:far\\-wide NOCONTENT", "0"),
        ],
    );
}

#[test]
fn a_sortable_field_ignores_case_unless_it_is_unnormalized() {
    let keys = [
        ("a", "s Red f Red p Red"),
        ("b", "s red f red p red"),
        ("c", "s Banana f Banana p Banana"),
        ("d", "s apple f apple p apple"),
    ];
    check(
        &mut Primaries::with("SCHEMA s TAG SORTABLE f TAG SORTABLE UNF p TEXT", &keys),
        &[
            ("SEARCH * SORTBY s RETURN 1 s", "4 d [s apple] c [s Banana] a [s Red] b [s red]"),
            ("SEARCH * SORTBY f NOCONTENT", "4 c a d b"),
            ("SEARCH * SORTBY p NOCONTENT WITHSORTKEYS LIMIT 0 1", "4 c $Banana"),
            ("AGGREGATE @s:{red} GROUPBY 1 @s REDUCE COUNT 0 AS n", "1 [s red n 2]"),
            ("AGGREGATE @s:{red} GROUPBY 1 @f REDUCE COUNT 0 AS n", "2 [f Red n 1] [f red n 1]"),
            ("AGGREGATE * SORTBY 1 @s MAX 2", "4 [s apple] [s banana]"),
            ("AGGREGATE * LOAD 1 @s LIMIT 0 1", "4 [s Red]"),
            ("TAGVALS f", "apple banana red"),
            ("TAGVALS p", "-Not a tag field"),
        ],
    );
}

#[test]
fn each_reducer_merges_over_primaries() {
    let keys = [("a", "n 10 g x,y"), ("b", "n 3 g y"), ("c", "n 8 g z"), ("d", "g z"), ("e", "n 8 g z")];
    let mut primaries = Primaries::with("SCHEMA n NUMERIC g TAG", &keys);
    for (reducer, expected) in [
        ("STDDEV 1 @n", "2.98607881119"),
        ("QUANTILE 2 @n 0.5", "8"),
        ("QUANTILE 2 @n 0", "3"),
        ("FIRST_VALUE 1 @g", "x,y"),
        ("FIRST_VALUE 3 @g BY @n", "y"),
        ("FIRST_VALUE 4 @g BY @n DESC", "x,y"),
        ("TOLIST 1 @n", "[3 8 10]"),
        ("COUNT_DISTINCT 1 @g", "3"),
    ] {
        assert_eq!(
            primaries.ask(&format!("AGGREGATE * GROUPBY 0 REDUCE {reducer} AS r")),
            format!("1 [r {expected}]"),
            "{reducer}"
        );
    }
    check(
        &mut primaries,
        &[
            (
                "AGGREGATE @g:{z} GROUPBY 0 REDUCE RANDOM_SAMPLE 2 @g 2",
                "1 [__generated_aliasrandom_sampleg,2 [z z]]",
            ),
            (
                "AGGREGATE * APPLY split(@g) AS g GROUPBY 1 @g REDUCE COUNT 0 AS n",
                "3 [g x n 1] [g y n 2] [g z n 3]",
            ),
            ("AGGREGATE * SORTBY 2 @n DESC WITHCURSOR COUNT 3", "[5 [n 10] [n 8] [n 8]] 9 / [5 [n 3] []] 0"),
            ("AGGREGATE * FILTER @n>3 LIMIT 1 1", "3 [n 8]"),
        ],
    );
}

#[test]
fn a_text_is_highlighted_and_summarized() {
    let long = format!("t `Kings {}king, queen\n and knave` u king", "filler ".repeat(30));
    check(
        &mut Primaries::with("SCHEMA t TEXT u TEXT", &[("a", "t `The King runs.` u other"), ("b", &long)]),
        &[
            ("SEARCH `king running` HIGHLIGHT", "1 a [t The <b>King</b> <b>runs</b>. u other]"),
            ("SEARCH queen|king HIGHLIGHT FIELDS 1 u TAGS ( ) RETURN 1 u LIMIT 0 1", "2 b [u (king)]"),
            (
                "SEARCH `queen king` SUMMARIZE FIELDS 1 t LEN 4 RETURN 1 t",
                "1 b [t Kings filler... filler king, queen and knave... ]",
            ),
            (
                "SEARCH `queen king` SUMMARIZE FRAGS 1 LEN 0 SEPARATOR | HIGHLIGHT",
                "1 b [t <b>king</b>, <b>queen</b>| u <b>king</b>|]",
            ),
        ],
    );
}

#[test]
fn an_index_has_a_filter_and_takes_scores_and_languages_from_its_keys() {
    let keys = [("a", "n 1 t Häuser l german s 0.25"), ("b", "n 2 t Häuser s 0.5"), ("c", "n 30 t Häuser")];
    check(
        &mut Primaries::with(
            "FILTER `@n<10 && @__key!='x'` SCORE_FIELD s LANGUAGE_FIELD l SCHEMA t TEXT n NUMERIC",
            &keys,
        ),
        &[
            ("SEARCH * NOCONTENT WITHSCORES", "2 b 0.5 a 0.25"),
            ("SEARCH haus NOCONTENT LANGUAGE german", "1 a"),
        ],
    );
}

#[test]
fn each_type_of_vector_has_its_precision() {
    let doubles = |numbers: [f64; 2]| numbers.map(f64::to_le_bytes).concat();
    for (kind, stored, asked, distance) in [
        (
            "FLOAT64",
            doubles([1.0, 1.0 + 0.5f64.powi(30)]),
            doubles([1.0, 1.0]),
            "0.000000000000000000867361737988",
        ),
        ("INT8", vec![0x80, 1], vec![0x7f, 1], "65025"),
        ("UINT8", vec![0x80, 1], vec![0x7f, 1], "1"),
    ] {
        let mut primaries =
            Primaries::new(&format!("SCHEMA v VECTOR HNSW 6 TYPE {kind} DIM 2 DISTANCE_METRIC L2"));
        primaries.set("a", Some(Hash([("v".into(), stored)].into())));
        assert_eq!(
            primaries.ask_with("SEARCH `*=>[KNN 1 @v $v AS d]` RETURN 1 d", &asked),
            format!("1 a [d {distance}]")
        );
        assert_eq!(
            primaries.ask_with("SEARCH `@v:[VECTOR_RANGE 1e-19 $v]` NOCONTENT", &asked),
            "0",
            "{kind}"
        );
    }
}

#[test]
fn a_hybrid_search_fuses_its_rankings() {
    let mut primaries = Primaries::new("SCHEMA t TEXT v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2");
    for (key, text, component) in [("a", "t `x x`", 3f32), ("b", "t `x y`", 0.0), ("c", "t y", 1.0)] {
        let mut fields = hash(text);
        fields.0.insert("v".into(), component.to_le_bytes().into());
        primaries.set(key, Some(fields));
    }
    for (line, total, rows) in [
        (
            "x VSIM @v $v KNN 2 K 2 COMBINE RRF 2 CONSTANT 1",
            3,
            "[__key b __score 0.833333333333] [__key a __score 0.5] [__key c __score 0.333333333333]",
        ),
        (
            "x SCORER DISMAX YIELD_SCORE_AS s VSIM @v $v RANGE 2 RADIUS 1 YIELD_SCORE_AS w COMBINE LINEAR 6 ALPHA 1 BETA 2 YIELD_SCORE_AS c LOAD 1 @t",
            3,
            "[s 1 w 1 c 3 t x y] [s 2 c 2 t x x] [w 0.5 c 1 t y]",
        ),
        ("z VSIM @v $v FILTER x LIMIT 0 1 LOAD 3 @__key AS k SORTBY 2 @k ASC", 2, "[k a]"),
    ] {
        let expected = format!("total_results {total} results [{rows}] warnings [] execution_time 0");
        assert_eq!(primaries.ask_with(&format!("HYBRID SEARCH {line}"), &[0; 4]), expected, "{line}");
    }
}

#[test]
fn a_document_with_megabytes_of_text_is_found_and_indexed_in_slices() {
    let mut primaries = Primaries::new("SCHEMA t TEXT");
    let text: String = (0..300_000).map(|nth| format!("w{} ", nth % 70_001)).collect();
    primaries.set("a", Some(hash(&format!("t `{text} the end`"))));
    assert!((0..).take_while(|_| !primaries.index.flush(stdx::Wall(0))).count() > 100);
    assert_eq!(primaries.ask("SEARCH `\"w19995 end\" \"w70000 w0\"` NOCONTENT"), "1 a");
    assert_eq!(primaries.ask("SEARCH `\"w19994 end\"` NOCONTENT"), "0");
}

#[test]
fn a_field_without_an_index_matches_nothing_and_still_sorts() {
    let schema = "SCHEMA t TEXT NOINDEX u TEXT g TAG NOINDEX n NUMERIC SORTABLE NOINDEX p GEO NOINDEX";
    check(
        &mut Primaries::with(schema, &[("a", "t x u x g x n 2 p 1,1"), ("b", "n 1")]),
        &[
            ("SEARCH `@t:x | @g:{x} | @n:[0 9] | @p:[1 1 1 km]` DIALECT 2", "0"),
            ("SEARCH * SORTBY n NOCONTENT", "2 b a"),
        ],
    );
}

/// Examples for Redis write vectors as text, whose components are as large.
#[test]
fn a_vector_may_have_any_finite_components() {
    let vector = |components: [f32; 2]| components.map(f32::to_le_bytes).concat();
    for kind in ["FLAT", "HNSW"] {
        for (metric, query, expected) in [
            ("L2", [2e20, 2e20], "4 near axis tiny far"),
            ("IP", [2e20, -1e20], "4 far axis near tiny"),
            ("COSINE", [1e-30, 1e-30], "4 near axis far tiny"),
        ] {
            let mut primaries = Primaries::new(&format!(
                "SCHEMA v VECTOR {kind} 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC {metric}"
            ));
            for (key, components) in [
                ("near", [2e20, 3e20]),
                ("axis", [2e20, 0.0]),
                ("far", [3e38, -3e38]),
                ("tiny", [-1e-30, 0.0]),
            ] {
                primaries.set(key, Some(crate::primaries::Hash([("v".into(), vector(components))].into())));
            }
            primaries.settle();
            let found =
                primaries.ask_with("SEARCH `*=>[KNN 4 @v $v AS d]` SORTBY d NOCONTENT", &vector(query));
            assert_eq!(found, expected, "{kind} {metric}");
        }
    }
}

#[test]
fn a_large_integer_is_shown_with_all_its_digits() {
    check(
        &mut Primaries::with("SCHEMA n NUMERIC", &[("a", "n 637387878524969984")]),
        &[("AGGREGATE * APPLY @n*10 AS n", "1 [n 6373878785249699840]")],
    );
}
