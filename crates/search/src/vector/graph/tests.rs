//! The graph against an exact scan, while vectors come and go.

use super::*;
use crate::arguments::Arguments;
use stdx::Random;

fn recall(vectors: &mut Vectors, mut draw: impl FnMut() -> Vec<f32>) -> usize {
    while vectors.has_unlinked() {
        vectors.link_one();
    }
    let right = (0..100).map(|_| {
        let point = Point::new(draw(), &vectors.field);
        let distance = |id| Some(Near::new(vectors.point(id)?.distance(&point), 0));
        let mut all: Vec<Near> = (0..vectors.nodes.len() as u32).filter_map(distance).collect();
        all.sort_unstable();
        vectors
            .candidates(&point, 10, None, &|_| true)
            .unwrap()
            .filter(|id| distance(*id).unwrap() <= all[9])
            .take(10)
            .count()
    });
    right.sum()
}

#[test]
fn neighbours_are_found_after_replacements_removals_and_many_copies() {
    for metric in ["L2", "COSINE", "IP"] {
        let words =
            ["HNSW", "8", "TYPE", "FLOAT32", "DIM", "8", "EF_CONSTRUCTION", "64", "DISTANCE_METRIC", metric]
                .map(str::as_bytes);
        let field = VectorField::parse(&mut Arguments(&words)).unwrap();
        let (mut vectors, mut random) = (Vectors::new(field), Random::seeded(1));
        let mut draw =
            || field.prepared((0..8).map(|_| random.below(2_000) as f32 / 1e3 - 1.0).collect()).unwrap();
        let copied = draw();
        for nth in 0..4_500 {
            vectors.set(nth % 1_500, if nth % 30 == 0 { copied.clone() } else { draw() });
            vectors.link_one();
        }
        let replaced = recall(&mut vectors, &mut draw);
        (0..1_200).for_each(|id| vectors.remove(id));
        let thinned = recall(&mut vectors, &mut draw);
        assert!(replaced >= 990 && thinned >= 990, "{metric}: {replaced} and {thinned} of 1,000");
    }
}
