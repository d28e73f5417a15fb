//! The task that lifts the floors of a node that runs (`raft/log/floors.rs`).

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kvorum_raft::{NodeLog, blocking};
use tokio::time::Instant;

use crate::bootstrap::damaged_tail::waiting::{report, write_report};
use crate::bootstrap::formation::Reporter;
use crate::bootstrap::power_loss::{self, MARKER_FILE, TAIL_REPORT_FILE, name_entries, name_group};

const POLL: Duration = Duration::from_millis(20);
/// A floor that lasts this long is logged.
const SILENT_MAX: Duration = Duration::from_secs(5);

/// Returns when every floor is reached, or the operator has accepted the loss.
pub async fn keep_floors(log: NodeLog, directory: PathBuf) {
    if let Err(error) = wait(&log, directory).await {
        // The log has failed, which stops the node, or only a report is left behind.
        tracing::warn!(%error, "the marks of a damaged end of the log cannot be updated");
    }
}

async fn wait(log: &NodeLog, directory: PathBuf) -> io::Result<()> {
    let mut reporter = Reporter::default();
    let silent_until = Instant::now() + SILENT_MAX;
    let mut reported = String::new();
    loop {
        log.lift_reached_floors().await?;
        let floors = log.floors();
        if floors.is_empty() {
            return blocking(move || remove_report(&directory)).await?;
        }
        let named =
            floors.iter().map(|((group, _), last)| format!("{} {}", name_group(*group), name_entries(Some(*last))));
        let state = format!(
            "This node may lack acknowledged writes, and waits for a leader that has these entries: {}.",
            named.collect::<Vec<_>>().join(", ")
        );
        if state != reported {
            reported.clone_from(&state);
            let directory = directory.clone();
            let state = state.clone();
            if let Err(error) = blocking(move || write_report(&directory, &state)).await? {
                tracing::warn!(%error, "the report of a damaged end of the log cannot be written");
            }
        }
        if Instant::now() >= silent_until {
            reporter
                .note(&format!("{state} If their holder is gone for good, see `kvorum cluster accept-loss --help`"));
        }
        if power_loss::is_accepted(&directory) {
            log.give_up_floors().await?;
        }
        tokio::time::sleep(POLL).await;
    }
}

/// § The mark of a rollback stays, since the running node may just have made it.
fn remove_report(directory: &Path) -> io::Result<()> {
    match report(directory)? {
        Some(_) => power_loss::remove_files(directory, &[TAIL_REPORT_FILE, MARKER_FILE]),
        None => Ok(()),
    }
}
