//! Meta ops that are longer than one question between nodes, as a large function library is. The proposer sends the op
//! in parts, one after the other, and the meta leader proposes it when the last part arrives.
//!
//! The leader keeps the parts in memory only. If one is missing, the proposer starts again under a new id.

use std::collections::VecDeque;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::cluster::{LIBRARIES_BYTES_MAX, USERS_BYTES_MAX};
use crate::raft::ASK_BYTES_MAX;

/// Leaves room for the other fields of a [`Part`].
const PART_BYTES_MAX: usize = ASK_BYTES_MAX - 64;
/// A change of the ACL users may delete all of them, add as many and record their names.
const OP_BYTES_MAX: usize = 3 * USERS_BYTES_MAX + 1024;
const _: () = assert!(LIBRARIES_BYTES_MAX + 1024 <= OP_BYTES_MAX);
/// Beyond this many incomplete ops, the one that has waited longest for a part is dropped.
const INCOMPLETE_MAX: usize = 16;

/// The incomplete ops, each with its id.
#[derive(Debug, Default)]
pub struct ProposalParts(Mutex<VecDeque<(u64, Vec<u8>)>>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the leader of the meta group did not receive all of a long proposal")]
pub struct PartMissing;

#[derive(Debug, Serialize, Deserialize)]
struct Part<'a> {
    id: u64,
    offset: usize,
    total_bytes: usize,
    bytes: &'a [u8],
}

/// The bodies of the questions that carry an encoded op.
pub fn split(id: u64, op: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    op.chunks(PART_BYTES_MAX).enumerate().map(move |(index, bytes)| {
        let part = Part { id, offset: index * PART_BYTES_MAX, total_bytes: op.len(), bytes };
        postcard::to_stdvec(&part).expect("numbers and bytes encode")
    })
}

impl ProposalParts {
    /// Takes one body from [`split`]. Returns the encoded op once it is complete.
    pub fn add(&self, body: &[u8]) -> Result<Option<Vec<u8>>, PartMissing> {
        let part: Part<'_> = postcard::from_bytes(body).map_err(|_| PartMissing)?;
        let mut incomplete = self.0.lock();
        let begun = incomplete.iter().position(|(id, _)| *id == part.id).and_then(|at| incomplete.remove(at));
        let mut op = begun.map(|(_, op)| op).unwrap_or_default();
        if op.len() != part.offset || part.total_bytes > OP_BYTES_MAX {
            return Err(PartMissing);
        }
        op.extend_from_slice(part.bytes);
        if op.len() >= part.total_bytes {
            return Ok(Some(op));
        }
        if incomplete.len() == INCOMPLETE_MAX {
            incomplete.pop_front();
        }
        incomplete.push_back((part.id, op));
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_op_is_complete_only_with_all_its_parts_in_order() {
        let op: Vec<u8> = (0..=250).cycle().take(2 * PART_BYTES_MAX + 1).collect();
        let (parts, bodies) = (ProposalParts::default(), split(u64::MAX, &op).collect::<Vec<_>>());
        assert!(bodies.iter().all(|body| body.len() <= ASK_BYTES_MAX));
        let results = [0, 2, 1, 0, 1, 2].map(|index| parts.add(&bodies[index]));
        assert_eq!(results, [Ok(None), Err(PartMissing), Err(PartMissing), Ok(None), Ok(None), Ok(Some(op))]);
    }

    #[test]
    fn incomplete_ops_are_bounded_in_number_and_size() {
        let (parts, op) = (ProposalParts::default(), vec![0; PART_BYTES_MAX + 1]);
        for id in 0..=INCOMPLETE_MAX as u64 {
            assert_eq!(parts.add(&split(id, &op).next().unwrap()), Ok(None));
        }
        assert_eq!(parts.add(&split(0, &op).nth(1).unwrap()), Err(PartMissing));
        assert_eq!(parts.add(&split(1, &op).nth(1).unwrap()), Ok(Some(op.clone())));
        assert_eq!(parts.add(&split(99, &vec![0; OP_BYTES_MAX + 1]).next().unwrap()), Err(PartMissing));
    }
}
