//! A query's tree with its words and tags looked up in one index.

use std::collections::BTreeMap;

use super::content::Content;
use super::dictionary::Posting;
use super::error::{SearchError, check_limit};
use super::id_set::IdSet;
use super::index::Index;
use super::part::Meter;
use super::pattern::Pattern;
use super::points::Extent;
use super::query::{Node, Proximity};

/// Limit on the terms that one query's words and tags match in one group's index.
const EXPANSIONS_MAX: usize = 100_000;
/// The memory of one such term in a plan, and in the confirmation of a phrase.
const EXPANSION_BYTES: usize = 320;

pub(super) enum Plan<'a> {
    All,
    /// Any of these terms. Each of them adds to the score.
    Words(Vec<Term<'a>>),
    /// Any of these sets.
    Sets(Vec<&'a IdSet>),
    Ids(Vec<u32>),
    Points {
        field: usize,
        extent: &'a Extent,
    },
    VectorRange(usize),
    /// With its rank, which a nested query would otherwise compute again at every level.
    And(Vec<Plan<'a>>, Proximity, u64),
    Or(Vec<Plan<'a>>),
    Not(Box<Plan<'a>>),
    Optional(Box<Plan<'a>>),
    Weighted(Box<Plan<'a>>, f64),
}

/// What scorers count as one term: a word in several fields, or the inflections of a stem.
pub(super) type Term<'a> = Vec<FieldWord<'a>>;

#[derive(Clone, Copy)]
pub(super) struct FieldWord<'a> {
    pub field: usize,
    pub word: &'a [u8],
    pub posting: &'a Posting,
}

struct Planner<'a, C> {
    index: &'a Index<C>,
    meter: &'a Meter<'a>,
    expansion_count: usize,
}

impl<'a> Plan<'a> {
    pub(super) fn new<C: Content>(
        node: &'a Node,
        index: &'a Index<C>,
        meter: &'a Meter<'a>,
    ) -> Result<Self, SearchError> {
        Planner { index, meter, expansion_count: 0 }.plan(node)
    }

    /// Orders the operands of an intersection. It is the number of matches where that is known. The other conditions
    /// follow, the costliest last, since they are cheaper with fewer candidates.
    pub(super) fn rank(&self) -> u64 {
        const UNKNOWN: u64 = 1 << 40;
        match self {
            Self::Words(terms) => terms.iter().flatten().map(|word| word.posting.ids.len() as u64).sum(),
            Self::Sets(sets) => sets.iter().map(|set| set.len() as u64).sum(),
            Self::Ids(ids) => ids.len() as u64,
            Self::Points { .. } => UNKNOWN,
            Self::All => 2 * UNKNOWN,
            Self::Not(operand) | Self::Optional(operand) => operand.rank().max(2 * UNKNOWN),
            Self::VectorRange(_) => u64::MAX,
            Self::And(_, _, rank) => *rank,
            Self::Or(operands) => operands.iter().map(Self::rank).fold(0, u64::saturating_add),
            Self::Weighted(operand, _) => operand.rank(),
        }
    }

    /// Whether any word can add to the score.
    pub(super) fn has_words(&self) -> bool {
        match self {
            Self::Words(_) => true,
            Self::And(operands, ..) | Self::Or(operands) => operands.iter().any(Self::has_words),
            Self::Optional(operand) | Self::Weighted(operand, _) => operand.has_words(),
            Self::All | Self::Sets(_) | Self::Ids(_) | Self::Points { .. } | Self::VectorRange(_) | Self::Not(_) => {
                false
            }
        }
    }
}

impl<'a, C: Content> Planner<'a, C> {
    fn plan(&mut self, node: &'a Node) -> Result<Plan<'a>, SearchError> {
        Ok(match node {
            Node::All => Plan::All,
            Node::Nothing => Plan::Sets(Vec::new()),
            Node::Word { fields, pattern } => Plan::Words(self.terms(fields, pattern)?),
            Node::Tags { field, patterns } => {
                let mut sets = Vec::new();
                for pattern in patterns {
                    sets.extend(self.expand(*field, pattern)?.iter().map(|tag| &tag.posting.ids));
                }
                Plan::Sets(sets)
            }
            Node::Points { field, extent } => Plan::Points { field: *field, extent },
            Node::Missing { field } => Plan::Sets(vec![&self.index.fields[*field].missing]),
            Node::Keys(keys) => Plan::Ids(keys.iter().filter_map(|key| self.index.documents.find(key)).collect()),
            Node::VectorRange(range) => Plan::VectorRange(*range),
            Node::And(operands, proximity) => {
                let operands = self.plan_all(operands)?;
                let rank = operands.iter().map(Plan::rank).min().unwrap_or(0);
                Plan::And(operands, *proximity, rank)
            }
            Node::Or(operands) => Plan::Or(self.plan_all(operands)?),
            Node::Not(operand) => Plan::Not(Box::new(self.plan(operand)?)),
            Node::Optional(operand) => Plan::Optional(Box::new(self.plan(operand)?)),
            Node::Weighted(operand, weight) => Plan::Weighted(Box::new(self.plan(operand)?), *weight),
        })
    }

    fn plan_all(&mut self, nodes: &'a [Node]) -> Result<Vec<Plan<'a>>, SearchError> {
        nodes.iter().map(|node| self.plan(node)).collect()
    }

    /// An inflected word is a term by itself and also part of its stem's term, so that the exact form scores higher.
    fn terms(&mut self, fields: &[usize], pattern: &Pattern) -> Result<Vec<Term<'a>>, SearchError> {
        let mut by_word: BTreeMap<&[u8], Term<'a>> = BTreeMap::new();
        let mut inflections = Vec::new();
        for &field in fields {
            let mut words = self.expand(field, pattern)?;
            if let Pattern::Stemmed { word, stem } = pattern
                && self.index.definition.fields[field].is_stemmed()
            {
                let dictionary = &self.index.fields[field].terms;
                let found = |(word, posting)| FieldWord { field, word, posting };
                words.extend(dictionary.get(stem).filter(|_| stem != word).map(found));
                for inflection in dictionary.inflections(stem) {
                    self.count_expansion()?;
                    inflections.push(found(inflection));
                }
            }
            words.into_iter().for_each(|word| by_word.entry(word.word).or_default().push(word));
        }
        Ok(by_word.into_values().chain(Some(inflections).filter(|term| !term.is_empty())).collect())
    }

    fn expand(&mut self, field: usize, pattern: &Pattern) -> Result<Vec<FieldWord<'a>>, SearchError> {
        let is_single = matches!(pattern, Pattern::Exact(_) | Pattern::Stemmed { .. });
        let candidates = self.index.fields[field].terms.starting_with(pattern.prefix());
        let mut words = Vec::new();
        self.meter.spend(8)?;
        for (word, posting) in candidates.take(if is_single { 1 } else { usize::MAX }) {
            self.meter.spend(pattern.cost(word))?;
            if pattern.matches(word) {
                self.count_expansion()?;
                words.push(FieldWord { field, word, posting });
            }
        }
        Ok(words)
    }

    /// § Redis drops the expansions beyond its limit, which loses matches. Here the query fails.
    fn count_expansion(&mut self) -> Result<(), SearchError> {
        self.expansion_count += 1;
        self.meter.budget.memory.spend(EXPANSION_BYTES)?;
        check_limit(self.expansion_count, EXPANSIONS_MAX, "words and tags that a query expands to")
    }
}
