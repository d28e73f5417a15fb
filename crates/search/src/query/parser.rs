//! The operators of the query language, by recursive descent. A rule returns `None` for an expression that has only
//! stop words, and the enclosing operator leaves that expression out.

use std::sync::Arc;

use super::scanner::Scanner;
use super::tree::{Dialect, Node, Query, QueryOptions, VectorRange};
use crate::definition::Definition;
use crate::error::{SearchError, check_limit, echo};
use crate::field::{FieldKind, Flag};
use crate::tokens::unescape;

/// Limit on a query's text, including each parameter as often as the query uses it.
const QUERY_BYTES_MAX: usize = 4 << 20;
/// Limit on nested parentheses, negations and fields. Parsing and evaluation recurse once for each. Libraries
/// nest a pair of parentheses for each alternative, and Redis takes up to 256.
const DEPTH_MAX: usize = 300;
const NODES_MAX: usize = 16_384;

pub(super) type Parsed = Result<Option<Node>, SearchError>;

pub(super) struct Parser<'a> {
    pub definition: &'a Definition,
    pub options: &'a QueryOptions<'a>,
    pub scanner: Scanner<'a>,
    /// The text fields in which words are looked for at this point of the query.
    pub scope: Arc<[usize]>,
    pub ranges: Vec<VectorRange>,
    pub tag_count: usize,
    byte_count: usize,
    node_count: usize,
    depth: usize,
}

impl Query {
    pub(crate) fn parse(definition: &Definition, text: &[u8], options: &QueryOptions<'_>) -> Result<Self, SearchError> {
        let is_searched = |position: &usize| {
            let field = &definition.fields[*position];
            matches!(field.kind, FieldKind::Text { .. })
                && options.in_fields.as_ref().is_none_or(|names| names.contains(&&field.name[..]))
        };
        let scope = (0..definition.fields.len()).filter(is_searched).collect();
        let scanner = Scanner::new(text, options.dialect);
        let ranges = Vec::new();
        let mut parser = Parser {
            definition,
            options,
            scanner,
            scope,
            ranges,
            tag_count: 0,
            byte_count: 0,
            node_count: 0,
            depth: 0,
        };
        parser.count_bytes(text.len())?;
        let filter = if parser.scanner.peek().is_some() { parser.expression()? } else { None };
        let knn = if parser.scanner.accept_all(&["=>", "["]) { Some(parser.knn()?) } else { None };
        if parser.scanner.peek().is_some() {
            return Err(parser.scanner.error());
        }
        // Stop words alone find nothing, but they do not narrow a search for neighbours.
        let filter = filter.unwrap_or(if knn.is_some() { Node::All } else { Node::Nothing });
        let query = Self { filter, ranges: parser.ranges, knn };
        for (position, clause) in query.vector_clauses().enumerate() {
            let Some(name) = &clause.distance_name else { continue };
            if definition.field(name).is_some() {
                return Err(SearchError::PropertyInSchema(echo(name)));
            } else if query.distance_named(name) != Some(position) {
                return Err(SearchError::DuplicateProperty(echo(name)));
            }
        }
        Ok(query)
    }
}

impl<'a> Parser<'a> {
    pub(super) fn count_node(&mut self) -> Result<(), SearchError> {
        self.node_count += 1;
        check_limit(self.node_count, NODES_MAX, "terms and operators in a query")
    }

    pub(super) fn parameter(&mut self, name: &[u8]) -> Result<&'a [u8], SearchError> {
        let value = *self.options.parameters.get(name).ok_or_else(|| SearchError::UnknownParameter(echo(name)))?;
        self.count_bytes(value.len())?;
        Ok(value)
    }

    /// The word itself, or the parameter's value if the word is `$name`.
    pub(super) fn resolve(&mut self, word: &'a [u8]) -> Result<&'a [u8], SearchError> {
        word.strip_prefix(b"$").map_or(Ok(word), |name| self.parameter(name))
    }

    /// A value in brackets or of an attribute, which may also be quoted.
    pub(super) fn value(&mut self, word: &'a [u8]) -> Result<&'a [u8], SearchError> {
        match word {
            [b'"', text @ .., b'"'] | [b'\'', text @ .., b'\''] => Ok(text),
            _ => self.resolve(word),
        }
    }

    /// The position of the field that `name` starts at, if the field has one of the `types`. `None` if the condition
    /// can match nothing: the field has NOINDEX, or it is unknown or of another type and the dialect is 1.
    pub(super) fn field(&self, mut name: Scanner<'_>, types: &'static str) -> Result<Option<usize>, SearchError> {
        let offset = name.offset.saturating_sub(1);
        let name = unescape(name.name()?);
        match self.definition.field(&name) {
            Some((position, field)) if types.contains(field.kind.name()) => {
                Ok((!field.has(Flag::NoIndex)).then_some(position))
            }
            _ if self.options.dialect == Dialect::One => Ok(None),
            Some(_) => Err(SearchError::WrongFieldType { name: echo(&name), expected: types }),
            None => Err(SearchError::UnknownQueryField { offset, name: echo(&name) }),
        }
    }

    fn count_bytes(&mut self, count: usize) -> Result<(), SearchError> {
        self.byte_count += count;
        check_limit(self.byte_count, QUERY_BYTES_MAX, "bytes in a query and its parameters")
    }

    fn expression(&mut self) -> Parsed {
        match self.options.dialect {
            Dialect::One => self.intersection(|parser| parser.union(Self::unary), b""),
            Dialect::Two => self.union(|parser| parser.intersection(Self::unary, b"")),
        }
    }

    /// `(a | b) | c` becomes one union, since libraries write any number of alternatives that way.
    fn union(&mut self, operand: fn(&mut Self) -> Parsed) -> Parsed {
        let mut operands = match operand(self)? {
            Some(Node::Or(inner)) => inner,
            first => Vec::from_iter(first),
        };
        while self.scanner.peek() == Some(b'|') {
            self.scanner.offset += 1;
            operands.extend(operand(self)?);
        }
        Ok(if operands.len() > 1 { Some(Node::Or(operands)) } else { operands.pop() })
    }

    /// Reads operands until an operator of lower precedence or one of `ends` follows.
    fn intersection(&mut self, operand: fn(&mut Self) -> Parsed, ends: &[u8]) -> Parsed {
        let mut operands = Vec::from_iter(operand(self)?);
        while self.scanner.peek().is_some_and(|byte| !b"|)=".contains(&byte) && !ends.contains(&byte)) {
            operands.extend(operand(self)?);
        }
        Ok(self.all_of(operands))
    }

    /// Nested intersections become one, so that SLOP and INORDER see each of their words.
    fn all_of(&self, nodes: Vec<Node>) -> Option<Node> {
        let mut operands = Vec::new();
        for node in nodes {
            match node {
                Node::And(inner, proximity) if proximity == self.options.proximity => operands.extend(inner),
                node => operands.push(node),
            }
        }
        if operands.len() > 1 { Some(Node::And(operands, self.options.proximity)) } else { operands.pop() }
    }

    fn unary(&mut self) -> Parsed {
        self.count_node()?;
        self.depth += 1;
        check_limit(self.depth, DEPTH_MAX, "levels of nesting in a query")?;
        let mut node = match self.scanner.peek() {
            Some(b'-') if self.scanner.number_length() == 0 => self.prefixed(b"-~\"")?.map(Node::negated),
            Some(b'~') => self.prefixed(b"~")?.map(|node| Node::Optional(Box::new(node))),
            Some(b'@') => self.field_condition()?,
            Some(b'(') => {
                self.scanner.offset += 1;
                let node = self.expression()?;
                self.scanner.expect(")")?;
                node
            }
            _ if self.scanner.accept_all(&["ismissing", "(", "@"]) => Some(self.missing()?),
            _ => self.terms()?,
        };
        while self.scanner.peek().is_some() && self.scanner.accept_all(&["=>", "{"]) {
            node = self.with_attributes(node)?;
        }
        self.depth -= 1;
        Ok(node)
    }

    /// The operand of `-` or `~`. In dialect 1 it reaches up to one of `ends`.
    fn prefixed(&mut self, ends: &[u8]) -> Parsed {
        self.scanner.offset += 1;
        match self.options.dialect {
            Dialect::One => self.intersection(|parser| parser.union(Self::unary), ends),
            Dialect::Two => self.unary(),
        }
    }

    /// One term or, in dialect 1, a run of plain words. As in Redis, only the run's first two words may be numbers.
    fn terms(&mut self) -> Parsed {
        if self.options.dialect == Dialect::Two || !self.is_at_plain_word() {
            return self.term();
        }
        let mut operands = Vec::from_iter(self.term()?);
        while self.is_at_plain_word() && (operands.len() < 2 || self.scanner.number_length() == 0) {
            self.count_node()?;
            operands.extend(self.term()?);
        }
        Ok(self.all_of(operands))
    }

    /// An expression that starts with `@`.
    fn field_condition(&mut self) -> Parsed {
        self.scanner.offset += 1;
        let name = self.scanner;
        self.scanner.name()?;
        if self.scanner.accept_all(&[":", "{"]) {
            return self.tags(name).map(Some);
        } else if self.scanner.accept_all(&[":", "["]) {
            return self.bracketed(name).map(Some);
        } else if let Some(comparison) = self.comparison(name)? {
            return Ok(Some(comparison));
        }
        let mut fields = Vec::from_iter(self.field(name, "TEXT")?);
        while self.scanner.accept("|") {
            self.count_node()?;
            self.scanner.accept("@");
            fields.extend(self.field(self.scanner, "TEXT")?);
            self.scanner.name()?;
        }
        self.scanner.expect(":")?;
        fields.sort_unstable();
        fields.dedup();
        if let Some(names) = &self.options.in_fields {
            fields.retain(|&field| names.contains(&&self.definition.fields[field].name[..]));
        }
        let outer_scope = std::mem::replace(&mut self.scope, fields.into());
        let node = match self.options.dialect {
            Dialect::One => self.union(Self::unary)?,
            Dialect::Two => self.unary()?,
        };
        self.scope = outer_scope;
        // `@field:*` would read as "has any word", but `*` matches every document.
        if node == Some(Node::All) { Err(self.scanner.error()) } else { Ok(node) }
    }
}
