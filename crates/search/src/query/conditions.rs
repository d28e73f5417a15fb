//! The conditions on numbers, places and vectors, and `ismissing`.

use super::parser::Parser;
use super::scanner::Scanner;
use super::tree::{Dialect, Knn, Node, VectorClause, VectorRange};
use crate::arguments::{parse, parse_number};
use crate::error::{SearchError, check_limit, echo};
use crate::field::{FieldKind, Flag};
use crate::geo::Circle;
use crate::part::ROWS_MAX;
use crate::points::{Extent, number_point};
use crate::tokens::unescape;

const VECTOR_RANGES_MAX: usize = 16;
/// KNN with every attribute has fewer words than this.
const BRACKETED_WORDS_MAX: usize = 32;

impl<'a> Parser<'a> {
    /// The rest of `ismissing(@name)`, behind the `@`.
    pub(super) fn missing(&mut self) -> Result<Node, SearchError> {
        let offset = self.scanner.offset - 1;
        let name = unescape(self.scanner.name()?);
        self.scanner.expect(")")?;
        match self.definition.field(&name) {
            Some((position, field)) if field.has(Flag::IndexMissing) => Ok(Node::Missing { field: position }),
            Some(_) => Err(SearchError::MissingNotIndexed(echo(&name))),
            None => Err(SearchError::UnknownQueryField { offset, name: echo(&name) }),
        }
    }

    /// The rest of a condition such as `@name >= 5`, if an operator comes next.
    pub(super) fn comparison(&mut self, name: Scanner<'_>) -> Result<Option<Node>, SearchError> {
        let operators = ["==", "!=", ">=", "<=", ">", "<"];
        let Some(operator) = operators.into_iter().find(|operator| self.scanner.accept(operator)) else {
            return Ok(None);
        };
        self.scanner.skip_blanks();
        let word = self.scanner.until(b" \t\r\n()|=@~");
        let value = self.bound(word)?;
        let exclusive = [b"(", &value[..]].concat();
        let bounds: [&[u8]; 2] = match operator {
            ">=" => [&value, b"inf"],
            ">" => [&exclusive, b"inf"],
            "<=" => [b"-inf", &value],
            "<" => [b"-inf", &exclusive],
            _ => [&value, &value],
        };
        let node = self.points(name, "NUMERIC", numeric_extent(bounds)?)?;
        Ok(Some(if operator == "!=" { node.negated() } else { node }))
    }

    /// The condition behind `@name:[`.
    pub(super) fn bracketed(&mut self, name: Scanner<'_>) -> Result<Node, SearchError> {
        let start = self.scanner;
        match self.bracketed_words()?[..] {
            [keyword, radius, blob] if keyword.eq_ignore_ascii_case(b"VECTOR_RANGE") => {
                check_limit(self.ranges.len() + 1, VECTOR_RANGES_MAX, "vector ranges in a query")?;
                let radius = self.value(radius)?;
                let invalid = || SearchError::InvalidValue { name: "radius", value: echo(radius) };
                let radius = parse_number(radius).filter(|radius| *radius >= 0.0).ok_or_else(invalid)? as f32;
                let clause = self.vector_clause(name, blob)?;
                self.ranges.push(VectorRange { clause, radius });
                Ok(Node::VectorRange(self.ranges.len() - 1))
            }
            [value] if !value.starts_with(b"(") => {
                let value = self.bound(value)?;
                self.points(name, "NUMERIC", numeric_extent([&value, &value])?)
            }
            [low, high] => {
                let extent = numeric_extent([&self.bound(low)?, &self.bound(high)?])?;
                self.points(name, "NUMERIC", extent)
            }
            [longitude, latitude, radius, unit] => {
                let numbers = [self.bound(longitude)?, self.bound(latitude)?, self.bound(radius)?];
                let words = [&numbers[0], &numbers[1], &numbers[2], self.value(unit)?];
                let invalid =
                    SearchError::InvalidQuery("expected a longitude, a latitude, a radius and m, km, mi or ft");
                self.points(name, "GEO", Extent::Circle(Circle::parse(words).ok_or(invalid)?))
            }
            _ => Err(start.error()),
        }
    }

    /// The clause behind `=>[`, and its attributes.
    pub(super) fn knn(&mut self) -> Result<Knn, SearchError> {
        let start = self.scanner;
        let words = self.bracketed_words()?;
        let [keyword, k, field, blob, ref rest @ ..] = words[..] else { return Err(start.error()) };
        let (Some(field), (pairs, []), true) =
            (field.strip_prefix(b"@"), rest.as_chunks::<2>(), keyword.eq_ignore_ascii_case(b"KNN"))
        else {
            return Err(start.error());
        };
        let k = self.value(k)?;
        let k = parse(k).ok_or_else(|| SearchError::InvalidValue { name: "K", value: echo(k) })?;
        check_limit(k, ROWS_MAX, "neighbours in a KNN query")?;
        let name = Scanner::new(field, self.options.dialect);
        if { name }.name()? != field {
            return Err(start.error());
        }
        let mut clause = self.vector_clause(name, blob)?;
        clause.distance_name = Some([b"__", &self.definition.fields[clause.field].name[..], b"_score"].concat().into());
        for &[name, value] in pairs {
            clause.set_knn_attribute((name, self.value(value)?))?;
        }
        if self.scanner.accept_all(&["=>", "{"]) {
            self.attributes()?.into_iter().try_for_each(|attribute| clause.set_knn_attribute(attribute))?;
        }
        Ok(Knn { clause, k, radius: None })
    }

    fn vector_clause(&mut self, name: Scanner<'_>, blob: &'a [u8]) -> Result<VectorClause, SearchError> {
        if self.options.dialect == Dialect::One {
            return Err(SearchError::InvalidQuery("vector queries need DIALECT 2"));
        }
        let field = self.field(name, "VECTOR")?.map(|field| (field, &self.definition.fields[field].kind));
        let Some((field, FieldKind::Vector(spec))) = field else {
            return Err(SearchError::InvalidQuery("the vector field has NOINDEX"));
        };
        let parameter = blob.strip_prefix(b"$").ok_or(SearchError::InvalidQuery("a vector must be a parameter"))?;
        let vector = spec.decode(self.parameter(parameter)?)?;
        Ok(VectorClause::new(field, vector))
    }

    fn points(&self, name: Scanner<'_>, field_type: &'static str, extent: Extent) -> Result<Node, SearchError> {
        Ok(self.field(name, field_type)?.map_or(Node::Nothing, |field| Node::Points { field, extent }))
    }

    /// A number with its parameter filled in and its signs combined, behind a `(` if it is an excluded bound.
    fn bound(&mut self, word: &'a [u8]) -> Result<Vec<u8>, SearchError> {
        let (outer, rest) = split_marks(word);
        let (inner, magnitude) = split_marks(self.value(rest)?);
        let count = |mark: u8| outer.iter().chain(inner).filter(|byte| **byte == mark).count();
        Ok([&b"("[..count(b'(').min(1)], &b"-"[..count(b'-') % 2], magnitude].concat())
    }

    /// The words up to `]`, separated by blanks or commas.
    fn bracketed_words(&mut self) -> Result<Vec<&'a [u8]>, SearchError> {
        let mut words = Vec::new();
        while !self.scanner.accept("]") {
            let rest = self.scanner.rest();
            let marks_length = split_marks(rest).0.len();
            self.scanner.offset += marks_length;
            let word = &rest[..marks_length + self.scanner.until(b" \t\r\n,(]").len()];
            if word.is_empty() || words.len() == BRACKETED_WORDS_MAX {
                return Err(self.scanner.error());
            }
            words.push(word);
            self.scanner.accept(",");
        }
        Ok(words)
    }
}

/// Splits the parentheses, signs and spaces from the start of a number.
fn split_marks(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(text.iter().take_while(|byte| b"(+- ".contains(byte)).count())
}

/// The numbers from a lower to an upper bound. A `(` before a bound excludes it.
pub(crate) fn numeric_extent(bounds: [&[u8]; 2]) -> Result<Extent, SearchError> {
    let [low, high] = bounds.map(|bound| {
        let number = bound.strip_prefix(b"(").unwrap_or(bound);
        let point = parse_number(number).map(number_point);
        let invalid = SearchError::InvalidQuery("the bound of a range is not a number");
        point.map(|point| (point, u64::from(number.len() < bound.len()))).ok_or(invalid)
    });
    let (low, low_step) = low?;
    let (high, high_step) = high?;
    Ok(Extent::Numbers(low + low_step..=high - high_step))
}
