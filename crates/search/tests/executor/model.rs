//! Random queries against a plain scan, while documents change and segments merge.

use crate::primaries::{Primaries, hash};
use std::collections::BTreeMap;
use stdx::Random;
use stdx::geo::{Position, area::distance, cell};

const SCHEMA: &str = "SCHEMA t TEXT u TEXT WEIGHT 3 g TAG n NUMERIC s TAG p GEO";
/// Each with its stem. The first are common, and the last rare.
const WORDS: [(&str, &str); 10] = [
    ("run", "run"),
    ("node", "node"),
    ("running", "run"),
    ("cache", "cach"),
    ("runs", "run"),
    ("rust", "rust"),
    ("caches", "cach"),
    ("grün", "grün"),
    ("rest", "rest"),
    ("nodes", "node"),
];

#[derive(Clone)]
struct Document {
    texts: [Vec<&'static str>; 2],
    tag: u64,
    number: Option<i64>,
    /// Some differ only beyond what the index has of them.
    sorted: Option<String>,
    position: Position,
}

type Test = Box<dyn Fn(&Document) -> bool>;

/// Each rank is half as likely as the one before.
fn skewed(random: &mut Random, len: usize) -> usize {
    (random.next_u64().trailing_zeros() as usize).min(len - 1)
}

fn position(random: &mut Random) -> Position {
    let position = Position {
        longitude: random.below(3_600) as f64 / 10.0 - 180.0,
        latitude: random.below(1_700) as f64 / 10.0 - 85.0,
    };
    cell::position_of_score(cell::score_of(position))
}

impl Document {
    fn random(random: &mut Random) -> Document {
        let texts =
            [12, 3].map(|len| (0..random.below(len)).map(|_| WORDS[skewed(random, WORDS.len())].0).collect());
        let sorted = format!(
            "{}{}{}",
            random.below(3),
            ["", &"x".repeat(45)][random.below(2) as usize],
            random.below(500)
        );
        Document {
            texts,
            tag: if random.chance(0.5) { random.below(3) } else { random.below(300) },
            number: random.chance(0.9).then(|| random.below(1_000) as i64 - 500),
            sorted: random.chance(0.9).then_some(sorted),
            position: position(random),
        }
    }

    fn fields(&self) -> String {
        let Position { longitude, latitude } = self.position;
        let optional = self
            .number
            .iter()
            .map(|it| format!(" n {it}"))
            .chain(self.sorted.iter().map(|it| format!(" s {it}")));
        let [t, u] = self.texts.each_ref().map(|it| it.join(" "));
        format!("t `{t}` u `{u}` g g{} p {longitude},{latitude}{}", self.tag, optional.collect::<String>())
    }

    fn has(&self, is_it: impl Fn(&str) -> bool) -> bool {
        self.texts.iter().flatten().any(|word| is_it(word))
    }
}

fn random_query(random: &mut Random, depth: u32) -> (String, Test) {
    let [(word, stem), (other, _)] = [0; 2].map(|_| WORDS[random.below(WORDS.len() as u64) as usize]);
    let (low, width, tag) = (random.below(1_000) as i64 - 500, 1 << random.below(11), random.below(12));
    let (slop, center, radius) = (random.below(3) as usize, position(random), 100 << random.below(8));
    let has_stem = move |own: &str| WORDS.contains(&(own, stem));
    match random.below(if depth == 0 { 12 } else { 22 }) {
        0 => (word.to_owned(), Box::new(move |it| it.has(has_stem))),
        1 => (format!("@u:({word})"), Box::new(move |it| it.texts[1].iter().any(|own| has_stem(own)))),
        2 => (
            format!("\"{word} {other}\""),
            Box::new(move |it| it.texts.iter().any(|it| it.windows(2).any(|pair| pair == [word, other]))),
        ),
        3 => (
            format!("@t:({}*)", &word[..2]),
            Box::new(move |it| it.texts[0].iter().any(|own| own.starts_with(&word[..2]))),
        ),
        4 => ("%rast%".to_owned(), Box::new(|it| it.has(|own| ["rust", "rest"].contains(&own)))),
        5 => (format!("@g:{{g{tag}}}"), Box::new(move |it| it.tag == tag)),
        6 => {
            (format!("@g:{{g{tag}*}}"), Box::new(move |it| it.tag.to_string().starts_with(&tag.to_string())))
        }
        7 => (
            format!("@n:[({low} {}]", low + width),
            Box::new(move |it| it.number.is_some_and(|n| low < n && n <= low + width)),
        ),
        8 => ("ismissing(@n)".to_owned(), Box::new(|it| it.number.is_none())),
        9 => {
            let query = format!("@p:[{} {} {radius} km]", center.longitude, center.latitude);
            (query, Box::new(move |it| distance(center, it.position) <= f64::from(radius) * 1e3))
        }
        kind @ (10 | 11) => {
            let is_near = move |words: &[&str], at: usize| {
                let before = &words[at.saturating_sub(if kind == 10 { 0 } else { slop + 1 })..at];
                words[at] == word
                    && before
                        .iter()
                        .chain(words[at + 1..].iter().take(slop + 1))
                        .any(|it| it.starts_with("ru"))
            };
            let query = format!("(@t:(\"{word}\" ru*)=>{{$slop: {slop}; $inorder: {}}})", kind == 10);
            // Without an order, a word may stand for both parts if another one stands beside it.
            let test: Test = Box::new(move |it| (0..it.texts[0].len()).any(|at| is_near(&it.texts[0], at)));
            if kind == 11 && word.starts_with("ru") {
                ("*".to_owned(), Box::new(|_| true))
            } else {
                (query, test)
            }
        }
        kind => {
            let ((a, first), (b, second)) =
                (random_query(random, depth - 1), random_query(random, depth - 1));
            match kind % 5 {
                0 => (format!("({a} {b})"), Box::new(move |it| first(it) && second(it))),
                1 => (format!("({a} | {b})"), Box::new(move |it| first(it) || second(it))),
                2 => {
                    (format!("(({a})=>{{$weight: 2.5}} | {b})"), Box::new(move |it| first(it) || second(it)))
                }
                3 => (format!("({a} ~({b}))"), first),
                _ => (format!("-({a})"), Box::new(move |it| !first(it))),
            }
        }
    }
}

/// The total and the first keys, in the order of a value that may be missing.
fn page<T: Ord>(
    matches: &[(&String, &Document)],
    len: usize,
    value: impl Fn(&Document) -> Option<T>,
) -> String {
    let mut sorted = matches.to_vec();
    sorted.sort_by_key(|(_, it)| (value(it).is_none(), value(it)));
    sorted.iter().take(len).fold(matches.len().to_string(), |all, (key, _)| format!("{all} {key}"))
}

fn check(primaries: &mut Primaries, documents: &BTreeMap<String, Document>, random: &mut Random) -> usize {
    let ((query, test), len) = (random_query(random, 3), 1 + random.below(30) as usize);
    let matches: Vec<_> = documents.iter().filter(|(_, it)| test(it)).collect();
    let mut ask =
        |command: &str, options: &str| primaries.ask(&format!("{command} `{query}` {options} DIALECT 2"));
    let mut sorted = |by: &str| ask("SEARCH", &format!("NOCONTENT SORTBY {by} LIMIT 0 {len}"));
    assert_eq!(sorted("n DESC"), page(&matches, len, |it| it.number.map(std::cmp::Reverse)), "{query}");
    assert_eq!(sorted("s"), page(&matches, len, |it| it.sorted.clone()), "{query}");
    assert_eq!(
        sorted("s DESC"),
        page(&matches, len, |it| it.sorted.clone().map(std::cmp::Reverse)),
        "{query}"
    );

    // What a query skips cannot have been among the best.
    let [few, all] = [len, 9_999].map(|len| ask("SEARCH", &format!("NOCONTENT WITHSCORES LIMIT 0 {len}")));
    assert!(few.split(' ').eq(all.split(' ').take(1 + 2 * len)), "{query}: {few}");

    let mut sums = BTreeMap::new();
    matches
        .iter()
        .for_each(|(_, it)| *sums.entry(format!("g{}", it.tag)).or_insert(0) += it.number.unwrap_or(0));
    let groups =
        sums.iter().fold(sums.len().to_string(), |all, (tag, sum)| format!("{all} [g {tag} sum {sum}]"));
    assert_eq!(ask("AGGREGATE", "GROUPBY 1 @g REDUCE SUM 1 @n AS sum"), groups, "{query}");

    let read = ask("AGGREGATE", "LOAD 1 @__key FILTER @n>400 WITHCURSOR COUNT 40");
    let expected = matches.iter().filter(|(_, it)| it.number > Some(400)).map(|(key, _)| key.as_str());
    assert!(read.split(' ').filter(|it| it.starts_with("d:")).eq(expected), "{query}");
    matches.len()
}

#[test]
fn queries_agree_with_a_scan_and_scores_do_not_depend_on_the_segments() {
    let (mut primaries, mut documents, random) =
        (Primaries::new(SCHEMA), BTreeMap::new(), &mut Random::seeded(1));
    let mut matched = 0;
    for round in 0..120 {
        for _ in 0..if round % 40 == 0 { 4_000 } else { 1 << random.below(9) } {
            let (key, document) =
                (format!("d:{}", random.below(4_000)), random.chance(0.8).then(|| Document::random(random)));
            primaries.set(&key, document.as_ref().map(|it| hash(&it.fields())));
            _ = document.map(|it| documents.insert(key.clone(), it)).or_else(|| Some(documents.remove(&key)));
        }
        (0..random.below(12)).for_each(|_| _ = primaries.index.merge(1 << 20));
        matched += (0..3).map(|_| check(&mut primaries, &documents, random)).sum::<usize>();
    }
    assert!(matched > 100_000, "{matched}");

    let mut fresh = Primaries::new(SCHEMA);
    documents.iter().for_each(|(key, it)| fresh.set(key, Some(hash(&it.fields()))));
    fresh.settle();
    for scorer in ["BM25STD", "BM25", "TFIDF", "TFIDF.DOCNORM", "DISMAX"].repeat(20) {
        let line =
            format!("SEARCH `{}` NOCONTENT WITHSCORES SCORER {scorer} DIALECT 2", random_query(random, 2).0);
        assert_eq!(primaries.ask(&line), fresh.ask(&line), "{line}");
    }
}

#[test]
fn a_key_that_changes_during_a_search_is_judged_as_it_is_then() {
    let mut primaries = Primaries::with(
        "SCHEMA t TEXT n NUMERIC",
        &[("a", "t x n 1"), ("b", "t x n 2"), ("c", "t x n 3"), ("d", "t x n 4")],
    );
    primaries.settle();
    primaries.keys.all.remove(&b"a"[..]);
    primaries.keys.all.extend([(b"b".into(), hash("t y n 2")), (b"c".into(), hash("t `x y` n 9"))]);
    assert_eq!(primaries.ask("SEARCH x SORTBY n RETURN 1 n"), "2 d [n 4] c [n 9]");
}
