//! A parsed query, and the options that parsing depends on.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::arguments::{Arguments, keyword, parse};
use crate::error::{SearchError, check_limit, echo};
use crate::language::Language;
use crate::pattern::Pattern;
use crate::points::Extent;
use crate::vector::Vector;

const PARAMETERS_MAX: usize = 65_536;
const IN_FIELDS_MAX: usize = 1024;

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
    /// Set by the RANGE of FT.HYBRID: only vectors up to this distance are neighbours.
    pub radius: Option<f32>,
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

impl Node {
    fn field_count(&self) -> usize {
        match self {
            Self::All | Self::Nothing | Self::Keys(_) | Self::VectorRange(_) => 0,
            Self::Word { fields, .. } => fields.iter().max().map_or(0, |field| field + 1),
            Self::Tags { field, .. } | Self::Points { field, .. } | Self::Missing { field } => field + 1,
            Self::And(operands, _) | Self::Or(operands) => operands.iter().map(Self::field_count).max().unwrap_or(0),
            Self::Not(operand) | Self::Optional(operand) | Self::Weighted(operand, _) => operand.field_count(),
        }
    }
}

impl VectorClause {
    pub(crate) fn new(field: usize, vector: Vector) -> Self {
        Self { field, vector, distance_name: None, ef_runtime: None, epsilon: None, is_exact: false }
    }
}

impl Query {
    /// How many of the schema's fields there are, up to the last that the query looks up.
    pub(crate) fn field_count(&self) -> usize {
        self.vector_clauses().map(|clause| clause.field + 1).fold(self.filter.field_count(), usize::max)
    }

    /// The ranges, and then KNN. A distance is identified by its clause's position in this sequence.
    pub(crate) fn vector_clauses(&self) -> impl Iterator<Item = &VectorClause> {
        self.ranges.iter().map(|range| &range.clause).chain(self.knn.iter().map(|knn| &knn.clause))
    }

    pub(crate) fn distance_named(&self, name: &[u8]) -> Option<usize> {
        self.vector_clauses().position(|clause| clause.distance_name.as_deref() == Some(name))
    }
}

impl Node {
    /// Two negations cancel, so the words under them add to the score.
    pub(super) fn negated(self) -> Self {
        if let Self::Not(operand) = self { *operand } else { Self::Not(Box::new(self)) }
    }
}

impl Dialect {
    fn parse(word: &[u8]) -> Result<Self, SearchError> {
        match parse::<u8>(word) {
            Some(1) => Ok(Self::One),
            Some(2) => Ok(Self::Two),
            Some(3 | 4) => Err(SearchError::Unsupported(format!("DIALECT {}", echo(word)))),
            _ => Err(SearchError::BadArgument { option: "DIALECT", reason: "Expected 1 or 2" }),
        }
    }
}

impl<'a> QueryOptions<'a> {
    /// Reads an option that FT.SEARCH and FT.AGGREGATE have in common, and refuses any other `word`.
    pub(crate) fn read(&mut self, word: &[u8], arguments: &mut Arguments<'a, '_>) -> Result<(), SearchError> {
        match keyword(word).as_str() {
            "VERBATIM" => self.is_verbatim = true,
            "NOSTOPWORDS" => self.keeps_stop_words = true,
            "INORDER" => self.proximity.is_in_order = true,
            "SLOP" => self.proximity.slop = u32::try_from(arguments.number::<i32>("SLOP")?).ok(),
            "LANGUAGE" => self.language = Some(Language::parse(arguments.value("LANGUAGE")?)?),
            "DIALECT" => self.dialect = Dialect::parse(arguments.value("DIALECT")?)?,
            "PARAMS" => {
                let (pairs, []) = arguments.counted("PARAMS")?.as_chunks::<2>() else {
                    return Err(SearchError::BadArgument {
                        option: "PARAMS",
                        reason: "Expected pairs of name and value",
                    });
                };
                check_limit(self.parameters.len() + pairs.len(), PARAMETERS_MAX, "parameters")?;
                for &[name, value] in pairs {
                    if self.parameters.insert(name, value).is_some() {
                        return Err(SearchError::DuplicateParameter(echo(name)));
                    }
                }
            }
            "INFIELDS" => {
                let names = arguments.counted("INFIELDS")?;
                check_limit(names.len(), IN_FIELDS_MAX, "fields in INFIELDS")?;
                self.in_fields = (!names.is_empty()).then(|| names.to_vec());
            }
            // The count is always exact, and values are always strings.
            "WITHCOUNT" | "WITHOUTCOUNT" => {}
            "FORMAT" if arguments.accept("STRING") => {}
            "FORMAT" => return Err(SearchError::Unsupported(format!("FORMAT {}", echo(arguments.value("FORMAT")?)))),
            option @ ("WITHPAYLOADS" | "SUMMARIZE" | "HIGHLIGHT" | "EXPANDER" | "EXPLAINSCORE" | "PAYLOAD") => {
                return Err(SearchError::Unsupported(option.to_owned()));
            }
            _ => return Err(SearchError::UnknownArgument(echo(word))),
        }
        Ok(())
    }
}
