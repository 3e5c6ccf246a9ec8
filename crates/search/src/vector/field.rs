//! The options of a vector field, and vectors as clients send them.

use super::distance::{dot, squared_distance};
use crate::Result;
use crate::arguments::{Arguments, unsupported};
use half::{bf16, f16};

const DIMENSIONS_MAX: usize = 32_768;
const LINKS_MAX: usize = 128;
pub(crate) const EF_MAX: usize = 4_096;
/// The least width of a walk into a range. Under inner product, the graph is linked by another distance than the walk's.
const RANGE_EF: usize = 16;
const RANGE_EF_WITH_SLACK: usize = 10;
const INNER_PRODUCT_RANGE_EF: usize = 40;
/// See [`VectorField::range_slack`]. With fewer dimensions, distances cost little and differ too much for that.
const RANGE_SLACK: f32 = 1.6;
const SLACK_DIMENSIONS_MIN: usize = 128;
/// A smaller cosine distance is computed from the difference, so that rounding does not part a vector from itself.
const NEAR_COSINE: f32 = 1e-4;

/// A checked vector, which has length 1 under the cosine.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Vector {
    pub(super) single: Vec<f32>,
    /// Empty unless its type is `FLOAT64`.
    pub(super) double: Vec<f64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Metric {
    Cosine,
    L2,
    InnerProduct,
}

const METRICS: [(&str, Metric); 3] =
    [("COSINE", Metric::Cosine), ("L2", Metric::L2), ("IP", Metric::InnerProduct)];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Component {
    Float32,
    Float16,
    BrainFloat16,
    Float64,
    Int8,
    Uint8,
}

const COMPONENTS: [(&str, Component); 6] = [
    ("FLOAT32", Component::Float32),
    ("FLOAT16", Component::Float16),
    ("BFLOAT16", Component::BrainFloat16),
    ("FLOAT64", Component::Float64),
    ("INT8", Component::Int8),
    ("UINT8", Component::Uint8),
];
const COMPONENT_BYTES: [usize; 6] = [4, 2, 2, 8, 1, 1];

#[derive(Clone, Copy, Debug)]
pub(crate) struct VectorField {
    component: Component,
    pub(crate) dimensions: usize,
    pub(super) metric: Metric,
    /// HNSW, or else FLAT.
    pub(crate) has_graph: bool,
    /// `M`.
    pub(crate) links: usize,
    pub(crate) ef_construction: usize,
    pub(crate) ef_runtime: usize,
    /// A walk for a range goes beyond the radius by this share of it.
    pub(crate) epsilon: f64,
}

impl VectorField {
    /// Reads what follows `VECTOR`.
    pub(crate) fn parse(rest: &mut Arguments<'_>) -> Result<VectorField> {
        let has_graph = named(&[("FLAT", false), ("HNSW", true)], "vector algorithm", &rest.word("VECTOR")?)?;
        let (mut component, mut dimensions, mut metric) = (None, None, None);
        let (mut links, mut ef_construction, mut ef_runtime, mut epsilon) = (16, 200, 10, 0.01);
        let mut list = rest.list("VECTOR")?;
        while let Some(option) = list.option() {
            match option.as_str() {
                of @ "TYPE" => component = Some(named(&COMPONENTS, "vector type", &list.word(of)?)?),
                of @ "DIM" => dimensions = Some(list.number(of, 1..=DIMENSIONS_MAX)?),
                of @ "DISTANCE_METRIC" => metric = Some(named(&METRICS, "distance metric", &list.word(of)?)?),
                of @ "M" if has_graph => links = list.number(of, 2..=LINKS_MAX)?,
                of @ "EF_CONSTRUCTION" if has_graph => ef_construction = list.number(of, 1..=EF_MAX)?,
                of @ "EF_RUNTIME" if has_graph => ef_runtime = list.number(of, 1..=EF_MAX)?,
                of @ "EPSILON" => epsilon = list.number(of, 0.0..=f64::INFINITY)?,
                // Hints that nothing needs: each vector is allocated by itself.
                of @ ("INITIAL_CAP" | "BLOCK_SIZE") => _ = list.number(of, 0.0..=f64::INFINITY)?,
                other => return unsupported("vector option", other),
            }
        }
        let ((component, dimensions), metric) = component
            .zip(dimensions)
            .zip(metric)
            .ok_or("a vector field needs TYPE, DIM and DISTANCE_METRIC")?;
        Ok(VectorField {
            component,
            dimensions,
            metric,
            has_graph,
            links,
            ef_construction,
            ef_runtime,
            epsilon,
        })
    }

    /// The width of the walk that leads into a range.
    pub(super) fn range_ef(&self) -> usize {
        self.ef_runtime.max(match self.range_slack() {
            Some(_) => RANGE_EF_WITH_SLACK,
            None if self.metric == Metric::InnerProduct => INNER_PRODUCT_RANGE_EF,
            None => RANGE_EF,
        })
    }

    /// How much farther than the nearest vector that walk looks, unless the index asks for a wider one. An inner product
    /// is no length, so a multiple of it means nothing.
    pub(super) fn range_slack(&self) -> Option<f32> {
        let applies = self.metric != Metric::InnerProduct && self.dimensions >= SLACK_DIMENSIONS_MIN;
        (applies && self.ef_runtime <= RANGE_EF).then_some(RANGE_SLACK)
    }

    pub(crate) fn type_name(&self) -> &'static str {
        COMPONENTS[self.component as usize].0
    }

    pub(crate) fn has_new_type(&self) -> bool {
        matches!(self.component, Component::Float64 | Component::Int8 | Component::Uint8)
    }

    pub(crate) fn metric_name(&self) -> &'static str {
        METRICS[self.metric as usize].0
    }

    /// From its components in little-endian bytes. An error follows the name of the vector.
    pub(crate) fn decoded(&self, blob: &[u8]) -> Result<Vector> {
        fn each<const N: usize, T>(blob: &[u8], read: impl Fn([u8; N]) -> T) -> Vec<T> {
            blob.as_chunks().0.iter().copied().map(read).collect()
        }
        let wanted = self.dimensions * COMPONENT_BYTES[self.component as usize];
        self.checked(match self.component {
            _ if blob.len() != wanted => {
                return Err(format!("has {} bytes, and the index needs {wanted}", blob.len()));
            }
            Component::Float64 => return self.prepared(each(blob, f64::from_le_bytes)),
            Component::Float32 => each(blob, f32::from_le_bytes),
            Component::Float16 => each(blob, |bytes| f16::from_le_bytes(bytes).to_f32()),
            Component::BrainFloat16 => each(blob, |bytes| bf16::from_le_bytes(bytes).to_f32()),
            Component::Int8 => each(blob, |bytes| i8::from_le_bytes(bytes).into()),
            Component::Uint8 => each(blob, |[byte]| byte.into()),
        })
    }

    /// From the numbers of a JSON array.
    pub(crate) fn prepared(&self, mut numbers: Vec<f64>) -> Result<Vector> {
        let vector = self.checked(numbers.iter().map(|it| *it as f32).collect())?;
        if self.component != Component::Float64 {
            return Ok(vector);
        }
        if self.metric == Metric::Cosine {
            numbers = normalized(numbers);
        }
        Ok(Vector { single: numbers.iter().map(|it| *it as f32).collect(), double: numbers })
    }

    fn checked(&self, mut single: Vec<f32>) -> Result<Vector> {
        if single.len() != self.dimensions {
            return Err(format!("has {} dimensions, and the index needs {}", single.len(), self.dimensions));
        }
        let square = dot(&single, &single);
        if !square.is_finite() && !single.iter().all(|component| component.is_finite()) {
            return Err(format!("has a component that is no number or beyond {:e}", f32::MAX));
        }
        match (self.metric == Metric::Cosine).then_some(square) {
            Some(square) if square.is_normal() => single.iter_mut().for_each(|it| *it /= square.sqrt()),
            // Single precision cannot hold the square.
            Some(_) => single = normalized(widened(&single)).iter().map(|it| *it as f32).collect(),
            None => {}
        }
        Ok(Vector { single, double: Vec::new() })
    }

    /// The exact one.
    pub(crate) fn distance(&self, a: &Vector, b: &Vector) -> f64 {
        if self.component == Component::Float64 {
            return self.metric.double_distance(&a.double, &b.double);
        }
        match self.metric.distance(&a.single, &b.single) {
            distance if distance.is_finite() => distance.into(),
            _ => self.metric.double_distance(&widened(&a.single), &widened(&b.single)),
        }
    }

    /// A radius with the precision of its distances.
    pub(crate) fn rounded(&self, radius: f64) -> f64 {
        let is_double = self.component == Component::Float64 || radius > f32::MAX.into();
        if is_double { radius } else { (radius as f32).into() }
    }

    /// A distance as a score, which is 1 for the same vector.
    pub(crate) fn similarity(&self, distance: f64) -> f64 {
        if self.metric == Metric::L2 { 1.0 / (1.0 + distance) } else { 1.0 - distance / 2.0 }
    }
}

impl Metric {
    pub(super) fn distance(self, a: &[f32], b: &[f32]) -> f32 {
        match self {
            Metric::L2 => squared_distance(a, b),
            Metric::InnerProduct => 1.0 - dot(a, b),
            Metric::Cosine => match 1.0 - dot(a, b) {
                distance if distance < NEAR_COSINE => squared_distance(a, b) / 2.0,
                distance => distance,
            },
        }
    }

    fn double_distance(self, a: &[f64], b: &[f64]) -> f64 {
        let squared_distance = || a.iter().zip(b).map(|(a, b)| (a - b) * (a - b)).sum::<f64>();
        let product_distance = || 1.0 - a.iter().zip(b).map(|(a, b)| a * b).sum::<f64>();
        match self {
            Metric::L2 => squared_distance(),
            Metric::Cosine if product_distance() < NEAR_COSINE.into() => squared_distance() / 2.0,
            Metric::Cosine | Metric::InnerProduct => product_distance(),
        }
    }
}

fn widened(components: &[f32]) -> Vec<f64> {
    components.iter().copied().map(f64::from).collect()
}

fn normalized(mut components: Vec<f64>) -> Vec<f64> {
    let length = components.iter().map(|it| it * it).sum::<f64>().sqrt();
    components.iter_mut().filter(|_| length > 0.0).for_each(|component| *component /= length);
    components
}

fn named<T: Copy>(all: &[(&str, T)], kind: &str, name: &str) -> Result<T> {
    all.iter().find(|(other, _)| *other == name).map_or_else(|| unsupported(kind, name), |(_, it)| Ok(*it))
}
