//! What a node has spilled: the figures of INFO, the metrics and the status page.

use std::sync::atomic::Ordering::Relaxed;

use kvorum_group::Sweep;
use kvorum_runtime::metrics::SpillFigures;

use crate::local_node::LocalNode;

impl LocalNode {
    /// All 0 unless the node spills.
    pub fn spill_figures(&self) -> SpillFigures {
        self.control.replicas.sweep().map(figures_of).unwrap_or_default()
    }
}

fn figures_of(sweep: &Sweep) -> SpillFigures {
    let size = sweep.weigh();
    let disk = &sweep.disk.figures;
    SpillFigures {
        max_bytes: sweep.settings.bytes_max,
        cold_keys: size.keys,
        cold_bytes: size.bytes,
        hot_bytes: size.spillable_bytes,
        file_bytes: disk.file_bytes.load(Relaxed),
        is_stopped: disk.is_stopped.load(Relaxed),
        reads: disk.read_count.load(Relaxed),
        read_microseconds: disk.read_microseconds.load(Relaxed),
        written_bytes: disk.written_bytes.load(Relaxed),
        compacted_bytes: disk.compacted_bytes.load(Relaxed),
        write_errors: disk.write_error_count.load(Relaxed),
        stalls: disk.stall_count.load(Relaxed),
    }
}
