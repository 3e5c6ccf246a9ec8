//! The graph against an exact scan, while vectors come and go.

use super::*;
use crate::arguments::Arguments;
use stdx::Random;

fn link_one(graph: &mut Graph) {
    graph.next_links().into_iter().for_each(|links| graph.link(links));
}

/// Of 1,000 neighbours, how many a search for the ten nearest finds, and how many one for their range.
fn recall(graph: &mut Graph, mut draw: impl FnMut() -> Point) -> [usize; 2] {
    while !graph.unlinked.is_empty() {
        link_one(graph);
    }
    (0..100).fold([0; 2], |right, _| {
        let point = draw();
        let mut all: Vec<f32> =
            graph.nodes.iter().flatten().map(|it| it.point.rough_distance(&point)).collect();
        all.sort_unstable_by(f32::total_cmp);
        let found = |ef, radius| {
            let ids = graph.search(&point, ef, radius, &|_| true).unwrap();
            ids.iter().filter(|id| graph.point(**id).rough_distance(&point) <= all[9]).take(10).count()
        };
        [right[0] + found(64, None), right[1] + found(graph.field.range_ef(), Some(all[9]))]
    })
}

#[test]
fn neighbours_are_found_after_replacements_removals_and_many_copies() {
    for metric in ["L2", "COSINE", "IP"] {
        let words =
            ["HNSW", "8", "TYPE", "FLOAT32", "DIM", "8", "EF_CONSTRUCTION", "64", "DISTANCE_METRIC", metric]
                .map(str::as_bytes);
        let field = VectorField::parse(&mut Arguments(&words)).unwrap();
        let (mut graph, mut random) = (Graph::new(field), Random::seeded(1));
        let mut draw = || {
            let numbers = (0..8).map(|_| random.below(2_000) as f64 / 1e3 - 1.0);
            Point::new(&field.prepared(numbers.collect()).unwrap(), &field)
        };
        let copied = draw();
        for nth in 0..4_500 {
            graph.set(nth % 1_500, if nth % 30 == 0 { copied.clone() } else { draw() });
            link_one(&mut graph);
        }
        let replaced = recall(&mut graph, &mut draw);
        (0..1_200).for_each(|id| _ = graph.remove(id));
        let thinned = recall(&mut graph, &mut draw);
        assert!(
            replaced.iter().chain(&thinned).all(|it| *it >= 990),
            "{metric}: {replaced:?} and {thinned:?}"
        );
    }
}

#[test]
fn a_range_finds_all_copies_of_a_vector_also_after_replacements() {
    for (dimensions, metric, noise) in [
        ("8", "L2", 0.0),
        ("8", "COSINE", 0.0),
        ("128", "IP", 0.0),
        ("128", "COSINE", 1e-6),
        ("128", "COSINE", 1e-3),
    ] {
        let words = [
            "HNSW",
            "8",
            "TYPE",
            "FLOAT32",
            "EF_CONSTRUCTION",
            "64",
            "DIM",
            dimensions,
            "DISTANCE_METRIC",
            metric,
        ];
        let field = VectorField::parse(&mut Arguments(&words.map(str::as_bytes))).unwrap();
        let (mut graph, mut random) = (Graph::new(field), Random::seeded(1));
        let mut draw =
            || Vec::from_iter((0..field.dimensions).map(|_| random.below(2_000) as f64 / 1e3 - 1.0));
        let (copied, point_of) = (draw(), |numbers| Point::new(&field.prepared(numbers).unwrap(), &field));
        for nth in 0..2_000 {
            let near = |numbers: Vec<f64>| copied.iter().zip(numbers).map(|(a, b)| a + b * noise).collect();
            graph.set(nth % 1_000, point_of(if nth % 3 == 0 { near(draw()) } else { draw() }));
            link_one(&mut graph);
        }
        let point = point_of(copied);
        let radius = point.rough_distance(&point) + 0.01;
        let found = graph.search(&point, field.range_ef(), Some(radius), &|_| true).unwrap();
        let copies = found.iter().filter(|id| (*id + 1_000) % 3 == 0).count();
        assert!(copies >= 330, "{dimensions} {metric} {noise}: {copies} of 333");
    }
}
