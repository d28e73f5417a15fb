//! `kvorum backup --data-dir`: a backup from data directories, which `offline/` replays.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use kvorum_control::files::{indexes_field, settings_field};
use kvorum_group::offline::{GroupCopy, Salvage, salvage_directories};
use kvorum_group::{Sweep, SweepSettings};
use kvorum_keyspace::rdb::file::{Version, file_head, own_fields, version_needed};
use kvorum_keyspace::spill::Directory;
use kvorum_protocol::slot::{SlotSet, Slots};
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::ledger::Ledger;
use kvorum_runtime::platform;

use super::destination::Destination;
use super::download::FileSummary;
use super::error::{TransferError, keys};
use super::images::write_images;
use super::until::Until;
use crate::client::progress;

/// All segments and snapshots are open at once, and a long history has many.
const OPEN_FILES_MAX: u64 = 1 << 20;
const SWEEP_SETTINGS: SweepSettings =
    SweepSettings { bytes_max: 1 << 40, free_bytes_min: 256 << 20, log_bytes_max: None };
/// § No copy is called complete, since only a quorum knows what was committed.
const CAVEAT: &str = "A copy may lack acknowledged writes, and may end in writes that were never acknowledged.\n";

#[derive(Debug, Args)]
pub struct RecoveryFlags {
    /// Read these data directories of one cluster instead of asking a node. They are not changed, and their nodes may
    /// be running.
    #[arg(long, value_name = "DIR", num_args = 1.., conflicts_with_all = ["node", "keep"])]
    pub data_dir: Vec<PathBuf>,
    /// With --data-dir, save the data as of this time, such as 2026-01-31T12:00:00Z or Unix seconds. The nodes'
    /// --history sets how far back this works. entry:GROUP:INDEX ends only that group, before that entry of its log.
    /// May be repeated.
    #[arg(long, value_name = "TIME", requires = "data_dir", conflicts_with_all = ["node", "keep"], value_parser = Until::parse)]
    until: Vec<Until>,
    /// With --data-dir, save only these slots, such as 0-99,200.
    #[arg(long, value_name = "SLOTS", requires = "data_dir", conflicts_with_all = ["node", "keep"], value_parser = parse_slots)]
    slots: Option<SlotSet>,
    /// With --data-dir, save what can be read even if slots are missing or files are damaged.
    #[arg(long, requires = "data_dir", conflicts_with_all = ["node", "keep"])]
    partial: bool,
    /// With --data-dir, keep the strings that do not fit in memory in this directory meanwhile [default: /var/tmp].
    #[arg(long, value_name = "DIR", requires = "data_dir", conflicts_with_all = ["node", "keep"])]
    spill_dir: Option<PathBuf>,
}

/// Writes and completes the file. Returns its summary, and a text that says where its data comes from.
pub fn recover(
    flags: &RecoveryFlags,
    directories: &[PathBuf],
    with_settings: bool,
    destination: Destination,
) -> Result<(FileSummary, String), TransferError> {
    platform::raise_open_files_limit(OPEN_FILES_MAX);
    let sweep = match &flags.spill_dir {
        Some(path) => Some(start_sweep(path).map_err(TransferError::of_file(path))?),
        // Most data fits in memory anyway.
        None => Some(Path::new("/var/tmp")).filter(|path| path.is_dir()).and_then(|path| start_sweep(path).ok()),
    };
    let bar = progress::bar(None).with_message("replaying the directories");
    let Salvage { topology, copies, losses, warnings, .. } = salvage_directories(
        directories,
        flags.slots.unwrap_or(SlotSet::ALL),
        &Until::earliest(&flags.until),
        sweep.as_ref(),
    )?;
    // § Before the first byte, because a part would replace a whole backup, and a script would not notice.
    if !losses.is_empty() && !flags.partial {
        return Err(TransferError::OnlyPart(losses));
    }
    bar.set_message("writing the file");
    let libraries: Vec<&[u8]> = topology.libraries().iter().map(|library| &library.source[..]).collect();
    let version = if libraries.is_empty() { Version::REDIS_5_0 } else { Version::REDIS_7_0 };
    let mut summary = FileSummary { key_count: 0, bytes: 0, version, needs_modules: false };
    let mut text: String = copies.iter().map(|copy| survey(copy, &mut summary)).collect();
    text.extend(losses.iter().chain(&warnings).map(|warning| format!("Warning: {warning}.\n")));

    let settings = with_settings.then(|| settings_field(&topology));
    let fields: Vec<_> = own_fields(summary.key_count, Timestamp::wall_now())
        .into_iter()
        .chain(settings)
        .chain(indexes_field(topology.indexes()))
        .collect();
    let head = file_head(summary.version, &fields, &libraries);
    let name = destination.name();
    let images = copies.into_iter().map(|copy| copy.image).collect();
    let (destination, bytes) = write_images(&head, images, destination).map_err(TransferError::of_file(&name))?;
    destination.complete()?;
    Ok((FileSummary { bytes, ..summary }, text + CAVEAT))
}

/// Nothing defragments here, so the data gets only half of the memory.
fn start_sweep(path: &Path) -> std::io::Result<Arc<Sweep>> {
    let ledger = Arc::new(Ledger::new(platform::memory_bytes_max().unwrap_or(0) / 2, None));
    Sweep::start(Directory::open(path).map_err(std::io::Error::other)?, SWEEP_SETTINGS, ledger)
}

/// Adds the copy's keys to the summary, and describes the copy.
fn survey(GroupCopy { group, directory, reached, flushed_at, image }: &GroupCopy, summary: &mut FileSummary) -> String {
    let before = summary.key_count;
    for key in image.keys() {
        summary.key_count += 1;
        summary.version = summary.version.max(version_needed(&key));
        summary.needs_modules |= key.value_type().is_of_module();
    }
    let keys = keys(summary.key_count - before);
    let slots = image.slots();
    let reached = reached.to_rfc3339();
    let mut text = format!("Group {group}: {keys} in slots {slots}, from {}, up to {reached}.\n", directory.display());
    if let Some(Timestamp(at)) = flushed_at {
        text +=
            &format!("  This is after a flush or SWAPDB; --until {} is just before.\n", Timestamp(at - 1).to_rfc3339());
    }
    text
}

fn parse_slots(text: &str) -> Result<SlotSet, &'static str> {
    Ok(Slots::parse(text).ok_or("give slots from 0 to 1023, such as 0-99,200")?.0.into_iter().collect())
}
