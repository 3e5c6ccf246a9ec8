//! The options of a vector field, and vectors as clients send them.

use crate::Result;
use crate::arguments::{Arguments, unsupported};
use half::{bf16, f16};

const DIMENSIONS_MAX: usize = 32_768;
const LINKS_MAX: usize = 128;
pub(crate) const EF_MAX: usize = 4_096;
/// Sums of the squares of larger components could overflow.
const COMPONENT_MAX: f32 = 1e16;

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
}

const COMPONENTS: [(&str, Component); 3] =
    [("FLOAT32", Component::Float32), ("FLOAT16", Component::Float16), ("BFLOAT16", Component::BrainFloat16)];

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
}

impl VectorField {
    /// Reads what follows `VECTOR`.
    pub(crate) fn parse(rest: &mut Arguments<'_>) -> Result<VectorField> {
        let has_graph = named(&[("FLAT", false), ("HNSW", true)], "vector algorithm", &rest.word("VECTOR")?)?;
        let (mut component, mut dimensions, mut metric) = (None, None, None);
        let (mut links, mut ef_construction, mut ef_runtime) = (16, 200, 10);
        let mut list = rest.list("VECTOR")?;
        while let Some(option) = list.option() {
            match option.as_str() {
                of @ "TYPE" => component = Some(named(&COMPONENTS, "vector type", &list.word(of)?)?),
                of @ "DIM" => dimensions = Some(list.number(of, 1..=DIMENSIONS_MAX)?),
                of @ "DISTANCE_METRIC" => metric = Some(named(&METRICS, "distance metric", &list.word(of)?)?),
                of @ "M" if has_graph => links = list.number(of, 2..=LINKS_MAX)?,
                of @ "EF_CONSTRUCTION" if has_graph => ef_construction = list.number(of, 1..=EF_MAX)?,
                of @ "EF_RUNTIME" if has_graph => ef_runtime = list.number(of, 1..=EF_MAX)?,
                // Hints that nothing needs: each vector is allocated by itself, and a range is always exact.
                of @ ("INITIAL_CAP" | "BLOCK_SIZE" | "EPSILON") => {
                    _ = list.number(of, 0.0..=f64::INFINITY)?;
                }
                other => return unsupported("vector option", other),
            }
        }
        let ((component, dimensions), metric) = component
            .zip(dimensions)
            .zip(metric)
            .ok_or("a vector field needs TYPE, DIM and DISTANCE_METRIC")?;
        Ok(VectorField { component, dimensions, metric, has_graph, links, ef_construction, ef_runtime })
    }

    pub(crate) fn type_name(&self) -> &'static str {
        COMPONENTS[self.component as usize].0
    }

    pub(crate) fn metric_name(&self) -> &'static str {
        METRICS[self.metric as usize].0
    }

    /// The components in little-endian bytes. An error follows the name of the vector.
    pub(crate) fn decoded(&self, blob: &[u8]) -> Result<Vec<f32>> {
        let wanted = self.dimensions
            * if self.component == Component::Float32 { size_of::<f32>() } else { size_of::<f16>() };
        let halves = blob.as_chunks().0.iter().copied();
        Ok(match self.component {
            _ if blob.len() != wanted => {
                return Err(format!("has {} bytes, and the index needs {wanted}", blob.len()));
            }
            Component::Float32 => blob.as_chunks().0.iter().copied().map(f32::from_le_bytes).collect(),
            Component::Float16 => halves.map(|bytes| f16::from_le_bytes(bytes).to_f32()).collect(),
            Component::BrainFloat16 => halves.map(|bytes| bf16::from_le_bytes(bytes).to_f32()).collect(),
        })
    }

    /// Checks a vector, and scales it to length 1 for the cosine.
    pub(crate) fn prepared(&self, mut vector: Vec<f32>) -> Result<Vec<f32>> {
        if vector.len() != self.dimensions {
            return Err(format!("has {} dimensions, and the index needs {}", vector.len(), self.dimensions));
        } else if !vector.iter().all(|component| component.abs() <= COMPONENT_MAX) {
            return Err(format!("has a component that is no number or beyond {COMPONENT_MAX:e}"));
        }
        let length = super::distance::dot(&vector, &vector).sqrt();
        if self.metric == Metric::Cosine && length > 0.0 {
            vector.iter_mut().for_each(|component| *component /= length);
        }
        Ok(vector)
    }
}

fn named<T: Copy>(all: &[(&str, T)], kind: &str, name: &str) -> Result<T> {
    all.iter().find(|(other, _)| *other == name).map_or_else(|| unsupported(kind, name), |(_, it)| Ok(*it))
}
