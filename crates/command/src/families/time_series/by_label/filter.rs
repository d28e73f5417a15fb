//! The expressions that select series by their labels. A series must satisfy all of them.
//!
//! ```text
//! name=value     name=(a,b)      the label has this value, or one of these
//! name!=value    name!=(a,b)     the label is missing, or has another value
//! name=                          the label is missing
//! name!=                         the label is present
//! ```

use kvorum_keyspace::Signature;

use crate::errors::{LabelError, WireError};

/// The limits on one filter: its expressions, and the values in all of them.
const EXPRESSION_COUNT_MAX: usize = 128;
const VALUE_COUNT_MAX: usize = 65_536;
/// A longer list is not tested against signatures, since most of them would match one of its values by chance.
const SIGNED_VALUE_COUNT_MAX: usize = 128;

#[derive(Debug)]
pub(super) struct Filter(Vec<Expression>);

#[derive(Debug)]
struct Expression {
    name: Vec<u8>,
    /// Sorted. `None` stands for every value.
    values: Option<Vec<Vec<u8>>>,
    /// Whether a series must have such a label, or must not.
    is_wanted: bool,
    /// The signatures of the labels of which a series must have one, if these are few.
    signatures: Option<Vec<Signature>>,
}

impl Filter {
    pub fn parse<'a>(words: impl Iterator<Item = &'a [u8]>) -> Result<Self, WireError> {
        let mut expressions = Vec::new();
        let mut values_left = VALUE_COUNT_MAX;
        for word in words {
            if expressions.len() == EXPRESSION_COUNT_MAX {
                return Err(LabelError::Limit { what: "expressions in a filter", max: EXPRESSION_COUNT_MAX }.into());
            }
            expressions.push(Expression::parse(word, &mut values_left)?);
        }
        let has_matcher = expressions.iter().any(|expression| expression.is_wanted && expression.values.is_some());
        if has_matcher { Ok(Self(expressions)) } else { Err(LabelError::NoMatcher.into()) }
    }

    /// § True for the signature of every series that [`Self::matches`] accepts.
    pub fn may_match(&self, signature: Signature) -> bool {
        let mut required = self.0.iter().filter_map(|expression| expression.signatures.as_ref());
        required.all(|labels| labels.iter().any(|label| signature.may_contain(*label)))
    }

    pub fn matches<'a>(&self, labels: impl Iterator<Item = (&'a [u8], &'a [u8])> + Clone) -> bool {
        self.0.iter().all(|expression| labels.clone().any(|label| expression.names(label)) == expression.is_wanted)
    }
}

impl Expression {
    fn parse(word: &[u8], values_left: &mut usize) -> Result<Self, LabelError> {
        let sign = word.iter().position(|byte| *byte == b'=').ok_or(LabelError::Expression)?;
        let left = &word[..sign];
        let right = &word[sign + 1..];
        let name = left.strip_suffix(b"!").unwrap_or(left);
        if name.is_empty() {
            return Err(LabelError::Expression);
        }
        let values = (!right.is_empty()).then(|| parse_values(right, values_left)).transpose()?;
        let is_wanted = (name.len() == left.len()) == values.is_some();
        let signed = values.as_ref().filter(|values| is_wanted && values.len() <= SIGNED_VALUE_COUNT_MAX);
        let signatures = signed.map(|values| values.iter().map(|value| Signature::of_label(name, value)).collect());
        Ok(Self { name: name.to_vec(), values, is_wanted, signatures })
    }

    fn names(&self, (name, value): (&[u8], &[u8])) -> bool {
        let has_value = |values: &Vec<Vec<u8>>| values.binary_search_by(|listed| listed[..].cmp(value)).is_ok();
        name == self.name && self.values.as_ref().is_none_or(has_value)
    }
}

/// One value, or a list in parentheses.
fn parse_values(text: &[u8], values_left: &mut usize) -> Result<Vec<Vec<u8>>, LabelError> {
    let (items, item_count_max) = match text {
        b"()" => return Ok(Vec::new()),
        [b'(', items @ .., b')'] => (items, usize::MAX),
        [b'(', ..] => return Err(LabelError::Expression),
        value => (value, 1),
    };
    let mut values = Vec::new();
    for value in items.splitn(item_count_max, |byte| *byte == b',') {
        let too_many = LabelError::Limit { what: "values in a filter", max: VALUE_COUNT_MAX };
        *values_left = values_left.checked_sub(1).ok_or(too_many)?;
        if value.is_empty() {
            return Err(LabelError::Expression);
        }
        values.push(value.to_vec());
    }
    values.sort_unstable();
    Ok(values)
}
