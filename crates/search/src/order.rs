//! The order of a search's rows, and the merge of the groups' parts.
//!
//! § Every order ends with the key. Ids and the order of insertion differ between replicas, and pages must not.

use std::cmp::Ordering;

use bytes::Bytes;

use super::content::FieldValue;
use super::definition::KeyType;
use super::field::{Field, FieldKind};
use super::part::{Part, Row, SortValue};
use super::prepared::{numbers, strings};
use super::request::Request;
use super::scoring::Scorer;
use super::tokens::fold_case;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    /// The highest score first.
    Score,
    /// By the distance in the KNN clause, the nearest first.
    Nearest,
    /// Rows without a value come last in both directions.
    By(SortKey, Direction),
    Key,
    /// Whichever matches are found first.
    Any,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SortKey {
    Field(usize),
    /// The position of a vector clause.
    Distance(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Ascending,
    Descending,
}

/// What an order looks at, in a row or in a match that may become one.
pub(super) struct Rank<'a> {
    pub key: &'a [u8],
    pub score: f64,
    pub sort_value: &'a SortValue,
    pub distance: Option<f32>,
}

impl Order {
    pub(super) fn compare(self, one: &Rank<'_>, other: &Rank<'_>) -> Ordering {
        let ordering = match self {
            Self::Score => other.score.total_cmp(&one.score),
            Self::Nearest => one.distance.unwrap_or(f32::INFINITY).total_cmp(&other.distance.unwrap_or(f32::INFINITY)),
            Self::By(_, direction) => one.sort_value.compare(other.sort_value, direction),
            Self::Key | Self::Any => Ordering::Equal,
        };
        ordering.then_with(|| one.key.cmp(other.key))
    }

    fn sort<K: AsRef<[u8]>, F>(self, rows: &mut [Row<K, F>]) {
        rows.sort_unstable_by(|one, other| self.compare(&one.rank(), &other.rank()));
    }
}

impl<K: AsRef<[u8]>, F> Row<K, F> {
    fn rank(&self) -> Rank<'_> {
        Rank { key: self.key.as_ref(), score: self.score, sort_value: &self.sort_value, distance: self.distance }
    }
}

impl SortValue {
    /// An array sorts by its first element.
    pub(super) fn of(field: &Field, key_type: KeyType, value: &FieldValue) -> Self {
        if field.kind == FieldKind::Numeric {
            return numbers(value).and_then(|numbers| numbers.first().copied()).map_or(Self::Missing, Self::Number);
        }
        let Some(text) = strings(field, value).and_then(|strings| strings.first().copied()) else {
            return Self::Missing;
        };
        let is_folded = field.sorts_in_lower_case(key_type);
        Self::Text(if is_folded { fold_case(text).into_owned().into() } else { Bytes::copy_from_slice(text) })
    }

    pub(super) fn bytes(&self) -> usize {
        if let Self::Text(text) = self { text.len() } else { 0 }
    }

    fn compare(&self, other: &Self, direction: Direction) -> Ordering {
        let ascending = match (self, other) {
            (Self::Missing, Self::Missing) => return Ordering::Equal,
            (Self::Missing, Self::Number(_) | Self::Text(_)) => return Ordering::Greater,
            (Self::Number(_) | Self::Text(_), Self::Missing) => return Ordering::Less,
            (Self::Number(one), Self::Number(other)) => one.total_cmp(other),
            (Self::Text(one), Self::Text(other)) => one.cmp(other),
            (Self::Number(_), Self::Text(_)) => Ordering::Less,
            (Self::Text(_), Self::Number(_)) => Ordering::Greater,
        };
        match direction {
            Direction::Ascending => ascending,
            Direction::Descending => ascending.reverse(),
        }
    }
}

impl Request {
    /// Combines the parts of groups that cover disjoint slots, and cuts out the requested page.
    pub fn merge<K: AsRef<[u8]>, F>(&self, parts: Vec<Part<K, F>>) -> Part<K, F> {
        let mut total = parts.iter().map(|part| part.total).fold(0, u64::saturating_add);
        let best_score = parts.iter().map(|part| part.best_score).fold(0.0, f64::max);
        let row_count: usize = parts.iter().map(|part| part.rows.len()).sum();
        let mut lists = parts.into_iter().map(|part| part.rows);
        let mut rows = lists.next().unwrap_or_default();
        rows.reserve_exact(row_count - rows.len());
        lists.for_each(|list| rows.extend(list));
        if let Some(knn) = &self.query.knn {
            // § The k nearest of all groups are chosen before SORTBY applies.
            Order::Nearest.sort(&mut rows);
            rows.truncate(knn.k);
            total = total.min(knn.k as u64);
        }
        self.order.sort(&mut rows);
        rows.truncate(self.page.end);
        rows.drain(..self.page.start.min(rows.len()));
        if self.scorer == Scorer::Bm25Normalized && best_score > 0.0 {
            rows.iter_mut().for_each(|row| row.score /= best_score);
        }
        Part { total, best_score, rows }
    }
}
