//! The figures of a node's spill disk. `names.rs` describes them.

use metrics::{counter, gauge};

use crate::metrics::names;

#[derive(Debug, Clone, Copy, Default)]
pub struct SpillFigures {
    pub max_bytes: u64,
    pub cold_keys: u64,
    pub cold_bytes: u64,
    pub hot_bytes: u64,
    pub file_bytes: u64,
    pub is_stopped: bool,
    pub reads: u64,
    pub read_microseconds: u64,
    pub written_bytes: u64,
    pub compacted_bytes: u64,
    pub write_errors: u64,
    pub stalls: u64,
}

impl SpillFigures {
    /// By the names of their metrics, without the prefix and `_total`.
    pub fn named(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let short = |name: &'static str| name.split_once("spill_").map_or(name, |(_, rest)| rest);
        self.by_metric().into_iter().map(move |(name, value)| (short(name).trim_end_matches("_total"), value))
    }

    pub fn publish(&self) {
        for (name, value) in self.by_metric() {
            if name.ends_with("_total") { counter!(name).absolute(value) } else { gauge!(name).set(value as f64) }
        }
    }

    fn by_metric(&self) -> [(&'static str, u64); 12] {
        [
            (names::SPILL_MAX_BYTES, self.max_bytes),
            (names::SPILL_COLD_KEYS, self.cold_keys),
            (names::SPILL_COLD_BYTES, self.cold_bytes),
            (names::SPILL_HOT_BYTES, self.hot_bytes),
            (names::SPILL_FILE_BYTES, self.file_bytes),
            (names::SPILL_STOPPED, self.is_stopped.into()),
            (names::SPILL_READS, self.reads),
            (names::SPILL_READ_MICROSECONDS, self.read_microseconds),
            (names::SPILL_WRITTEN_BYTES, self.written_bytes),
            (names::SPILL_COMPACTED_BYTES, self.compacted_bytes),
            (names::SPILL_WRITE_ERRORS, self.write_errors),
            (names::SPILL_STALLS, self.stalls),
        ]
    }
}
