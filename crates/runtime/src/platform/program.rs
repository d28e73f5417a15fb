//! This process's own program, which a package manager may replace or delete while it runs.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

/// Linux keeps a running program reachable here, even after its last name is gone.
const RUNNING_PROGRAM: &str = "/proc/self/exe";
const PROCESS_NAME: &str = "/proc/self/comm";

/// Where the program was installed, whether or not it is still there.
pub fn program_path() -> io::Result<PathBuf> {
    let path = env::current_exe()?;
    Ok(path.to_str().and_then(|text| text.strip_suffix(" (deleted)")).map(PathBuf::from).unwrap_or(path))
}

/// A command that starts this program. § On Linux it never starts a replacement, because an upgrade may end the way
/// back, and so only the operator begins one.
pub fn own_program() -> io::Result<Command> {
    let path = env::current_exe()?;
    let mut command = Command::new(if path.exists() { &path } else { Path::new(RUNNING_PROGRAM) });
    command.arg0(program_path()?);
    Ok(command)
}

/// A process that was started through `RUNNING_PROGRAM` is named `exe`, so `pgrep` and init scripts would miss it.
pub fn restore_process_name() {
    if fs::read(PROCESS_NAME).is_ok_and(|name| name == b"exe\n")
        && let Some(name) = program_path().unwrap_or_default().file_name()
    {
        // The node works under any name.
        let _ = fs::write(PROCESS_NAME, name.as_encoded_bytes());
    }
}
