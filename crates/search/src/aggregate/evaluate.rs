//! Computes an expression for one row. The functions' bodies are in `functions.rs`.

use std::cmp::Ordering;

use smallvec::SmallVec;

use super::error::AggregateError;
use super::expression::{Expression, Operator};
use super::functions::{Arguments, Body, Function};
use super::limits::Meter;
use super::time;
use super::value::Value;
use crate::SearchError;
use crate::error::echo;

impl Expression {
    pub fn evaluate(&self, cells: &[Value], meter: &mut Meter<'_>) -> Result<Value, SearchError> {
        let value = match self {
            Self::Constant(value) => value.clone(),
            Self::Property { column, name } if matches!(cells[*column], Value::Missing) => {
                return Err(AggregateError::NoValue(echo(name)).into());
            }
            Self::Property { column, .. } => cells[*column].clone(),
            Self::Not(inner) => Value::of_truth(!inner.evaluate(cells, meter)?.is_true()),
            Self::Chain(first, chain) => {
                let mut left = first.evaluate(cells, meter)?;
                for (operator, right) in chain {
                    left = operator.apply(&left, || right.evaluate(cells, meter))?;
                }
                left
            }
            Self::Call(function, arguments) => call(function, arguments, cells, meter)?,
        };
        // Whatever uses the value may read all of it.
        meter.step(value.bytes())?;
        Ok(value)
    }
}

impl Operator {
    /// `right` is only evaluated if it is needed, so that `exists(@a) && @a > 1` works for rows without `a`.
    fn apply(self, left: &Value, mut right: impl FnMut() -> Result<Value, SearchError>) -> Result<Value, SearchError> {
        let truth = Value::of_truth;
        let is_equal = |right: &Value| compare(left, right) == Ok(Some(Ordering::Equal));
        let ordered = |right: Value, holds: fn(Ordering) -> bool| {
            compare(left, &right).map(|ordering| truth(ordering.is_some_and(holds)))
        };
        let computed = |right: Value, compute: fn(f64, f64) -> f64| -> Result<Value, AggregateError> {
            Ok(Value::Number(compute(left.required_number()?, right.required_number()?)))
        };
        Ok(match self {
            Self::Or => truth(left.is_true() || right()?.is_true()),
            Self::And => truth(left.is_true() && right()?.is_true()),
            Self::Equal => truth(is_equal(&right()?)),
            Self::NotEqual => truth(!is_equal(&right()?)),
            Self::Less => ordered(right()?, Ordering::is_lt)?,
            Self::LessOrEqual => ordered(right()?, Ordering::is_le)?,
            Self::Greater => ordered(right()?, Ordering::is_gt)?,
            Self::GreaterOrEqual => ordered(right()?, Ordering::is_ge)?,
            Self::Add => computed(right()?, |left, right| left + right)?,
            Self::Subtract => computed(right()?, |left, right| left - right)?,
            Self::Multiply => computed(right()?, |left, right| left * right)?,
            // Redis has no infinite quotients.
            Self::Divide => computed(right()?, |left, right| if right == 0.0 { f64::NAN } else { left / right })?,
            Self::Remainder => computed(right()?, libm::fmod)?,
            Self::Power => computed(right()?, libm::pow)?,
        })
    }
}

/// A string is converted if the other value is a number. Null is less than all else, and NaN has no order.
fn compare(left: &Value, right: &Value) -> Result<Option<Ordering>, AggregateError> {
    let is_number = |value: &Value| matches!(value, Value::Number(_));
    let is_text = |value: &Value| matches!(value, Value::Text(_));
    if left.is_absent() || right.is_absent() {
        Ok(Some(left.cmp(right)))
    } else if is_number(left) || is_number(right) {
        Ok(left.required_number()?.partial_cmp(&right.required_number()?))
    } else if is_text(left) || is_text(right) {
        Ok(left.text().zip(right.text()).map(|(left, right)| left.cmp(right)))
    } else if let (Some(left), Some(right)) = (left.number(), right.number()) {
        Ok(left.partial_cmp(&right))
    } else {
        Ok(Some(left.cmp(right)))
    }
}

fn call(
    function: &Function,
    arguments: &[Expression],
    cells: &[Value],
    meter: &mut Meter<'_>,
) -> Result<Value, SearchError> {
    match function.body {
        Body::Exists => {
            let is_absent = if let Expression::Property { column, .. } = arguments[0] {
                cells[column].is_absent()
            } else {
                arguments[0].evaluate(cells, meter)?.is_absent()
            };
            Ok(Value::of_truth(!is_absent))
        }
        Body::Case => {
            let chosen = if arguments[0].evaluate(cells, meter)?.is_true() { 1 } else { 2 };
            arguments[chosen].evaluate(cells, meter)
        }
        Body::Numeric(compute) => {
            Ok(Value::Number(arguments[0].evaluate(cells, meter)?.number().map_or(f64::NAN, compute)))
        }
        Body::Calendar(compute) => {
            let seconds = arguments[0].evaluate(cells, meter)?.number().filter(|seconds| *seconds >= 0.0);
            let time = seconds.and_then(time::of_seconds);
            Ok(time.map_or(Value::Null, |time| Value::Number(compute(time) as f64)))
        }
        Body::General(compute) => {
            let values = arguments.iter().map(|argument| argument.evaluate(cells, meter));
            let values = values.collect::<Result<SmallVec<Value, 4>, _>>()?;
            compute(&Arguments { function: function.name, values: &values }, meter)
        }
    }
}
