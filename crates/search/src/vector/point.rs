//! A vector as an index has it. A long one has one byte for each dimension, and only its key has it exactly.

use super::distance::{dot, dot_of_bytes, dot_of_mixed, squared_distance, squared_distance_of_mixed};
use super::field::{Metric, Vector, VectorField};
use stdx::allocator::class_bytes;
use stdx::prefetch::prefetch_address;

/// With fewer, the errors of rounding do not cancel out.
const QUANTIZED_DIMENSIONS_MIN: usize = 128;
/// More than floating-point arithmetic can change a sum by, as a share of the sizes of its terms.
const ROUNDING_MAX: f32 = 1e-4;
/// Rounded vectors count as copies below this share of their squared length, where arithmetic cannot tell them apart.
const COPY_DISTANCE_MAX: f32 = 1e-6;
/// The sum of this and a small number has the nearest integer to that number in its lowest bits.
const ROUNDER: f32 = (3 << 22) as f32;
const LINE_BYTES: usize = 64;
const PREFETCHED_BYTES_MAX: usize = 512;
/// A scan or a walk prefetches so many vectors ahead.
pub(super) const PREFETCHED_AHEAD: usize = 5;

#[derive(Clone, PartialEq, Debug)]
enum Components {
    Floats(Box<[f32]>, Metric),
    /// Each is to be multiplied by the scale, which fits them to the exact vector by least squares. So their difference
    /// from that is at a right angle to them. Their distance follows from their product.
    Bytes(Box<[i8]>, f32),
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Point {
    components: Components,
    /// Of these components, and of their difference from the exact vector.
    length: f32,
    error: f32,
}

/// The exact distance is off by at most the error.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Estimate {
    pub(crate) distance: f32,
    pub(crate) error: f32,
}

impl Estimate {
    pub(crate) const UNKNOWN: Estimate = Estimate { distance: 0.0, error: f32::INFINITY };

    pub(crate) fn least(self) -> f64 {
        f64::from(self.distance) - f64::from(self.error)
    }

    pub(crate) fn most(self) -> f64 {
        f64::from(self.distance) + f64::from(self.error)
    }
}

impl Point {
    pub(crate) fn new(vector: &Vector, field: &VectorField) -> Point {
        let (exact, metric) = (&vector.single[..], field.metric);
        // Under L2, vectors may be far longer than they are apart.
        if metric == Metric::L2 || exact.len() < QUANTIZED_DIMENSIONS_MIN {
            let length = dot(exact, exact).sqrt();
            let error =
                if vector.double.is_empty() { 0.0 } else { (length * f32::EPSILON).max(f32::MIN_POSITIVE) };
            return Point { components: Components::Floats(exact.into(), metric), length, error };
        }
        // Unlike comparisons and casts of floats, these forms are vectorised.
        let scale = f32::from_bits(exact.iter().fold(0, |most, it| it.abs().to_bits().max(most)))
            / f32::from(i8::MAX);
        let bytes: Box<[i8]> =
            exact.iter().map(|it| ((it / scale + ROUNDER).to_bits() as i8).max(-i8::MAX)).collect();
        let square = dot_of_bytes(&bytes, &bytes) as f32;
        let scale = Some(dot_of_mixed(&bytes, exact) / square).filter(|it| it.is_finite()).unwrap_or(scale);
        let error = squared_distance_of_mixed(&bytes, scale, exact).sqrt().max(f32::MIN_POSITIVE);
        Point { components: Components::Bytes(bytes, scale), length: square.sqrt() * scale, error }
    }

    #[inline(always)]
    pub(super) fn rough_distance(&self, other: &Point) -> f32 {
        match (&self.components, &other.components) {
            (Components::Floats(a, metric), Components::Floats(b, _)) => metric.distance(a, b),
            _ => 1.0 - self.product(other),
        }
    }

    /// What a graph is linked by: a multiple of the squared Euclidean distance, and 0 for a copy. By the inner product,
    /// only the longest vectors would get links, and no walk would reach the others once those are removed.
    #[inline]
    pub(super) fn link_distance(&self, other: &Point) -> f32 {
        if let (Components::Floats(a, _), Components::Floats(b, _)) = (&self.components, &other.components) {
            return squared_distance(a, b);
        }
        let squares = (self.length.powi(2) + other.length.powi(2)) / 2.0;
        let distance = squares - self.product(other);
        if distance < squares * COPY_DISTANCE_MAX { 0.0 } else { distance }
    }

    /// Of rounded vectors.
    #[inline(always)]
    fn product(&self, other: &Point) -> f32 {
        let (Components::Bytes(a, a_scale), Components::Bytes(b, b_scale)) =
            (&self.components, &other.components)
        else {
            unreachable!("the vectors of a field have one form")
        };
        dot_of_bytes(a, b) as f32 * a_scale * b_scale
    }

    /// The error follows from the inequalities of the triangle, and of Cauchy and Schwarz.
    #[inline]
    pub(crate) fn estimate(&self, other: &Point) -> Estimate {
        let (distance, errors) = (self.rough_distance(other), self.error + other.error);
        let error = match self.components {
            _ if errors == 0.0 => 0.0,
            Components::Floats(_, Metric::L2) => {
                (2.0 * distance.sqrt() + errors) * errors + distance * ROUNDING_MAX + f32::MIN_POSITIVE
            }
            Components::Floats(..) => self.product_error(other, 1.0),
            Components::Bytes(..) => {
                self.product_error(other, sine(1.0 - distance, self.length * other.length))
            }
        };
        if (distance + error).is_finite() { Estimate { distance, error } } else { Estimate::UNKNOWN }
    }

    /// The error of one counts only with the part of the other that has its direction, at most this share.
    #[inline]
    fn product_error(&self, other: &Point, share: f32) -> f32 {
        let rounding = (1.0 + self.length * other.length) * ROUNDING_MAX;
        (self.error * other.length + other.error * self.length) * share + self.error * other.error + rounding
    }

    /// That of an estimate with a vector like this one, at any angle.
    pub(super) fn usual_error(&self) -> f32 {
        match self.components {
            Components::Floats(..) => self.estimate(self).error,
            Components::Bytes(..) => self.product_error(self, self.likely_error_share()),
        }
    }

    /// Slower, and with about half the error: it takes the exact vector of the other point.
    pub(crate) fn closer_estimate(&self, other: &Point, exact: &Vector) -> Estimate {
        let Components::Bytes(bytes, scale) = &self.components else { return self.estimate(other) };
        let (product, length) = (dot_of_mixed(bytes, &exact.single) * scale, other.length + other.error);
        let (distance, lengths) = (1.0 - product, self.length * length);
        let error = self.error * length * sine(product, lengths) + (1.0 + lengths) * ROUNDING_MAX;
        if (distance + error).is_finite() { Estimate { distance, error } } else { Estimate::UNKNOWN }
    }

    /// The share of an [`Estimate::error`] that is hardly ever exceeded: the errors of the components cancel out.
    pub(crate) fn likely_error_share(&self) -> f32 {
        /// About so many standard deviations.
        const DEVIATIONS: f32 = 3.0;
        if let Components::Bytes(bytes, _) = &self.components {
            DEVIATIONS / (bytes.len() as f32).sqrt()
        } else {
            1.0
        }
    }

    pub(crate) fn is_rounded(&self) -> bool {
        self.error > 0.0
    }

    /// About the nanoseconds of a distance.
    pub(crate) fn cost(&self) -> usize {
        30 + self.bytes().1 / 10
    }

    #[inline]
    pub(super) fn prefetch(&self) {
        let (start, len) = self.bytes();
        // A fixed number, so that the loop is unrolled.
        for line in 0..PREFETCHED_BYTES_MAX / LINE_BYTES {
            prefetch_address(start.wrapping_add((line * LINE_BYTES).min(len - 1)));
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        class_bytes(self.bytes().1)
    }

    #[inline]
    fn bytes(&self) -> (*const u8, usize) {
        match &self.components {
            Components::Floats(floats, _) => (floats.as_ptr().cast(), size_of_val(&**floats)),
            Components::Bytes(bytes, _) => (bytes.as_ptr().cast(), bytes.len()),
        }
    }
}

/// At least that of the angle between two vectors with these products of themselves and of their lengths.
#[inline]
fn sine(product: f32, lengths: f32) -> f32 {
    // A product that went through a distance is only as precise as 1 is.
    let cosine = ((product.abs() - f32::EPSILON) / lengths - ROUNDING_MAX).max(0.0);
    (1.0 - cosine * cosine).max(0.0).sqrt()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arguments::Arguments;

    #[test]
    fn the_exact_distance_is_within_the_error_of_the_estimate() {
        for (kind, metric) in
            ["FLOAT32", "FLOAT64"].into_iter().flat_map(|it| ["COSINE", "IP", "L2"].map(|by| (it, by)))
        {
            let words =
                ["FLAT", "6", "TYPE", kind, "DIM", "256", "DISTANCE_METRIC", metric].map(str::as_bytes);
            let field = VectorField::parse(&mut Arguments(&words)).unwrap();
            // Beside a first component of 127, all others are rounded in the same direction.
            let vectors = [0.0, 0.49, 0.490_000_001, -0.51, 1.49, 63.49, 127.0, -127.0, 1e18, 3e38, -3e38]
                .map(|rest| field.prepared([vec![127.0], vec![rest; 255]].concat()).unwrap());
            for (a, b) in vectors.iter().flat_map(|a| vectors.iter().map(move |b| (a, b))) {
                let (exact, own, other) =
                    (field.distance(a, b), Point::new(a, &field), Point::new(b, &field));
                for estimate in [own.estimate(&other), own.closer_estimate(&other, b)] {
                    assert!(
                        exact.is_finite() && (estimate.least()..=estimate.most()).contains(&exact),
                        "{kind} {metric}: {exact}, {estimate:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn the_error_falls_with_the_angle_and_holds_where_the_vectors_differ_along_it() {
        let words =
            ["FLAT", "6", "TYPE", "FLOAT32", "DIM", "256", "DISTANCE_METRIC", "IP"].map(str::as_bytes);
        let (field, mut random) =
            (VectorField::parse(&mut Arguments(&words)).unwrap(), stdx::Random::seeded(1));
        for size in [1e-4, 0.1, 1.0, 1e4] {
            let numbers = (0..256).map(|_| (random.below(2_000) as f64 / 1e3 - 1.0) * size);
            let a = field.prepared(numbers.collect()).unwrap();
            let own = Point::new(&a, &field);
            let Components::Bytes(bytes, scale) = &own.components else { panic!("it is not rounded") };
            let errors = [0.0, 3.0, -30.0, 300.0, 1e5].map(|times| {
                let moved = |(exact, byte): (&f32, &i8)| exact + times * (exact - f32::from(*byte) * scale);
                let b =
                    field.prepared(a.single.iter().zip(bytes).map(moved).map(f64::from).collect()).unwrap();
                let (exact, other) = (field.distance(&a, &b), Point::new(&b, &field));
                [own.closer_estimate(&other, &b), own.estimate(&other)].map(|estimate| {
                    assert!((estimate.least()..=estimate.most()).contains(&exact), "{exact}, {estimate:?}");
                    estimate.error / other.length
                })
            });
            assert!(size < 1.0 || (0..2).all(|at| 5.0 * errors[1][at] < errors[4][at]), "{errors:?}");
        }
    }
}
