//! Compares what each applied op allocates with its declared bounds (`spec/worst_case.rs`, `copies.rs`).
//!
//! The check is on in every build with debug assertions that has the meter: the nodes of the tests, the unit tests and
//! the simulation.

use kvorum_keyspace::Keyspace;
use kvorum_protocol::Reply;
use kvorum_runtime::meter::{self, PeakSpan};

use crate::op::{EntryFacts, Op};
use crate::{Copies, Forecast, Outline, Precision, table};

/// No bound includes a reply, so an op that builds a longer one is not checked.
const REPLY_BYTES_MAX: usize = 64 << 10;
/// An event or an index's mark for one word. Both have limits of their own.
const NOTED_WORD_BYTES: u64 = 512;
/// The scans that a snapshot begins ahead of an op on all buckets.
const SCANS_BYTES: u64 = 16 << 20;

pub(crate) struct Watch<'a> {
    name: &'static str,
    op: Outline<'a>,
    keyspace: &'a Keyspace,
    bytes_max: u64,
    /// The keyspace's figures and the reply's state before the op.
    copied_table_bytes: u64,
    had_old_versions: bool,
    reply_start: Option<usize>,
    span: PeakSpan,
}

impl<'a> Watch<'a> {
    pub fn begin(op: &'a Op, entry: EntryFacts, keyspace: &'a Keyspace, reply: &Reply) -> Option<Self> {
        let name = table::row_of(op.code).filter(|_| meter::is_installed())?.name;
        let op = Outline::of(op);
        let worst_case = Forecast::new(entry.level, []).add_next(op, keyspace, Precision::Quick);
        Some(Self {
            name,
            op,
            keyspace,
            bytes_max: worst_case.bytes() + Copies::of([op], keyspace, entry.stamp, Precision::Quick).bytes(),
            copied_table_bytes: keyspace.copied_table_bytes(),
            had_old_versions: keyspace.has_old_versions(),
            reply_start: (!reply.is_discarded()).then(|| reply.len()),
            span: PeakSpan::begin(),
        })
    }

    /// Panics if the op has allocated more than its bounds.
    pub fn end(self, reply: &Reply) {
        let Self { name, op, keyspace, bytes_max, .. } = &self;
        let bytes = self.span.peak_bytes();
        let may_have_long_reply =
            |start| reply.is_discarded() || reply.total_len() > REPLY_BYTES_MAX || reply.is_error_since(start);
        if bytes <= *bytes_max || self.reply_start.is_some_and(may_have_long_reply) {
            return;
        }
        // Those who listen to changes, or who hold sub-tables and records, pay for them.
        let is_captured = self.had_old_versions || keyspace.has_old_versions();
        let is_noted = is_captured || keyspace.has_changes() || keyspace.has_schemas();
        let noted_bytes = op.words().count() as u64 * NOTED_WORD_BYTES + 2 * op.body.len() as u64;
        let others_bytes = 2 * (keyspace.copied_table_bytes() - self.copied_table_bytes)
            + if is_noted { noted_bytes } else { 0 }
            + if is_captured && op.header.is_joint { SCANS_BYTES } else { 0 };
        assert!(bytes <= bytes_max + others_bytes, "{name} took {bytes} bytes, and declared {bytes_max}");
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_check_is_on_in_unit_tests() {
        assert!(super::meter::is_installed());
    }
}
