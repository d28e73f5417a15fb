//! Vectors and the distances between them.

use super::element::Element;
use super::error::VectorError;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Metric {
    /// The squared Euclidean distance.
    L2,
    /// 1 minus the dot product.
    InnerProduct,
    /// 1 minus the cosine. A zero vector has the distance 1 to every vector.
    Cosine,
}

/// A vector whose components are all finite.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Vector {
    bytes: Box<[u8]>,
    norm: f64,
}

/// The vectors of one element type and length, with their metric.
#[derive(Debug, Clone, Copy)]
pub(super) struct Space {
    element: Element,
    dimensions: usize,
    metric: Metric,
}

impl Metric {
    pub(super) const ALL: [Self; 3] = [Self::L2, Self::InnerProduct, Self::Cosine];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::L2 => "L2",
            Self::InnerProduct => "IP",
            Self::Cosine => "COSINE",
        }
    }
}

impl Space {
    pub(super) fn new(element: Element, dimensions: usize, metric: Metric) -> Self {
        Self { element, dimensions, metric }
    }

    pub(super) fn vector_size(&self) -> usize {
        self.dimensions * self.element.size()
    }

    pub(super) fn decode(&self, blob: &[u8]) -> Result<Vector, VectorError> {
        if blob.len() != self.vector_size() {
            return Err(VectorError::BlobSize { size: blob.len(), expected: self.vector_size() });
        }
        if let Some(position) = self.element.values(blob).position(|value| !value.is_finite()) {
            return Err(VectorError::BadComponent { position, element: self.element.name() });
        }
        Ok(Vector { bytes: blob.into(), norm: self.element.values(blob).fold(0.0, f64::hypot) })
    }

    pub(super) fn of_numbers(&self, numbers: &[f64]) -> Result<Vector, VectorError> {
        if numbers.len() != self.dimensions {
            return Err(VectorError::ComponentCount { count: numbers.len(), expected: self.dimensions });
        }
        let mut blob = Vec::with_capacity(self.vector_size());
        for (position, &number) in numbers.iter().enumerate() {
            let error = VectorError::BadComponent { position, element: self.element.name() };
            self.element.append(number, &mut blob).ok_or(error)?;
        }
        self.decode(&blob)
    }

    pub(super) fn distance(&self, a: &Vector, b: &Vector) -> f32 {
        let pairs = self.element.values(&a.bytes).zip(self.element.values(&b.bytes));
        let distance = match self.metric {
            Metric::L2 => pairs.map(|(x, y)| (x - y) * (x - y)).sum(),
            Metric::InnerProduct => 1.0 - pairs.map(|(x, y)| x * y).sum::<f64>(),
            Metric::Cosine if a.norm == 0.0 || b.norm == 0.0 => 1.0,
            Metric::Cosine => (1.0 - pairs.map(|(x, y)| x / a.norm * (y / b.norm)).sum::<f64>()).max(0.0),
        };
        (distance as f32).min(f32::MAX)
    }
}
