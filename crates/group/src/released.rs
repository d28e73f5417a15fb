//! The names that earlier releases gave to methods. Clippy keeps our own code from calling them.

use crate::proposal::{Chunk, Evaluation, TrackingNotice};
use crate::replica::Group;

impl Chunk {
    #[cfg_attr(clippy, deprecated = "call `push_notice`")]
    pub fn push_cue(&mut self, notice: TrackingNotice) {
        self.push_notice(notice);
    }
}

impl Evaluation<'_> {
    #[cfg_attr(clippy, deprecated = "call `add_notice`")]
    pub fn add_cue(&mut self, first_op: u32, notice: TrackingNotice) {
        self.add_notice(first_op, notice);
    }
}

impl Group {
    #[cfg_attr(clippy, deprecated = "call `report_notice`")]
    pub fn report_cue(&self, notice: TrackingNotice) {
        self.report_notice(notice);
    }
}
