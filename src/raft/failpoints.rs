//! Where a test has a real process wait, so as to kill nodes between two steps of a change, or to have a step come late (`tests/cluster/crashes.rs`). Only
//! builds with debug assertions have them.
//!
//! `_KVORUM_HALTS` names a directory. A step is not taken while there is a file `STEP` or `STEP-GROUP` in it; who waits writes the group's number to a file of
//! that name with `.reached` behind it.

use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

static DIRECTORY: LazyLock<Option<PathBuf>> = LazyLock::new(|| std::env::var_os("_KVORUM_HALTS").map(PathBuf::from));
const LOOK_INTERVAL: Duration = Duration::from_millis(10);

/// Returns when the group may take the step.
pub async fn before(step: &str, group: u32) {
    if !cfg!(debug_assertions) {
        return;
    }
    let Some(directory) = &*DIRECTORY else { return };
    for halt in [directory.join(step), directory.join(format!("{step}-{group}"))] {
        if halt.exists() {
            // A test that is not told fails.
            let _ = std::fs::write(halt.with_extension("reached"), group.to_string());
        }
        while halt.exists() {
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    }
}
