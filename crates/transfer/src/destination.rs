//! Where a backup is written: a file, which appears whole or not at all, or standard output.

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use kvorum_control::files::{PartialFile, is_backup};

use super::error::TransferError;

/// Writes are not buffered.
pub enum Destination {
    File(PartialFile, PathBuf),
    /// A copy of the descriptor, because `io::Stdout` flushes at every line break.
    StandardOutput(File),
}

/// Whether the path stands for standard output or standard input.
pub fn is_stream(path: &Path) -> bool {
    path.as_os_str() == "-"
}

impl Destination {
    pub fn open(path: &Path) -> Result<Self, TransferError> {
        if is_stream(path) {
            if io::stdout().is_terminal() {
                return Err(TransferError::Terminal("output"));
            }
            let descriptor = io::stdout().as_fd().try_clone_to_owned().map_err(TransferError::of_file(path))?;
            return Ok(Self::StandardOutput(descriptor.into()));
        }
        // § `import` takes the same arguments, so one wrong word would otherwise destroy a dump of Redis.
        if path.metadata().is_ok_and(|found| found.is_file() && found.len() > 0) && !is_backup(path) {
            return Err(TransferError::ForeignFile(path.to_owned()));
        }
        let file = PartialFile::create(path.to_owned()).map_err(TransferError::of_file(path))?;
        Ok(Self::File(file, path.to_owned()))
    }

    /// What messages call the destination.
    pub fn name(&self) -> PathBuf {
        match self {
            Self::File(_, path) => path.clone(),
            Self::StandardOutput(_) => "standard output".into(),
        }
    }

    /// Returns once the bytes are on disk, or in the pipe.
    pub fn complete(self) -> Result<(), TransferError> {
        let name = self.name();
        let completed = match self {
            Self::File(file, _) => file.complete(),
            Self::StandardOutput(file) if file.metadata().is_ok_and(|found| found.is_file()) => file.sync_all(),
            Self::StandardOutput(_) => Ok(()),
        };
        completed.map_err(TransferError::of_file(&name))
    }
}

impl Write for Destination {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::File(file, _) => file.write(bytes),
            Self::StandardOutput(file) => file.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
