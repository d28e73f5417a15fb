//! Points at which a test can make a real process wait, in order to kill nodes between two steps of a change or to
//! delay a step (`tests/cluster/guarantees/crashes.rs`). They work only in builds with debug assertions.
//!
//! `_KVORUM_HALTS` names a directory. A step waits while that directory has a file `STEP` or `STEP-GROUP`. The waiting
//! process writes the group's number to a file of the same name with the extension `.reached`.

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
            // If this write fails, the test that waits for the file fails.
            let _ = std::fs::write(halt.with_extension("reached"), group.to_string());
        }
        while halt.exists() {
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    }
}
