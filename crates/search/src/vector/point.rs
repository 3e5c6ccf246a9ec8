//! One vector. A graph is walked by copies of one byte for each dimension, and its results are then measured exactly.

use super::distance::{dot, dot_of_bytes, squared_distance};
use super::field::{Metric, VectorField};
use stdx::allocator::class_bytes;
use stdx::prefetch::prefetch_address;

/// With fewer, the errors of rounding do not cancel out.
const QUANTIZED_DIMENSIONS_MIN: usize = 128;
/// More than floating-point arithmetic can change a cosine by.
const ROUNDING_MAX: f32 = 1e-3;
const LINE_BYTES: usize = 64;
const PREFETCHED_BYTES_MAX: usize = 512;

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Point {
    exact: Box<[f32]>,
    /// Empty if it is not quantized.
    bytes: Box<[i8]>,
    scale: f32,
    /// Half of its squared length, if it is [`Point::stored`] under inner product.
    half_square: Option<f32>,
    metric: Metric,
}

impl Point {
    pub(crate) fn new(exact: Vec<f32>, field: &VectorField) -> Point {
        // Under L2, vectors may be far longer than they are apart.
        let is_quantized = (field.metric == Metric::Cosine || field.has_graph && field.metric != Metric::L2)
            && exact.len() >= QUANTIZED_DIMENSIONS_MIN;
        let quantized = if is_quantized { &exact[..] } else { &[] };
        let scale = quantized.iter().fold(0.0, |most, it| it.abs().max(most)) / f32::from(i8::MAX);
        let bytes =
            quantized.iter().map(|it| ((it / scale + 0.5f32.copysign(*it)) as i8).max(-i8::MAX)).collect();
        Point { exact: exact[..].into(), bytes, scale, half_square: None, metric: field.metric }
    }

    /// One for a graph, which is linked by Euclidean distance under inner product. By that product, only the longest
    /// vectors would get links, and no walk would reach the others once those are removed.
    pub(super) fn stored(exact: Vec<f32>, field: &VectorField) -> Point {
        let half_square = (field.metric == Metric::InnerProduct).then(|| dot(&exact, &exact) / 2.0);
        Point { half_square, ..Point::new(exact, field) }
    }

    pub(crate) fn distance(&self, other: &Point) -> f32 {
        match self.metric {
            Metric::L2 => squared_distance(&self.exact, &other.exact),
            Metric::InnerProduct => 1.0 - dot(&self.exact, &other.exact),
            Metric::Cosine => match 1.0 - dot(&self.exact, &other.exact) {
                // Rounding must not part a vector from itself.
                distance if distance < 1e-4 => squared_distance(&self.exact, &other.exact) / 2.0,
                distance => distance,
            },
        }
    }

    #[inline]
    pub(super) fn rough_distance(&self, other: &Point) -> f32 {
        let base = self.half_square.zip(other.half_square).map(|(a, b)| a + b);
        if self.bytes.is_empty() {
            return if base.is_some() {
                squared_distance(&self.exact, &other.exact)
            } else {
                self.distance(other)
            };
        }
        base.unwrap_or(1.0) - dot_of_bytes(&self.bytes, &other.bytes) as f32 * self.scale * other.scale
    }

    /// The distance, if it is at most `most`. Most cosines are ruled out by the bytes, a quarter of the memory.
    pub(crate) fn distance_within(&self, other: &Point, most: f64) -> Option<f64> {
        if self.has_error_bound() {
            // Each component is off by at most half of the scale. By Cauchy and Schwarz, for unit vectors:
            let half_root = (self.bytes.len() as f32).sqrt() / 2.0;
            let (a, b) = (self.scale * half_root, other.scale * half_root);
            if f64::from(self.rough_distance(other) - (a + b + a * b + ROUNDING_MAX)) > most {
                return None;
            }
        }
        Some(f64::from(self.distance(other))).filter(|distance| *distance <= most)
    }

    #[inline]
    fn has_error_bound(&self) -> bool {
        self.metric == Metric::Cosine && !self.bytes.is_empty()
    }

    /// About the nanoseconds of a distance.
    pub(crate) fn cost(&self) -> usize {
        20 + self.exact.len() / 3
    }

    /// For [`Point::distance_within`].
    #[inline]
    pub(crate) fn prefetch(&self) {
        if self.has_error_bound() { prefetch(&self.bytes) } else { prefetch(&self.exact) }
    }

    #[inline]
    pub(super) fn prefetch_rough(&self) {
        if self.bytes.is_empty() { self.prefetch() } else { prefetch(&self.bytes) }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        class_bytes(size_of_val(&*self.exact)) + class_bytes(self.bytes.len())
    }
}

#[inline]
pub(super) fn prefetch<T>(items: &[T]) {
    for offset in (0..size_of_val(items).min(PREFETCHED_BYTES_MAX)).step_by(LINE_BYTES) {
        prefetch_address(items.as_ptr().cast::<u8>().wrapping_add(offset));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arguments::Arguments;

    #[test]
    fn the_bytes_rule_out_no_vector_that_is_near_enough() {
        let words =
            ["FLAT", "6", "TYPE", "FLOAT32", "DIM", "256", "DISTANCE_METRIC", "COSINE"].map(str::as_bytes);
        let field = VectorField::parse(&mut Arguments(&words)).unwrap();
        // Beside a first component of 127, all others are rounded in the same direction.
        let points = [0.0, 0.49, -0.51, 1.49, 63.49, 127.0, -127.0]
            .map(|rest| Point::new(field.prepared([vec![127.0], vec![rest; 255]].concat()).unwrap(), &field));
        for (a, b) in points.iter().flat_map(|a| points.iter().map(move |b| (a, b))) {
            let exact = f64::from(a.distance(b));
            assert_eq!([exact, exact - 1e-6].map(|most| a.distance_within(b, most)), [Some(exact), None]);
        }
    }
}
