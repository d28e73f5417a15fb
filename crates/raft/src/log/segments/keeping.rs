//! Keeps the log's segments when another program deletes or replaces them. `needed.rs` has the rules for each file.

use std::io;

use kvorum_runtime::clock::Boottime;

use super::{Current, Segments};
use crate::log::error::LogError;
use crate::log::marks::Marks;
use crate::log::needed::{KEEP_INTERVAL, LostFile};
use crate::log::spares;

impl Segments {
    pub fn is_keeping_due(&self) -> bool {
        Boottime::now().saturating_since(self.kept_at) >= KEEP_INTERVAL
    }

    /// Stores the segments again that another program has removed (`needed.rs`). The current segment is ended first, so
    /// that only complete files are copied. `marks` must match what is written.
    pub fn keep_files(&mut self, marks: &Marks) -> Result<(), LogError> {
        if self.check_current().is_err_and(|lost| matches!(lost, LostFile::Unstored(..))) {
            self.begin(marks)?;
        }
        let mut kept = self.check_current();
        for segment in &mut self.old {
            if let Some(needed) = &mut segment.needed {
                kept = kept.and(needed.keep(segment.bytes, spares::EXTENSION));
            }
        }
        self.loss.note(kept);
        self.kept_at = Boottime::now();
        Ok(())
    }

    fn check_current(&mut self) -> Result<(), LostFile> {
        let Current { needed, written, path, .. } = self.current.as_mut().expect("a segment is open");
        if needed.as_mut().map_or(Ok(false), |needed| needed.is_away(*written))? {
            return Err(LostFile::Unstored(path.clone(), io::Error::other("no new segment can be started")));
        }
        Ok(())
    }
}
