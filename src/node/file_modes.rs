//! Makes existing data readable by its owner alone: release 0.1 left that to the umask, and copying changes modes.
//! New files and directories get these modes when they are created.
//!
//! § Only the node's own files are changed, because the data directory may be a home directory or `/tmp`.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, absolute};

use kvorum_config::Config;
use kvorum_control::bootstrap::power_loss::{LOG_DIRECTORY, SET_ASIDE};

const GROUP_AND_OTHERS: u32 = 0o077;
/// Others can reach a file in the directory, but cannot list it.
const PASSABLE: u32 = 0o711;
/// What a node keeps at the top of its data directory. While a file is replaced, `.new` is added to its name.
const OWN_NAMES: [&str; 16] = [
    LOG_DIRECTORY,
    SET_ASIDE,
    super::first_load::MARKER_FILE,
    "groups",
    "node.kvn",
    "node.kvn.next",
    "bind",
    "election-timeout-ms",
    "peer-ips",
    "last-passwords",
    "last-settings",
    "password-required",
    "power-loss.txt",
    "damaged-tail.txt",
    "accept-loss",
    "rolled-back",
];

/// Blocks. `is_new`: this start has created the data directory. A failure is only logged, because some file systems
/// have no modes.
pub fn settle(config: &Config, is_new: bool) {
    let outcome = if is_new && has_public_file(config) {
        fs::set_permissions(&config.data_dir, Permissions::from_mode(PASSABLE))
    } else {
        restrict_own_files(config)
    };
    if let Err(error) = outcome {
        tracing::warn!(%error, directory = %config.data_dir.display(), "cannot make the data readable by its owner alone");
    }
}

fn restrict_own_files(config: &Config) -> io::Result<()> {
    let mut is_shared = has_public_file(config);
    for entry in fs::read_dir(&config.data_dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if OWN_NAMES.contains(&name.trim_end_matches(".new")) {
            restrict_tree(&entry.path())?;
        } else {
            is_shared |= name != "lost+found";
        }
    }
    if is_shared { Ok(()) } else { restrict_one(&config.data_dir) }
}

/// True if the Unix socket, the pid file or the log file lies in the data directory.
fn has_public_file(config: &Config) -> bool {
    let files = [&config.unixsocket, &config.pidfile, &config.logfile].into_iter().flatten();
    absolute(&config.data_dir).is_ok_and(|directory| files.flat_map(absolute).any(|file| file.starts_with(&directory)))
}

/// `path` itself may be a link, as for a log on another disk. Links below it are not followed.
fn restrict_tree(path: &Path) -> io::Result<()> {
    restrict_one(path)?;
    // Files and unreadable directories, such as `lost+found`, have no entries.
    for entry in fs::read_dir(path).into_iter().flatten().flatten().filter(|entry| !entry.path().is_symlink()) {
        restrict_tree(&entry.path())?;
    }
    Ok(())
}

/// Skips what has been removed meanwhile or belongs to another user, such as the root of a container's volume.
fn restrict_one(path: &Path) -> io::Result<()> {
    match fs::metadata(path) {
        Ok(file) if file.mode() & GROUP_AND_OTHERS != 0 && file.uid() == rustix::process::geteuid().as_raw() => {
            fs::set_permissions(path, Permissions::from_mode(file.mode() & !GROUP_AND_OTHERS))
        }
        Ok(_) | Err(_) => Ok(()),
    }
}
