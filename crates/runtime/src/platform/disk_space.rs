//! How much more a file system can take, also one that keeps its files in memory.

use std::io;
use std::path::Path;

use super::linux::proc_text;
use super::memory::Pool;

/// § Files in memory are charged to their writer, so there the free memory counts. The size of a tmpfs says nothing:
/// the kernel would kill the node long before a write failed.
pub fn free_disk_bytes(directory: &Path) -> io::Result<u64> {
    let system = rustix::fs::statvfs(directory)?;
    let memory_bytes = is_in_memory(directory).then(|| Pool::read(&proc_text)?.free_bytes(&proc_text)).flatten();
    Ok(system.f_bavail.saturating_mul(system.f_frsize).min(memory_bytes.unwrap_or(u64::MAX)))
}

/// Whether the file system is tmpfs or ramfs.
pub fn is_in_memory(path: &Path) -> bool {
    rustix::fs::statfs(path).is_ok_and(|system| [0x0102_1994, 0x8584_58F6].contains(&i128::from(system.f_type)))
}
