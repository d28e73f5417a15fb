//! A parsed query, and the options that parsing depends on.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::search::arguments::parse;
use crate::search::error::{SearchError, echo};
use crate::search::language::Language;
use crate::search::pattern::Pattern;
use crate::search::points::Extent;
use crate::search::vector::Vector;

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Query {
    pub filter: Node,
    /// The VECTOR_RANGE conditions, to which [`Node::VectorRange`] points.
    pub ranges: Vec<VectorRange>,
    pub knn: Option<Knn>,
}

/// Fields are given by their position in the schema.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Node {
    All,
    Nothing,
    Word {
        fields: Arc<[usize]>,
        pattern: Pattern,
    },
    Tags {
        field: usize,
        patterns: Vec<Pattern>,
    },
    Points {
        field: usize,
        extent: Extent,
    },
    Missing {
        field: usize,
    },
    Keys(Vec<Bytes>),
    VectorRange(usize),
    And(Vec<Node>, Proximity),
    Or(Vec<Node>),
    Not(Box<Node>),
    /// Matches everything, and adds to the score where its operand matches.
    Optional(Box<Node>),
    Weighted(Box<Node>, f64),
}

/// Where the words of an intersection must be in the text. The default is anywhere.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Proximity {
    /// The number of other words that may lie between them.
    pub slop: Option<u32>,
    pub is_in_order: bool,
}

/// What KNN and VECTOR_RANGE have in common.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct VectorClause {
    pub field: usize,
    pub vector: Vector,
    /// The name of the distance in a row. A range has none by default.
    pub distance_name: Option<Bytes>,
    pub ef_runtime: Option<usize>,
    pub epsilon: Option<f64>,
    /// Set by `HYBRID_POLICY ADHOC_BF`.
    pub is_exact: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct VectorRange {
    pub clause: VectorClause,
    pub radius: f32,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Knn {
    pub clause: VectorClause,
    pub k: usize,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Dialect {
    #[default]
    One,
    Two,
}

#[derive(Default)]
pub(crate) struct QueryOptions<'a> {
    pub dialect: Dialect,
    pub parameters: BTreeMap<&'a [u8], &'a [u8]>,
    pub is_verbatim: bool,
    pub keeps_stop_words: bool,
    pub proximity: Proximity,
    pub language: Option<Language>,
    /// The text fields that a word without a field is looked for in. `None` stands for all.
    pub in_fields: Option<Vec<&'a [u8]>>,
}

impl Query {
    /// The ranges, and then KNN. A distance is identified by its clause's position in this sequence.
    pub(crate) fn vector_clauses(&self) -> impl Iterator<Item = &VectorClause> {
        self.ranges.iter().map(|range| &range.clause).chain(self.knn.iter().map(|knn| &knn.clause))
    }

    pub(crate) fn distance_named(&self, name: &[u8]) -> Option<usize> {
        self.vector_clauses().position(|clause| clause.distance_name.as_deref() == Some(name))
    }
}

impl Dialect {
    pub(crate) fn parse(word: &[u8]) -> Result<Self, SearchError> {
        match parse::<u8>(word) {
            Some(1) => Ok(Self::One),
            Some(2) => Ok(Self::Two),
            Some(3 | 4) => Err(SearchError::Unsupported(format!("DIALECT {}", echo(word)))),
            _ => Err(SearchError::BadArgument { option: "DIALECT", reason: "Expected 1 or 2" }),
        }
    }
}

impl<'a> QueryOptions<'a> {
    pub(crate) fn add_parameter(&mut self, (name, value): (&'a [u8], &'a [u8])) -> Result<(), SearchError> {
        self.parameters.insert(name, value).map_or(Ok(()), |_| Err(SearchError::DuplicateParameter(echo(name))))
    }
}
