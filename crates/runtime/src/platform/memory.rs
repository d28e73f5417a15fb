//! How much memory this process may use, and whom it shares that with: its cgroup, or else the machine.

use std::ffi::c_long;
use std::process::Command;

use mimalloc::sys;
use rustix::process::{Resource, getrlimit};

use super::cgroup::{Cgroup, ReadFile};
use super::linux::{is_native, output_of, proc_text};

/// The unit in which the allocator reserves address space.
const CHUNK_BYTES: u64 = 32 << 20;
/// Blocks up to this size waste less than an eighth of a chunk.
const SMALL_BLOCK_BYTES_MAX: u64 = 4 << 20;

/// This part of a pool, up to `MARGIN_BYTES_MAX`, stays for the files of running programs. The kernel counts those as
/// available, but thrashes without them.
const MARGIN_PART: u64 = 16;
const MARGIN_BYTES_MAX: u64 = 256 << 20;

/// The memory that this process shares with others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Pool {
    Cgroup(Cgroup),
    Machine { total_bytes: u64 },
}

/// The smallest of the machine's memory and the limits of this process's cgroup and its ancestors. `None` if the
/// operating system does not say.
pub fn memory_bytes_max() -> Option<u64> {
    Pool::find().map(|pool| pool.bytes_max())
}

impl Pool {
    pub fn find() -> Option<Self> {
        if is_native() {
            return Self::read(&proc_text);
        }
        let output = output_of(Command::new("/usr/sbin/sysctl").args(["-n", "hw.memsize"]));
        Some(Self::Machine { total_bytes: str::from_utf8(&output).ok()?.trim().parse().ok()? })
    }

    pub fn read(read: ReadFile<'_>) -> Option<Self> {
        let machine = kilobytes_field(&read("/proc/meminfo"), "MemTotal:");
        let pools = machine.map(|total_bytes| Self::Machine { total_bytes }).into_iter();
        pools.chain(Cgroup::tightest(read).map(Self::Cgroup)).min_by_key(Self::bytes_max)
    }

    pub fn bytes_max(&self) -> u64 {
        match self {
            Self::Cgroup(cgroup) => cgroup.limit_bytes,
            Self::Machine { total_bytes } => *total_bytes,
        }
    }

    /// What all its processes together can still take, less a margin.
    pub fn free_bytes(&self, read: ReadFile<'_>) -> Option<u64> {
        let bytes = match self {
            Self::Cgroup(cgroup) => cgroup.limit_bytes.saturating_sub(cgroup.charge(read)?.bytes()),
            Self::Machine { .. } => kilobytes_field(&read("/proc/meminfo"), "MemAvailable:")?,
        };
        Some(bytes.saturating_sub((self.bytes_max() / MARGIN_PART).min(MARGIN_BYTES_MAX)))
    }
}

/// The bytes in a line of /proc/meminfo or /proc/self/status.
pub(super) fn kilobytes_field(text: &str, name: &str) -> Option<u64> {
    text.split_once(name)?.1.split_once("kB")?.0.trim().parse::<u64>().ok()?.checked_mul(1024)
}

/// The resident size that fits into this process's address space; `None` unless that is limited.
pub(super) fn addressable_bytes_max() -> Option<u64> {
    getrlimit(Resource::As).current.map(resident_in_address_space)
}

/// The program and the threads' stacks take address space, and the allocator maps up to a sixth more than it hands out.
fn resident_in_address_space(bytes: u64) -> u64 {
    (bytes.saturating_sub(192 << 20) / 6 * 5).max(bytes / 2)
}

/// If the address space is limited, makes the allocator map each large block by itself, and reserve little for the
/// small ones. Call this before anything is allocated.
///
/// § In its reserved ranges the allocator gives a large block whole chunks of 32 MiB, so that 40 MB take 64. The rest
/// is not resident, and the node would run out of addresses long before it reaches its limit.
pub fn spare_address_space() {
    if getrlimit(Resource::As).current.is_some() {
        mimalloc::option_set(sys::mi_option_arena_max_object_size, (SMALL_BLOCK_BYTES_MAX >> 10) as c_long);
        mimalloc::option_set(sys::mi_option_arena_reserve, (CHUNK_BYTES >> 10) as c_long);
        // A buffer that grows would otherwise reserve twice its size.
        mimalloc::option_set(sys::mi_option_remap_threshold, 0);
    }
}

/// About the largest block that can be allocated now; `None` unless the address space is limited. The allocator never
/// gives back the address space of small blocks, so this can be much less than the free memory.
pub(super) fn block_bytes_max() -> Option<u64> {
    let limit_bytes = getrlimit(Resource::As).current?;
    let page_count: u64 = proc_text("/proc/self/statm").split(' ').next()?.parse().ok()?;
    let reserved_bytes = page_count * rustix::param::page_size() as u64;
    // Half a chunk stays for small blocks, which the allocator maps page by page if it cannot reserve a chunk.
    let bytes = limit_bytes.saturating_sub(reserved_bytes + CHUNK_BYTES / 2) / 7 * 6;
    Some(bytes.max(SMALL_BLOCK_BYTES_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::platform::cgroup::tests::machine;

    #[test]
    fn without_a_lower_limit_the_machines_memory_counts() {
        for (lines, file) in [
            ("", ("", "")),
            ("0::/\n", ("/memory.max", "max")),
            ("4:memory:/\n", ("/memory/memory.limit_in_bytes", "9223372036854771712")),
        ] {
            assert_eq!(Pool::read(&machine(lines, &[file])), Some(Pool::Machine { total_bytes: 8 << 30 }));
        }
        assert_eq!(Pool::read(&|_| String::new()), None);
    }
}
