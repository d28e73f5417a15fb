//! Putting elements in order.
//!
//! § Elements with equal weights are ordered by their own bytes. Only equal elements tie, so the result depends neither
//! on the order in which they came nor on the sorting algorithm.

use std::cmp::Ordering;
use std::ops::Range;

use crate::errors::{SortError, WireError};
use crate::families::sort::texts::Texts;
use crate::parse::{parse_double, parse_lax_double};

/// The options ALPHA, DESC and LIMIT.
#[derive(Debug, Clone, Copy)]
pub struct Order {
    pub is_alpha: bool,
    pub is_descending: bool,
    pub offset: usize,
    pub count: usize,
}

/// The elements of a request before they are sorted.
#[derive(Debug)]
pub struct Unsorted {
    pub elements: Texts,
    /// One for each element. Without BY the elements are their own weights.
    pub weights: Option<Texts>,
    /// `None` if the elements are in order already, and LIMIT has been applied.
    pub order: Option<Order>,
}

impl Order {
    /// The positions that LIMIT keeps of `len` elements in order.
    pub fn kept(self, len: usize) -> Range<usize> {
        self.offset.min(len)..self.offset.saturating_add(self.count).min(len)
    }

    /// The `items` that LIMIT keeps, in order. The others are not sorted.
    fn arrange<T>(self, items: &mut [T], ascending: impl Fn(&T, &T) -> Ordering) -> &[T] {
        let compare = |a: &T, b: &T| if self.is_descending { ascending(b, a) } else { ascending(a, b) };
        let kept = self.kept(items.len());
        if kept.end < items.len() {
            items.select_nth_unstable_by(kept.end, compare);
        }
        if 0 < kept.start && kept.start < kept.end {
            items[..kept.end].select_nth_unstable_by(kept.start, compare);
        }
        items[kept.clone()].sort_unstable_by(compare);
        &items[kept]
    }
}

impl Unsorted {
    pub fn work_bytes(&self) -> usize {
        self.elements.work_bytes() + self.weights.as_ref().map_or(0, Texts::work_bytes)
    }

    /// The memory that [`Self::sort`] takes, if the elements that LIMIT keeps are of the average size.
    pub fn scratch_bytes(&self) -> usize {
        let Some(order) = self.order else { return 0 };
        let len = self.elements.len();
        let kept = order.kept(self.elements.len()).len();
        let item_bytes = if order.is_alpha { size_of::<[&[u8]; 2]>() } else { size_of::<(f64, &[u8])>() };
        len * item_bytes + Texts::peak_bytes(kept, kept * self.elements.byte_count().div_ceil(len.max(1)))
    }

    pub fn sort(self) -> Result<Texts, WireError> {
        let Some(order) = self.order else { return Ok(self.elements) };
        let weights = self.weights.as_ref().unwrap_or(&self.elements);
        let weighted = (0..weights.len()).map(|index| weights.get(index)).zip(self.elements.iter());
        if order.is_alpha {
            // A missing weight comes before any text.
            let mut items: Vec<_> = weighted.collect();
            let arranged = order.arrange(&mut items, Ord::cmp);
            Ok(Texts::copy_of(arranged.iter().map(|(_, element)| *element)))
        } else {
            let mut items: Vec<(f64, &[u8])> = Vec::with_capacity(weights.len());
            for (weight, element) in weighted {
                items.push((weight.map_or(Some(0.0), score_of).ok_or(SortError::NotADouble)?, element));
            }
            let arranged = order.arrange(&mut items, |a, b| a.0.total_cmp(&b.0).then_with(|| a.1.cmp(b.1)));
            Ok(Texts::copy_of(arranged.iter().map(|(_, element)| *element)))
        }
    }
}

/// A weight as a number, never -0. As in Redis, a number that overflows or underflows a double is refused.
fn score_of(weight: &[u8]) -> Option<f64> {
    let score = parse_lax_double(weight)?;
    if score.is_normal() {
        return Some(score);
    }
    let number = weight.split(|byte| *byte == 0).next()?.trim_ascii_start();
    let is_in_range = !score.is_subnormal() && (number.is_empty() || parse_double(number).is_some());
    is_in_range.then_some(score + 0.0)
}
