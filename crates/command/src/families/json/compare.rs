//! Compares JSON values.

use std::cmp::Ordering;

use kvorum_keyspace::types::json::{Kind, Node};

use super::work::Work;
use crate::errors::JsonError;

/// `None` unless the two are scalars of one kind.
pub fn order(left: Node<'_>, right: Node<'_>) -> Option<Ordering> {
    match Some(left.kind()).filter(|kind| *kind == right.kind())? {
        Kind::Null | Kind::Boolean => Some(left.is_true().cmp(&right.is_true())),
        Kind::Number => left.number()?.compare(right.number()?),
        Kind::String => Some(left.string().cmp(&right.string())),
        Kind::Array | Kind::Object => None,
    }
}

/// The order of an object's members does not matter. As in Redis, 1 and 1.0 differ.
pub fn are_equal(left: Node<'_>, right: Node<'_>, work: &mut Work) -> Result<bool, JsonError> {
    work.visit(left).and_then(|()| work.visit(right))?;
    if !left.is_container() {
        return Ok(left.number() == right.number() && order(left, right) == Some(Ordering::Equal));
    }
    if left.kind() != right.kind() || left.child_count() != right.child_count() {
        return Ok(false);
    }
    for (child, mut other) in left.children().zip(right.children()) {
        work.spend(child.label.len() + other.label.len())?;
        if child.label != other.label {
            work.visit(right)?;
            let Some((_, member)) = right.member(child.label) else { return Ok(false) };
            other.node = member;
        }
        if !are_equal(child.node, other.node, work)? {
            return Ok(false);
        }
    }
    Ok(true)
}
