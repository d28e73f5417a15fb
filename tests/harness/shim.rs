//! A library that is loaded into a node before the C library, to make it meet what a test machine does not have: a disk that cannot
//! sync or takes long to, one operation on a file that fails or is the node's last, a wall clock that jumps, a power loss that takes what was not synced
//! (of files; names stay). Needs `cc`.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;

use super::{Node, skip};

/// Shared with the nodes it was given to, in the layout of `shim.c`'s `struct control`.
pub struct Shim {
    control: File,
    path: PathBuf,
    /// What files held before they were written, by inode.
    undo: PathBuf,
    library: PathBuf,
}

/// What happens to direct I/O, in the order of `shim.c`.
#[derive(Clone, Copy)]
pub enum DirectFault {
    None,
    Full,
    Unsupported,
    Damaged,
    Failing,
    Hanging,
}

/// What a disk writes as a whole, or not at all.
const SECTOR_BYTES: usize = 512;

/// Of the log's files. Beside them lies one that is never synced (`crates/raft/src/log/durable_lsn.rs`).
const SEGMENT_PREFIX: &str = "wal-";

/// Bytes of `shim.c`'s `struct note`.
const NOTE_BYTES: usize = 24;

/// The library, compiled once for all tests; `None` where there is no compiler.
static COMPILED: LazyLock<Option<Vec<u8>>> = LazyLock::new(|| {
    let directory = tempfile::tempdir().expect("a directory");
    let library = directory.path().join("shim.so");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/harness/shim.c");
    let mut compiler = Command::new("cc");
    compiler.args(["-O1", "-Wall", "-Werror", "-shared", "-fPIC", source, "-ldl", "-o"]).arg(&library);
    let output = compiler.output().ok()?;
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Some(std::fs::read(library).expect("the compiler has written it"))
});

impl Shim {
    /// `None`, and the test is skipped, where there is no compiler. `directory` is the test's own, `name` one in it.
    pub fn build(directory: &Path, name: &str) -> Option<Self> {
        let library = directory.join("shim.so");
        let path = directory.join(name);
        if !library.exists() {
            let Some(compiled) = COMPILED.as_ref() else {
                skip("a C compiler named `cc`");
                return None;
            };
            std::fs::write(&library, compiled).expect("writes");
        }
        let control = File::options().read(true).write(true).create(true).truncate(true).open(&path);
        let undo = directory.join(format!("{name}.undo"));
        std::fs::create_dir_all(&undo).expect("a directory");
        let shim = Self { control: control.expect("a file"), path, undo, library };
        shim.fail_syncs(false);
        shim.shift_wall_clock(0);
        shim.spare_operations();
        shim.slow_syncs(Duration::ZERO);
        shim.set_direct_fault(DirectFault::None);
        Some(shim)
    }

    /// From the node's next start on.
    pub fn load_into(&self, node: &mut Node) {
        self.load_without_undo_into(node);
        node.set_environment("KVORUM_TEST_UNDO", &self.undo.display().to_string());
    }

    /// The same for a node that loses no power. Its writes then take no further time or memory.
    pub fn load_without_undo_into(&self, node: &mut Node) {
        node.set_environment("LD_PRELOAD", &self.library.display().to_string());
        node.set_environment("KVORUM_TEST_SHIM", &self.path.display().to_string());
    }

    /// Of a node that was killed: takes back what its files were given since they were last synced. Returns how many bytes of its log are gone.
    pub fn lose_power(&self, directory: &Path) -> u64 {
        self.lose_power_but(directory, &mut || false)
    }

    /// The same, but for those sectors that `is_kept` chooses: a disk writes in any order.
    pub fn lose_power_but(&self, directory: &Path, is_kept: &mut dyn FnMut() -> bool) -> u64 {
        let mut lost = 0;
        for entry in std::fs::read_dir(directory).expect("a directory").flatten() {
            let about = entry.metadata().expect("it is there");
            if about.is_dir() {
                lost += self.lose_power_but(&entry.path(), is_kept);
                continue;
            }
            let place = self.undo.join(about.ino().to_string());
            let notes = std::fs::read(&place).unwrap_or_default();
            if !notes.is_empty() {
                let written = std::fs::read(entry.path()).expect("reads");
                let file = File::options().write(true).open(entry.path()).expect("opens");
                take_back(&file, &notes, &written, is_kept);
                std::fs::remove_file(place).expect("removes");
                if entry.file_name().to_string_lossy().starts_with(SEGMENT_PREFIX) {
                    lost += missing(&written, &std::fs::read(entry.path()).expect("reads"));
                }
            }
        }
        lost
    }

    /// After the test itself has replaced the node's files: new ones may have the inodes of old ones.
    pub fn forget_unsynced(&self) {
        std::fs::remove_dir_all(&self.undo).expect("removes");
        std::fs::create_dir(&self.undo).expect("a directory");
    }

    pub fn fail_syncs(&self, fail: bool) {
        self.set(0, i64::from(fail));
    }

    pub fn set_direct_fault(&self, fault: DirectFault) {
        self.set(40, fault as i64);
    }

    /// Each takes so much longer.
    pub fn slow_syncs(&self, by: Duration) {
        self.set(32, i64::try_from(by.as_millis()).expect("a test ends before"));
    }

    /// To so much ahead of the machine's.
    pub fn shift_wall_clock(&self, ahead_seconds: i64) {
        self.set(8, ahead_seconds);
    }

    /// Of all that the node writes, cuts, syncs and renames, this operation, counted from one, fails: or the process is killed at it.
    pub fn fault_at(&self, operation: i64, kills: bool) {
        self.set(24, i64::from(kills));
        self.set(16, operation);
    }

    /// Whether `fault_at` has come true.
    pub fn is_fault_over(&self) -> bool {
        let mut left = [0; 8];
        self.control.read_exact_at(&mut left, 16).expect("reads");
        i64::from_ne_bytes(left) <= 0
    }

    pub fn spare_operations(&self) {
        self.fault_at(0, false);
    }

    fn set(&self, offset: u64, value: i64) {
        self.control.write_all_at(&value.to_ne_bytes(), offset).expect("writes");
    }
}

/// The newest first: each says what the file held before it. Then sectors that are kept get back what was `written`.
fn take_back(file: &File, notes: &[u8], written: &[u8], is_kept: &mut dyn FnMut() -> bool) {
    let mut changes = Vec::new();
    let mut at = 0;
    let mut synced = 0;
    while at + NOTE_BYTES <= notes.len() {
        let number =
            |place: usize| i64::from_ne_bytes(notes[at + place..at + place + 8].try_into().expect("eight bytes"));
        let offset = number(0);
        let size = number(8) as u64;
        let length = number(16) as usize;
        if at + NOTE_BYTES + length > notes.len() {
            // It was killed before it wrote what this is about.
            break;
        }
        match u64::try_from(offset) {
            Ok(offset) => changes.push((at as u64, offset, size, at + NOTE_BYTES..at + NOTE_BYTES + length)),
            Err(_) => synced = size,
        }
        at += NOTE_BYTES + length;
    }
    let mut unsynced = Vec::new();
    for (_, offset, size, old) in changes.into_iter().rev().filter(|(at, ..)| *at >= synced) {
        let before = file.metadata().expect("it is open").len();
        // What made the file longer wrote up to its new end.
        let end = if before > size { before } else { offset + old.len() as u64 };
        unsynced.push(offset as usize..written.len().min(end as usize));
        file.write_all_at(&notes[old.clone()], offset).expect("writes");
        file.set_len(size).expect("cuts");
    }
    for Range { mut start, end } in unsynced {
        while start < end {
            let next = end.min((start / SECTOR_BYTES + 1) * SECTOR_BYTES);
            if is_kept() {
                file.write_all_at(&written[start..next], start as u64).expect("writes");
            }
            start = next;
        }
    }
}

/// How many bytes of what was `written` are not `left`. Zeros that are gone are none: the log writes them ahead of itself.
fn missing(written: &[u8], left: &[u8]) -> u64 {
    let left = left.iter().chain(std::iter::repeat(&0));
    written.iter().zip(left).filter(|(written, left)| written != left).count() as u64
}

#[test]
fn what_a_log_loses_with_the_power_is_what_was_written_and_not_its_preallocated_space() {
    assert_eq!(missing(&[1, 2, 3, 0, 0], &[1, 0]), 2);
    assert_eq!(missing(&[1, 2], &[1, 2, 3]), 0);
}
