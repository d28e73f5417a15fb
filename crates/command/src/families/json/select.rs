//! Finds the values that a path matches, in the order of RFC 9535. Hot path.

use kvorum_keyspace::types::json::{Kind, Node};
use smallvec::SmallVec;

use super::ascii_patterns::AsciiPatterns;
use super::compare::{are_equal, order};
use super::path::{Dialect, Filter, Operand, Operator, Selector, Step};
use super::patterns::Patterns;
use super::work::{VISIT_BYTES, Work};
use crate::errors::JsonError;
use crate::parse::rank_of;

/// The most values that one step of a path may match.
pub(super) const MATCH_COUNT_MAX: usize = 1 << 20;
/// A read lists at most this many of its matches.
const LISTED_COUNT_MAX: usize = 4096;

/// The index of a child at each level, from the root down.
pub type Location = SmallVec<u32, 6>;
pub type Matches<'a> = SmallVec<Match<'a>, 1>;

#[derive(Debug, Clone)]
pub struct Match<'a> {
    pub location: Location,
    pub node: Node<'a>,
}

struct Search<'a, 'w> {
    root: Node<'a>,
    work: &'w mut Work,
    patterns: Patterns,
    ascii_patterns: AsciiPatterns,
}

/// The values that a read's path matches. Only the first are listed, and the others are found again for each pass.
pub(super) struct Found<'a, 's> {
    pub count: usize,
    listed: SmallVec<Node<'a>, 1>,
    steps: &'s [Step],
    root: Node<'a>,
    /// The work of one search.
    work_bytes: usize,
}

/// Takes each match of a step.
type Keep<'k, 'a, 'w> = &'k mut dyn FnMut(&mut Search<'a, 'w>, Match<'a>) -> Result<(), JsonError>;
type Visit<'v, 'a> = &'v mut dyn FnMut(Node<'a>, &mut Work) -> Result<(), JsonError>;

pub fn select<'a>(steps: &[Step], root: Node<'a>, work: &mut Work) -> Result<Matches<'a>, JsonError> {
    Search::run(root, work, |search| search.follow(steps, root))
}

impl<'a, 's> Found<'a, 's> {
    pub fn new(steps: &'s [Step], root: Node<'a>, work: &mut Work) -> Result<Self, JsonError> {
        let mut count = 0;
        let mut listed = SmallVec::new();
        let spent_bytes = work.spent_bytes();
        let mut list = |node, _: &mut Work| {
            count += 1;
            if count <= LISTED_COUNT_MAX {
                listed.push(node);
            }
            if count <= MATCH_COUNT_MAX { Ok(()) } else { Err(JsonError::PathLimit(MATCH_COUNT_MAX, "matches")) }
        };
        Search::run(root, work, |search| search.stream(steps, root, &mut list))?;
        Ok(Self { count, listed, steps, root, work_bytes: work.spent_bytes() - spent_bytes })
    }

    pub fn first(&self) -> Option<Node<'a>> {
        self.listed.first().copied()
    }

    pub fn keep_first(&mut self) {
        self.listed.truncate(1);
        self.count = self.listed.len();
    }

    pub fn for_each(&self, work: &mut Work, visit: Visit<'_, 'a>) -> Result<(), JsonError> {
        if self.count == self.listed.len() {
            return self.listed.iter().try_for_each(|node| visit(*node, work));
        }
        work.refund(self.work_bytes);
        Search::run(self.root, work, |search| search.stream(self.steps, self.root, visit))
    }
}

impl<'a> Match<'a> {
    pub fn child(&self, index: usize, node: Node<'a>) -> Self {
        Self { location: self.location_of(index), node }
    }

    pub fn location_of(&self, index: usize) -> Location {
        self.location.iter().copied().chain([index as u32]).collect()
    }
}

impl<'a, 'w> Search<'a, 'w> {
    fn run<T>(root: Node<'a>, work: &'w mut Work, find: impl FnOnce(&mut Self) -> T) -> T {
        let patterns = std::mem::take(&mut work.patterns);
        let mut search = Self { root, work, patterns, ascii_patterns: AsciiPatterns::default() };
        let found = find(&mut search);
        search.work.patterns = search.patterns;
        found
    }

    fn follow(&mut self, steps: &[Step], start: Node<'a>) -> Result<Matches<'a>, JsonError> {
        let mut found: Matches<'a> = SmallVec::inline([Match { location: Location::new(), node: start }]);
        for step in steps {
            self.work.spend(VISIT_BYTES)?;
            for parent in std::mem::take(&mut found) {
                self.take_step(step, parent, &mut |search, child| {
                    if found.len() == MATCH_COUNT_MAX {
                        return Err(JsonError::PathLimit(MATCH_COUNT_MAX, "matches"));
                    }
                    if found.len() == found.capacity() {
                        let match_bytes = 2 * size_of::<Match<'_>>() + size_of_val(&child.location[..]);
                        search.work.check_scratch(found.len() * match_bytes)?;
                    }
                    search.work.list(VISIT_BYTES * (1 + child.location.len())).map(|()| found.push(child))
                })?;
            }
        }
        Ok(found)
    }

    /// Like [`Self::follow`], without a list. Each step goes deeper, so the document's depth bounds the recursion.
    fn stream(&mut self, steps: &[Step], start: Node<'a>, visit: Visit<'_, 'a>) -> Result<(), JsonError> {
        let Some((step, rest)) = steps.split_first() else { return visit(start, self.work) };
        self.take_step(step, Match { location: Location::new(), node: start }, &mut |search, child| {
            search.work.spend(VISIT_BYTES * (1 + child.location.len()))?;
            search.stream(rest, child.node, visit)
        })
    }

    fn take_step(&mut self, step: &Step, parent: Match<'a>, keep: Keep<'_, 'a, 'w>) -> Result<(), JsonError> {
        if !parent.node.is_container() {
            return Ok(());
        }
        self.choose(step, &parent, keep)?;
        if step.is_recursive { self.descend(step, parent, keep) } else { Ok(()) }
    }

    /// Keeps a stack of its own, because filters may start one descent within another.
    fn descend(&mut self, step: &Step, top: Match<'a>, keep: Keep<'_, 'a, 'w>) -> Result<(), JsonError> {
        let mut open = vec![(top.node.children().enumerate(), top)];
        while let Some((children, parent)) = open.last_mut() {
            let Some((index, child)) = children.next() else {
                open.pop();
                continue;
            };
            self.work.spend(VISIT_BYTES + child.label.len())?;
            if child.node.is_container() {
                let inner = parent.child(index, child.node);
                self.choose(step, &inner, keep)?;
                open.push((child.node.children().enumerate(), inner));
            }
        }
        Ok(())
    }

    /// Applies the step's selectors to one container.
    fn choose(&mut self, step: &Step, parent: &Match<'a>, keep: Keep<'_, 'a, 'w>) -> Result<(), JsonError> {
        let container = parent.node;
        let mut keep = |search: &mut Self, (index, node)| keep(search, parent.child(index, node));
        // As in Redis, an index before the start means the first element.
        let rank = |index: i64| {
            usize::try_from(index).unwrap_or_else(|_| rank_of(index, container.child_count()).unwrap_or(0))
        };
        for selector in &step.selectors {
            self.work.visit(container)?;
            match selector {
                Selector::Member(label) => {
                    self.work.spend(label.len())?;
                    container.member(label).map_or(Ok(()), |member| keep(self, member))?;
                }
                Selector::Index(_) | Selector::Slice { .. } if container.kind() != Kind::Array => (),
                Selector::Index(index) => {
                    let index = rank(*index);
                    container.children().nth(index).map_or(Ok(()), |element| keep(self, (index, element.node)))?;
                }
                Selector::Slice { start, end, stride } => {
                    let [start, end] = [*start, *end].map(rank);
                    let elements = container.children().skip(start).step_by(*stride).map(|child| child.node);
                    (start..end).step_by(*stride).zip(elements).try_for_each(|element| keep(self, element))?;
                }
                Selector::All | Selector::Filter(_) => {
                    for (index, child) in container.children().enumerate() {
                        self.work.spend(child.label.len())?;
                        if !matches!(selector, Selector::Filter(filter) if !self.passes(filter, child.node)?) {
                            keep(self, (index, child.node))?;
                        }
                    }
                }
            }
        }
        Ok(())
    }

    fn passes(&mut self, filter: &Filter, current: Node<'a>) -> Result<bool, JsonError> {
        self.work.spend(VISIT_BYTES / 4)?;
        match filter {
            Filter::Any(filters) => filters
                .iter()
                .map(|filter| self.passes(filter, current))
                .find(|it| *it != Ok(false))
                .unwrap_or(Ok(false)),
            Filter::All(filters) => {
                filters.iter().map(|filter| self.passes(filter, current)).find(|it| *it != Ok(true)).unwrap_or(Ok(true))
            }
            Filter::Not(filter) => self.passes(filter, current).map(|passes| !passes),
            Filter::Exists(operand) => self.values(operand, current).map(|values| !values.is_empty()),
            Filter::Compare(left, operator, right) => {
                let left = self.values(left, current)?;
                let right = self.values(right, current)?;
                for (left, right) in left.iter().flat_map(|left| right.iter().map(move |right| (*left, *right))) {
                    if self.compare(left, *operator, right)? {
                        return Ok(true);
                    }
                }
                Ok(false)
            }
        }
    }

    fn compare(&mut self, left: Node<'_>, operator: Operator, right: Node<'_>) -> Result<bool, JsonError> {
        self.work.visit(left).and_then(|()| self.work.visit(right))?;
        match operator {
            Operator::Equal => {
                order(left, right).map_or_else(|| are_equal(left, right, self.work), |it| Ok(it.is_eq()))
            }
            Operator::Order(holds) => Ok(order(left, right).is_some_and(holds)),
            Operator::Matches(dialect) => match (left.string().zip(right.string()), dialect) {
                (Some((string, pattern)), Dialect::Current) => self.patterns.is_match(&pattern, &string, self.work),
                (Some((string, pattern)), Dialect::Level3) => {
                    self.ascii_patterns.is_match(&pattern, &string, self.work)
                }
                (None, _) => Ok(false),
            },
        }
    }

    fn values<'v>(&mut self, operand: &'v Operand, current: Node<'a>) -> Result<SmallVec<Node<'v>, 1>, JsonError>
    where
        'a: 'v,
    {
        let found = match operand {
            Operand::Literal(text) => return Ok(SmallVec::inline([text.node()])),
            Operand::Relative(steps) => self.follow(steps, current)?,
            Operand::Absolute(steps) => self.follow(steps, self.root)?,
        };
        Ok(found.iter().map(|found| -> Node<'v> { found.node }).collect())
    }
}
