//! Checks the bound of every op that a test applies.

use super::allocator::Measurement;
use crate::command::{Forecast, Outline, Precision, op::Op, table};
use crate::keyspace::Keyspace;
use crate::protocol::Reply;

/// Panics when it is dropped if the op has allocated more than its bound.
pub struct Watch {
    name: &'static str,
    bytes_max: u64,
    measurement: Measurement,
}

impl Watch {
    /// `None` if a reply is built, since no bound includes that.
    pub fn begin(op: &Op, level: u16, keyspace: &Keyspace, reply: &Reply) -> Option<Self> {
        let name = table::row_of(op.code).filter(|_| reply.is_discarded())?.name;
        let peak = Forecast::new(level, []).add_next(Outline::of(op), keyspace, Precision::Quick);
        // A snapshot or a scratch copy may share the data, and the op then copies what it changes.
        Some(Self { name, bytes_max: peak.bytes() + 2 * keyspace.bytes(), measurement: Measurement::begin() })
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let (Self { name, bytes_max, .. }, bytes) = (&*self, self.measurement.peak_bytes());
        assert!(bytes <= *bytes_max || std::thread::panicking(), "{name} took {bytes} bytes, and declared {bytes_max}");
    }
}
