//! Vectors and the distances between them. A distance is always finite. The arithmetic is in `kernel`.
//!
//! ```text
//! | components, little-endian | zeros up to a multiple of 64 bytes | squared norm, f64 |
//! ```

use std::ops::Range;

use fearless_simd::Level;

use super::element::Element;
use super::error::VectorError;
use super::kernel::{self, BLOCK_SIZE, Block, Term};

const NORM_SIZE: usize = size_of::<f64>();
/// Sums of FLOAT32 neither overflow nor vanish for vectors with such squared norms.
const MODERATE_SQUARED_NORMS: Range<f64> = 1e-20..1e30;
/// The processor follows a longer vector by itself.
const PREFETCH_BYTES_MAX: usize = 2048;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Metric {
    /// The squared Euclidean distance.
    L2,
    /// 1 minus the dot product.
    InnerProduct,
    /// 1 minus the cosine. A zero vector has the distance 1 to every vector.
    Cosine,
}

/// A vector whose components are all finite.
#[derive(Debug, Clone, PartialEq)]
pub struct Vector(Box<[u8]>);

/// A borrowed `Vector`, or one in the slab.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Point<'a>(pub(super) &'a [u8]);

/// The vectors of one element type and length, with their metric.
#[derive(Debug, Clone, Copy)]
pub(super) struct Space {
    element: Element,
    dimensions: usize,
    metric: Metric,
    level: Level,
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

impl Vector {
    pub(super) fn point(&self) -> Point<'_> {
        Point(&self.0)
    }
}

impl<'a> Point<'a> {
    pub(super) fn to_vector(self) -> Vector {
        Vector(self.0.into())
    }

    pub(super) fn blocks(self) -> &'a [Block] {
        self.0.as_chunks().0
    }

    fn squared_norm(self) -> f64 {
        f64::from_le_bytes(*self.0.last_chunk().expect("a point ends with its norm"))
    }

    fn is_moderate(self) -> bool {
        let squared_norm = self.squared_norm();
        MODERATE_SQUARED_NORMS.contains(&squared_norm) || squared_norm == 0.0
    }
}

impl Space {
    pub(super) fn new(element: Element, dimensions: usize, metric: Metric) -> Self {
        Self { element, dimensions, metric, level: Level::new() }
    }

    /// The bytes of a `Point`.
    pub(super) fn point_size(&self) -> usize {
        self.blob_size().next_multiple_of(BLOCK_SIZE) + NORM_SIZE
    }

    pub(super) fn decode(&self, blob: &[u8]) -> Result<Vector, VectorError> {
        if blob.len() != self.blob_size() {
            return Err(VectorError::BlobSize { size: blob.len(), expected: self.blob_size() });
        }
        // § Components of FLOAT64 must lie in the range of FLOAT32 too, so that no sum in f64 overflows.
        if let Some(position) = self.element.values(blob).position(|value| !(value as f32).is_finite()) {
            return Err(VectorError::BadComponent { position, element: self.element.name() });
        }
        let mut bytes = vec![0; self.point_size()];
        bytes[..blob.len()].copy_from_slice(blob);
        // The norm is added up like a dot product, so that the cosine of a vector with itself is exactly 1.
        let point = Point(&bytes);
        let mut squared_norm = kernel::sum(self.level, self.element, Term::Product, point.blocks(), point.blocks());
        if !MODERATE_SQUARED_NORMS.contains(&squared_norm) {
            squared_norm = self.sum_in_f64(Term::Product, point, point);
        }
        bytes[self.point_size() - NORM_SIZE..].copy_from_slice(&squared_norm.to_le_bytes());
        Ok(Vector(bytes.into()))
    }

    pub(super) fn of_numbers(&self, numbers: &[f64]) -> Result<Vector, VectorError> {
        if numbers.len() != self.dimensions {
            return Err(VectorError::ComponentCount { count: numbers.len(), expected: self.dimensions });
        }
        let mut blob = Vec::with_capacity(self.blob_size());
        for (position, &number) in numbers.iter().enumerate() {
            let error = || VectorError::BadComponent { position, element: self.element.name() };
            self.element.append(number, &mut blob).ok_or_else(error)?;
        }
        self.decode(&blob)
    }

    pub(super) fn distance(&self, a: Point<'_>, b: Point<'_>) -> f32 {
        let distance = match self.metric {
            Metric::L2 => self.sum(Term::SquaredDifference, a, b),
            Metric::InnerProduct => 1.0 - self.sum(Term::Product, a, b),
            Metric::Cosine => {
                let product = self.sum(Term::Product, a, b);
                let norms = (a.squared_norm() * b.squared_norm()).sqrt();
                // § A zero vector has no direction. Dividing by its norm would give NaN, which has no rank.
                if norms == 0.0 { 1.0 } else { (1.0 - product / norms).clamp(0.0, 2.0) }
            }
        };
        (distance as f32).clamp(f32::MIN, f32::MAX)
    }

    /// Starts to load a point whose distance is needed soon.
    pub(super) fn prefetch(&self, point: Point<'_>) {
        kernel::prefetch(self.level, &point.0[..point.0.len().min(PREFETCH_BYTES_MAX)]);
    }

    fn blob_size(&self) -> usize {
        self.dimensions * self.element.size()
    }

    fn sum(&self, term: Term, a: Point<'_>, b: Point<'_>) -> f64 {
        // The kernel runs before the norms are tested, so that memory is read in ascending order.
        let sum = kernel::sum(self.level, self.element, term, a.blocks(), b.blocks());
        if a.is_moderate() && b.is_moderate() { sum } else { self.sum_in_f64(term, a, b) }
    }

    #[cold]
    fn sum_in_f64(&self, term: Term, a: Point<'_>, b: Point<'_>) -> f64 {
        let pairs = self.element.values(&a.0[..self.blob_size()]).zip(self.element.values(b.0));
        match term {
            Term::Product => pairs.map(|(x, y)| x * y).sum(),
            Term::SquaredDifference => pairs.map(|(x, y)| (x - y) * (x - y)).sum(),
        }
    }
}
