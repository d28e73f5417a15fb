//! This process's arguments, and what a process list shows of them.
//!
//! Linux shows every user the bytes in which the process got its arguments. The process owns those bytes, and changes
//! them through `/proc/self/mem`. No Rust value borrows them, but `std::env::args` reads them at each call, so all
//! other code asks [`given_arguments`].

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::LazyLock;

/// The place of `arg_start` in `/proc/self/stat`, counted from 0 after the program's name.
const ARGUMENTS_START_FIELD: usize = 45;

static GIVEN: LazyLock<Vec<OsString>> = LazyLock::new(|| std::env::args_os().collect());

/// The arguments that the process was started with, program name first.
pub fn given_arguments() -> &'static [OsString] {
    &GIVEN
}

/// Makes process lists show these words, program name first. Words beyond the length of the given arguments are cut
/// off. Call it before other threads start.
pub fn show_arguments(words: &[String]) -> io::Result<()> {
    LazyLock::force(&GIVEN);
    let shown = fs::read("/proc/self/cmdline")?;
    let status = fs::read("/proc/self/stat")?;
    let start = arguments_start(&status).ok_or(io::ErrorKind::Unsupported)?;
    let memory = File::options().read(true).write(true).open("/proc/self/mem")?;
    let mut bytes = vec![0; shown.len()];
    memory.read_exact_at(&mut bytes, start)?;
    // § Nothing else may be overwritten. An emulator can report another address than that of the arguments.
    if bytes != shown || shown.is_empty() {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let mut bytes = words.join("\0").into_bytes();
    // The last byte stays zero, or Linux would read on into the environment.
    bytes.resize(shown.len() - 1, 0);
    memory.write_all_at(&bytes, start)
}

fn arguments_start(status: &[u8]) -> Option<u64> {
    // The program's name is in parentheses, and may hold any bytes.
    let fields = str::from_utf8(status.rsplit(|byte| *byte == b')').next()?).ok()?;
    fields.split_whitespace().nth(ARGUMENTS_START_FIELD)?.parse().ok()
}
