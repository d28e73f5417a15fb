//! Checks the bound of every op that a test applies.

use kvorum_keyspace::Keyspace;
use kvorum_protocol::Reply;

use super::allocator::{self, Measurement};
use crate::{Forecast, Outline, Precision, op::Op, table};

/// Panics when it is dropped if the op has allocated more than its bound.
pub struct Watch {
    name: &'static str,
    bytes_max: u64,
    measurement: Measurement,
}

impl Watch {
    /// `None` if allocations are not counted, or if a reply is built, since no bound includes that.
    pub fn begin(op: &Op, level: u16, keyspace: &Keyspace, reply: &Reply) -> Option<Self> {
        let name = table::row_of(op.code).filter(|_| allocator::is_installed() && reply.is_discarded())?.name;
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

#[cfg(test)]
mod tests {
    #[test]
    fn the_check_is_on_in_unit_tests() {
        assert!(super::allocator::is_installed());
    }
}
