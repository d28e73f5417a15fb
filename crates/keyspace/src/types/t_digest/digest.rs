//! A t-digest's elements. Hot path.
//!
//! ```text
//! part 0   compression u32 | min f64 | max f64 | merged centroids u32 | merged weight u64 | buffered weight u64
//!          | compressions u64                                                      one element, little-endian
//! part 1   mean f64 | weight u64          one for each centroid: the merged ones by their means, and then the buffer
//! ```

use bytes::{Buf, BufMut};

use crate::collection::{Collection, CollectionType};
use crate::shape::ValueType;
use crate::tree::Tree;
use crate::types::t_digest::summary::{Centroid, Figures, Summary};

const FIGURES: usize = 0;
const CENTROIDS: usize = 1;
const FIGURES_BYTES: usize = 48;
/// Sorting, merging and storing a centroid takes about as long as copying this many bytes.
const CENTROID_WORK_BYTES: usize = 128;

#[derive(Debug, Clone)]
pub struct TDigest(Collection);

impl TDigest {
    pub fn exists(&self) -> bool {
        !self.0.is_empty()
    }

    pub fn figures(&self) -> Figures {
        let mut bytes = self.0.part(FIGURES).first().expect("the digest exists");
        Figures {
            compression: bytes.get_u32_le(),
            min: bytes.get_f64_le(),
            max: bytes.get_f64_le(),
            merged_count: bytes.get_u32_le() as usize,
            merged_weight: bytes.get_u64_le(),
            buffered_weight: bytes.get_u64_le(),
            compression_count: bytes.get_u64_le(),
        }
    }

    /// Including the buffer.
    pub fn centroid_count(&self) -> usize {
        self.0.part(CENTROIDS).len()
    }

    /// The work of merging so many centroids.
    pub fn work_bytes(centroid_count: usize) -> usize {
        centroid_count.saturating_mul(CENTROID_WORK_BYTES)
    }

    /// The work of adding so many values, beside parsing them.
    pub fn adding_work_bytes(&self, value_count: usize) -> usize {
        let count = self.centroid_count() + value_count;
        if self.exists() && self.figures().is_full_at(count) { Self::work_bytes(count) } else { 0 }
    }

    /// A copy. § Reads merge the buffer in such a copy, because only a logged write may change what is stored.
    pub fn summary(&self) -> Summary {
        let decode = |mut bytes: &[u8]| Centroid { mean: bytes.get_f64_le(), weight: bytes.get_u64_le() };
        Summary { figures: self.figures(), centroids: self.0.part(CENTROIDS).iter().map(decode).collect() }
    }

    /// Replaces the content, or sets up a digest that does not exist yet.
    pub fn assign(&mut self, summary: &Summary) {
        *self.0.part_mut(CENTROIDS) = Tree::EMPTY;
        summary.centroids.iter().for_each(|centroid| self.push(*centroid));
        self.set_figures(summary.figures);
    }

    /// The values must be finite, and the caller has checked the sum of the weights.
    pub fn add(&mut self, values: &[f64]) {
        let mut figures = self.figures();
        for centroid in values.iter().map(|value| Centroid { mean: *value, weight: 1 }) {
            if figures.is_full_at(self.centroid_count()) {
                let summary = Summary { figures, ..self.summary() }.compressed();
                self.assign(&summary);
                figures = summary.figures;
            }
            figures.note(centroid);
            self.push(centroid);
        }
        self.set_figures(figures);
    }

    /// Appends a centroid. The caller sets figures that include it.
    pub(crate) fn push(&mut self, Centroid { mean, weight }: Centroid) {
        self.0.part_mut(CENTROIDS).push([mean.to_le_bytes(), weight.to_le_bytes()].as_flattened());
    }

    pub fn set_figures(&mut self, figures: Figures) {
        let mut element = [0; FIGURES_BYTES];
        let mut rest = &mut element[..];
        rest.put_u32_le(figures.compression);
        rest.put_f64_le(figures.min);
        rest.put_f64_le(figures.max);
        rest.put_u32_le(figures.merged_count as u32);
        rest.put_u64_le(figures.merged_weight);
        rest.put_u64_le(figures.buffered_weight);
        rest.put_u64_le(figures.compression_count);
        let tree = self.0.part_mut(FIGURES);
        if tree.is_empty() { tree.push(&element) } else { tree.replace(0, &element) }
    }
}

impl From<Collection> for TDigest {
    fn from(collection: Collection) -> Self {
        Self(collection)
    }
}

impl From<TDigest> for Collection {
    fn from(digest: TDigest) -> Self {
        digest.0
    }
}

impl CollectionType for TDigest {
    const TYPE: ValueType = ValueType::TDigest;
}
