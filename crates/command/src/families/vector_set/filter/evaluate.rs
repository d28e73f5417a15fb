//! Runs a compiled filter on the attributes of one element. Hot path.

use kvorum_keyspace::types::vector_set::VectorSet;
use smallvec::SmallVec;

use super::attributes;
use super::parse::{Operator, Step, compile};
use super::value::Value;
use crate::errors::VectorSetError;

/// Reading a byte of attributes or of the expression takes about as long as copying this many.
const WORK_PER_BYTE: usize = 4;

#[derive(Debug)]
pub struct Filter<'a> {
    steps: Vec<Step<'a>>,
    text_bytes: usize,
}

impl<'a> Filter<'a> {
    pub fn parse(text: &'a [u8]) -> Result<Self, VectorSetError> {
        Ok(Self { steps: compile(text)?, text_bytes: text.len() })
    }

    /// The most work of asking about every element of the set.
    pub fn work_bytes(&self, set: &VectorSet) -> usize {
        let field_count = self.steps.iter().filter(|step| matches!(step, Step::Field(_))).count();
        let own_bytes = set.len().saturating_mul(self.text_bytes);
        field_count.saturating_mul(set.label_work_bytes()).saturating_add(own_bytes).saturating_mul(WORK_PER_BYTE)
    }

    /// As in Redis, an element never matches if it has no attributes, or lacks any field that the filter names.
    pub fn matches(&self, attributes: &[u8]) -> bool {
        !attributes.is_empty() && self.evaluate(attributes).unwrap_or(false)
    }

    fn evaluate(&self, attributes: &[u8]) -> Option<bool> {
        let mut stack = SmallVec::<Value<'_>, 8>::new();
        for step in &self.steps {
            let value = match step {
                Step::Constant(value) => value.borrowed(),
                Step::List(items) => Value::List(items),
                Step::Field(name) => attributes::field(attributes, name)?,
                Step::Not => Value::of_truth(!stack.pop()?.is_true()),
                Step::Binary(operator) => {
                    let right = stack.pop()?;
                    let left = stack.pop()?;
                    Value::Number(apply(*operator, &left, &right))
                }
            };
            stack.push(value);
        }
        stack.pop().map(|value| value.is_true())
    }
}

fn apply(operator: Operator, left: &Value<'_>, right: &Value<'_>) -> f64 {
    let truth = |truth: bool| f64::from(u8::from(truth));
    match operator {
        Operator::Or => truth(left.is_true() || right.is_true()),
        Operator::And => truth(left.is_true() && right.is_true()),
        Operator::Equal => truth(left.equals(right)),
        Operator::Unequal => truth(!left.equals(right)),
        Operator::Less => truth(left.number() < right.number()),
        Operator::AtMost => truth(left.number() <= right.number()),
        Operator::Greater => truth(left.number() > right.number()),
        Operator::AtLeast => truth(left.number() >= right.number()),
        Operator::In => truth(is_in(left, right)),
        Operator::Add => left.number() + right.number(),
        Operator::Subtract => left.number() - right.number(),
        Operator::Multiply => left.number() * right.number(),
        Operator::Divide => left.number() / right.number(),
        Operator::Remainder => left.number() % right.number(),
        Operator::Power => libm::pow(left.number(), right.number()),
    }
}

/// Whether `part` is an item of a list or an array, or a part of a string.
fn is_in(part: &Value<'_>, whole: &Value<'_>) -> bool {
    match whole {
        Value::List(items) => items.iter().any(|item| part.equals(item)),
        Value::Array(text) => attributes::items(text).any(|item| part.equals(&item)),
        Value::Text(whole) => matches!(part, Value::Text(part) if contains(whole, part)),
        Value::Null | Value::Number(_) => false,
    }
}

/// Only `str` has a search in linear time, so other bytes are first turned into one character each.
fn contains(whole: &[u8], part: &[u8]) -> bool {
    if let (Ok(whole), Ok(part)) = (str::from_utf8(whole), str::from_utf8(part)) {
        return whole.contains(part);
    }
    let widened = |bytes: &[u8]| bytes.iter().copied().map(char::from).collect::<String>();
    widened(whole).contains(&widened(part))
}
