//! The properties that the fuzz target `expression` checks.

use std::cell::Cell;

use super::expression::Expression;
use super::limits::Meter;
use super::value::Value;
use crate::{Budget, SearchError};

/// Ends an input after some 100,000 steps.
const CLOCK_CHECKS_MAX: usize = 25;

/// Bytes are refused, or are an expression that has the same outcome in parentheses. Returns whether it has a value.
pub fn check_expression(input: &[u8]) -> bool {
    let Ok(value) = outcome(input) else { return false };
    match outcome(&[b"( ", input, b" )"].concat()) {
        Ok(enclosed) => assert_eq!(enclosed, value),
        Err(error) => assert!(matches!(error, SearchError::Limit { .. }), "{error}"),
    }
    true
}

/// Evaluates `text` for a row with a property of each type. The first letter of a name selects the property.
fn outcome(text: &[u8]) -> Result<Value, SearchError> {
    let cells = [
        Value::Number(1_700_000_000.5),
        Value::Text("Straße, 13.4,52.5".into()),
        Value::Numeral(7.0, "7".into()),
        Value::List([Value::Number(f64::NAN), Value::Text("b".into())].into()),
        Value::Null,
        Value::Missing,
    ];
    let expression = Expression::parse(text, &mut |name| Ok(usize::from(name[0].wrapping_sub(b'a')) % cells.len()))?;
    let checks = Cell::new(0);
    let is_over = || checks.replace(checks.get() + 1) >= CLOCK_CHECKS_MAX;
    expression.evaluate(&cells, &mut Meter::new(&Budget { is_over: &is_over, memory: &crate::Unlimited }))
}

#[test]
fn an_expression_with_any_one_byte_changed_is_evaluated_or_refused() {
    let input = include_bytes!("../../../../tests/fuzz/corpus/expression/functions");
    assert!(check_expression(input));
    let changes = (0..input.len()).flat_map(|at| b" \\\"%(),-@9\xff".map(|byte| (at, byte)));
    let valid: Vec<_> =
        changes.map(|(at, byte)| check_expression(&[&input[..at], &[byte], &input[at + 1..]].concat())).collect();
    assert!(valid.contains(&true) && valid.contains(&false));
}
