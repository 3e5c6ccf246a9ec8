//! What a request reads, and how much memory it takes.

use crate::primaries::{Hash, Primaries, hash};
use std::sync::atomic::Ordering::Relaxed;
use stdx::Random;

#[test]
fn a_request_reads_only_the_keys_that_it_returns_and_long_work_yields() {
    let mut primaries = Primaries::new("SCHEMA t TEXT g TAG n NUMERIC");
    for nth in 0..20_000 {
        primaries.set(
            &format!("d:{nth}"),
            Some(hash(&format!("t `common words w{}` g g{} n {nth} other 1", nth % 7, nth % 5_000))),
        );
    }
    primaries.settle();
    // Each of the two primaries gives its own best.
    for (line, reads_max, slices) in [
        ("AGGREGATE * LOAD 1 other LIMIT 0 10", 20, 1..=1),
        ("AGGREGATE * LOAD 1 other FILTER @other>0 LIMIT 0 10 WITHOUTCOUNT", 60, 1..=1),
        ("SEARCH `@g:{g7} \"common words\"`", 4, 1..=1),
        ("SEARCH `@n:[0 inf] @g:{g7}`", 4, 1..=1),
        ("SEARCH common", 20, 1..=1),
        ("SEARCH * SORTBY t DESC", 20, 1..=2),
        ("AGGREGATE * LOAD 1 other SORTBY 1 @n MAX 10", 20, 1..=2),
        ("AGGREGATE * GROUPBY 1 @g REDUCE SUM 1 @n", 0, 5..=100),
    ] {
        assert!(!primaries.ask(line).starts_with(['-', '0']), "{line}");
        let reads = primaries.keys.reads.swap(0, Relaxed);
        assert!(
            reads <= reads_max && slices.contains(&primaries.slices),
            "{line}: {reads} keys, {} slices",
            primaries.slices
        );
    }
}

#[test]
fn a_row_that_names_a_large_field_many_times_is_refused() {
    let mut primaries = Primaries::with("SCHEMA t TEXT", &[("a", &format!("t {}", "x".repeat(1 << 20)))]);
    primaries.bytes_max = 8 << 20;
    let many = |each: &dyn Fn(usize) -> String| (0..100).map(each).collect::<String>();
    for steps in [
        format!("GROUPBY 100 {}", many(&|_| "@t ".into())),
        format!("GROUPBY 0 {}", many(&|nth| format!("REDUCE TOLIST 1 @t AS r{nth} "))),
        format!("LOAD 300 {}", many(&|nth| format!("t AS t{nth} "))),
        format!("APPLY `format('{}'{})` AS f", "%s".repeat(100), many(&|_| ", @t".into())),
        many(&|nth| format!("APPLY upper(@t) AS t{nth} ")),
        format!("SORTBY 1 @t {}", many(&|nth| format!("APPLY upper(@t) AS t{nth} "))),
    ] {
        assert!(
            primaries.ask(&format!("AGGREGATE * {steps}")).contains("8388608 bytes for one result"),
            "{}",
            &steps[..30]
        );
    }
}

/// The index has only rounded copies of such vectors.
#[test]
fn a_flat_index_is_exact_and_reads_few_keys() {
    let (mut primaries, mut random) =
        (Primaries::new("SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 128 DISTANCE_METRIC IP"), Random::seeded(1));
    let mut draw =
        || (0..128).map(|_| random.below(2_001) as f32 - 1_000.0).map(|it| it / 8.0).collect::<Vec<f32>>();
    let blob = |vector: &[f32]| vector.iter().flat_map(|it| it.to_le_bytes()).collect::<Vec<u8>>();
    let vectors: Vec<_> = (0..2_000).map(|_| draw()).collect();
    (0..)
        .zip(&vectors)
        .for_each(|(nth, it)| primaries.set(&format!("{nth}"), Some(Hash([("v".into(), blob(it))].into()))));
    for query in (0..20).map(|_| draw()) {
        let product =
            |nth: &usize| vectors[*nth].iter().zip(&query).map(|(a, b)| (a * b * 64.0) as i64).sum::<i64>();
        let mut all: Vec<usize> = (0..vectors.len()).collect();
        all.sort_by_cached_key(|nth| -product(nth));
        let expected = all[..10].iter().fold("10".to_owned(), |all, nth| format!("{all} {nth}"));
        assert_eq!(primaries.ask_with("SEARCH `*=>[KNN 10 @v $v]` NOCONTENT", &blob(&query)), expected);
    }
    assert!(primaries.keys.reads.load(Relaxed) < 20 * 60, "{:?}", primaries.keys.reads);
}

#[test]
fn a_range_that_is_sorted_by_distance_reads_only_its_nearest_keys() {
    let mut primaries = Primaries::new("SCHEMA g TAG v VECTOR FLAT 6 TYPE INT8 DIM 128 DISTANCE_METRIC IP");
    let mut random = Random::seeded(1);
    let mut draw = || Vec::from_iter((0..128).map(|_| random.below(256) as u8));
    let copied = draw();
    for key in 0..1_000 {
        let mut document = hash(&format!("g g{}", key % 2));
        document.0.extend(
            (key % 50 > 0).then(|| ("v".to_owned(), if key % 99 == 0 { copied.clone() } else { draw() })),
        );
        primaries.set(&format!("{key:03}"), Some(document));
    }
    let range = "@v:[VECTOR_RANGE 1e9 $v]=>{$YIELD_DISTANCE_AS: d}";
    for (vector, filter) in [(draw(), ""), (draw(), "@g:{g1}"), (copied, "")] {
        for page in ["0 0", "0 1", "3 4", "975 10"] {
            let mut ask = |query: &str| {
                primaries.keys.reads.store(0, Relaxed);
                let found = primaries
                    .ask_with(&format!("SEARCH `{query}` SORTBY d RETURN 1 d LIMIT {page}"), &vector);
                (found, primaries.keys.reads.load(Relaxed))
            };
            // In a union, a match might lack a distance, so each is asked for it.
            let ((found, reads), (expected, _)) =
                (ask(&format!("{filter} {range}")), ask(&format!("({filter} {range}) | @g:{{none}}")));
            assert_eq!(found, expected, "{filter} {page}");
            assert!(found.starts_with(if filter.is_empty() { "980" } else { "500" }), "{found}");
            assert!(reads < 60 || page == "975 10", "{filter} {page}: {reads}");
        }
    }
}

#[test]
fn a_negated_range_excludes_also_what_the_graph_misses() {
    let schema = "SCHEMA v VECTOR HNSW 10 TYPE INT8 DIM 128 DISTANCE_METRIC COSINE M 2 EF_CONSTRUCTION 2";
    let (mut primaries, mut random) = (Primaries::new(schema), Random::seeded(1));
    let vectors =
        Vec::from_iter((0..3_000).map(|_| Vec::from_iter((0..128).map(|_| random.below(256) as u8))));
    for (key, vector) in vectors.iter().enumerate() {
        let mut document = hash("g g");
        document.0.extend([("v".to_owned(), vector.clone())]);
        primaries.set(&key.to_string(), Some(document));
    }
    primaries.settle();
    let mut missed = 0;
    for vector in &vectors[..20] {
        let mut total =
            |sign| primaries.ask_with(&format!("SEARCH `{sign}@v:[VECTOR_RANGE 0.1 $v]` LIMIT 0 0"), vector);
        missed += usize::from(total("") == "0");
        assert_eq!(total("-"), "2999");
    }
    assert!(missed > 0, "so sparse a graph misses some");
}

#[test]
fn a_result_without_room_is_given_up_after_a_few_rows_and_its_size_estimated() {
    let mut primaries = Primaries::new("SCHEMA n NUMERIC");
    (0..2_000)
        .for_each(|n| primaries.set(&n.to_string(), Some(hash(&format!("n {n} t {}", "x".repeat(1_000))))));
    primaries.room_bytes = 20_000;
    for (request, rows) in [
        ("SEARCH * SORTBY n LIMIT 0 500", 500),
        ("SEARCH @n:[0 999] LIMIT 0 10000", 500),
        ("AGGREGATE * LOAD 1 t", 1_000),
        ("AGGREGATE * LOAD 1 t SORTBY 4 @n ASC @t DESC MAX 200", 200),
    ] {
        primaries.keys.reads.store(0, Relaxed);
        let error = primaries.ask(&request.replace("@n:[0 999]", "`@n:[0 999]`"));
        let bytes = search::announced_bytes(&error.as_bytes()[1..]).unwrap_or_else(|| panic!("{error:.99}"));
        assert!((rows * 900..rows * 1_400).contains(&bytes), "{request}: {bytes}");
        assert!(primaries.keys.reads.load(Relaxed) <= 20, "{request}");
    }
    for small in
        ["SEARCH *", "SEARCH `@n:[0 9]` LIMIT 0 10000", "AGGREGATE * LOAD 1 t SORTBY 4 @n ASC @t DESC MAX 5"]
    {
        assert!(primaries.ask(small).contains("xxx"), "{small}");
    }
}
