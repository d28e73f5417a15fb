//! The parts of a parsed path.

use std::cmp::Ordering;

use kvorum_keyspace::types::json::Text;
use kvorum_runtime::feature::Formerly;

use crate::spec::DbMut;

/// The path of a command that was given none.
pub const LEGACY_ROOT: &[u8] = b".";

#[derive(Debug)]
pub struct Path {
    pub steps: Vec<Step>,
    /// The path does not start with `$`. Commands then answer for one match instead of listing all.
    pub is_legacy: bool,
    pub(super) dialect: Dialect,
}

/// § What a path means. A write has the dialect of its entry's feature level, so that old logs replay as they first
/// ran. A read always has the current one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// Strings have no escapes but those of quotes and the backslash, and regular expressions know only ASCII.
    /// JSON.MSET resolves each path after the changes of the paths before it.
    Level3,
    Current,
}

#[derive(Debug)]
pub struct Step {
    /// Written `..`: the selectors also apply to all descendants.
    pub is_recursive: bool,
    pub selectors: Vec<Selector>,
}

/// Chooses among the children of an array or object.
#[derive(Debug)]
pub enum Selector {
    /// By its label, `"name":`.
    Member(Vec<u8>),
    Index(i64),
    Slice {
        start: i64,
        end: i64,
        stride: usize,
    },
    All,
    Filter(Box<Filter>),
}

#[derive(Debug)]
pub enum Filter {
    Any(Vec<Filter>),
    All(Vec<Filter>),
    Not(Box<Filter>),
    Exists(Operand),
    /// Holds if it does for any pair of the operands' values.
    Compare(Operand, Operator, Operand),
}

#[derive(Debug)]
pub enum Operand {
    Literal(Text),
    /// From `@`, the child that is being tested.
    Relative(Vec<Step>),
    /// From `$`.
    Absolute(Vec<Step>),
}

#[derive(Debug, Clone, Copy)]
pub enum Operator {
    Equal,
    Order(fn(Ordering) -> bool),
    /// The right operand is a regular expression.
    Matches(Dialect),
}

impl Dialect {
    pub(super) fn of(db: &DbMut<'_, '_>) -> Self {
        if db.formerly(Formerly::AsciiJsonPaths) { Self::Level3 } else { Self::Current }
    }

    pub(super) fn at(level: u16) -> Self {
        if Formerly::AsciiJsonPaths.holds_at(level) { Self::Level3 } else { Self::Current }
    }
}

impl Step {
    /// The step's selector, if the step can match only one value.
    pub fn definite(&self) -> Option<&Selector> {
        let [selector @ (Selector::Member(_) | Selector::Index(_))] = &self.selectors[..] else { return None };
        (!self.is_recursive).then_some(selector)
    }
}
