//! Random documents and queries, and what a query means.

use stdx::Random;

/// Each with its stem. There is no stop word among them.
const WORDS: [(&str, &str); 8] = [
    ("run", "run"),
    ("running", "run"),
    ("runs", "run"),
    ("rust", "rust"),
    ("cache", "cach"),
    ("caches", "cach"),
    ("node", "node"),
    ("grün", "grün"),
];
const TAGS: [&str; 4] = ["red", "red-ish", "dark blue", "7"];

#[derive(Clone, Debug, Default)]
pub(super) struct Document {
    pub(super) text: String,
    pub(super) tags: Vec<String>,
    pub(super) number: Option<i64>,
    /// Small integers, so that distances are exact.
    pub(super) vector: Option<[f32; 2]>,
}

fn pick<T: Copy>(random: &mut Random, all: &[T]) -> T {
    all[random.below(all.len() as u64) as usize]
}

impl Document {
    pub(super) fn random(random: &mut Random) -> Document {
        let words = (0..random.below(9))
            .flat_map(|_| [pick(random, &WORDS).0, pick(random, &[" ", ", ", " the ", "-"])]);
        Document {
            text: words.collect(),
            tags: (0..random.below(3)).map(|_| pick(random, &TAGS).to_uppercase()).collect(),
            number: random.chance(0.9).then(|| random.below(40) as i64 - 20),
            vector: random.chance(0.9).then(|| [0; 2].map(|_| random.below(40) as f32 - 20.0)),
        }
    }

    pub(super) fn words(&self) -> Vec<&str> {
        self.text.split([' ', ',', '-']).filter(|word| !["", "the"].contains(word)).collect()
    }

    /// From the origin, which every query measures from.
    pub(super) fn distance(&self) -> Option<i64> {
        self.vector.map(|[x, y]| (x * x + y * y) as i64)
    }

    pub(super) fn count_stem(&self, stem: &str) -> usize {
        self.words().into_iter().filter(|word| WORDS.contains(&(word, stem))).count()
    }
}

pub(super) type Test = Box<dyn Fn(&Document) -> bool>;

/// A query string, and its meaning.
pub(super) fn random_query(random: &mut Random, depth: u32) -> (String, Test) {
    let ((word, stem), other, tag) = (pick(random, &WORDS), pick(random, &WORDS).0, pick(random, &TAGS));
    let (low, high) = (random.below(30) as i64 - 20, random.below(30) as i64 - 10);
    match random.below(if depth == 0 { 8 } else { 14 }) {
        0 => (word.to_uppercase(), Box::new(move |it| it.count_stem(stem) > 0)),
        1 => (
            format!("@t:\"{word} {other}\""),
            Box::new(move |it| it.words().windows(2).any(|pair| pair == [word, other])),
        ),
        2 => (
            format!("@t:({}*)", &word[..2]),
            Box::new(move |it| it.words().iter().any(|own| own.starts_with(&word[..2]))),
        ),
        3 => (
            format!("@g:{{{} | none}}", tag.replace('-', "\\-")),
            Box::new(move |it| it.tags.contains(&tag.to_uppercase())),
        ),
        4 => ("@g:{*ed*}".to_owned(), Box::new(|it| it.tags.iter().any(|tag| tag.contains("ED")))),
        5 => (
            format!("@n:[({low} {high}]"),
            Box::new(move |it| it.number.is_some_and(|n| low < n && n <= high)),
        ),
        6 => (
            format!("@v:[VECTOR_RANGE {} $v]", low * low),
            Box::new(move |it| it.distance().is_some_and(|it| it <= low * low)),
        ),
        7 => ("*".to_owned(), Box::new(|_| true)),
        kind => {
            let ((a, first), (b, second)) =
                (random_query(random, depth - 1), random_query(random, depth - 1));
            match kind % 3 {
                0 => (format!("({a} {b})"), Box::new(move |it| first(it) && second(it))),
                1 => (format!("({a} | {b})"), Box::new(move |it| first(it) || second(it))),
                _ => (format!("-({a})"), Box::new(move |it| !first(it))),
            }
        }
    }
}
