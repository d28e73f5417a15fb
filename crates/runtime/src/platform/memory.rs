//! How much memory this process may use, and whom it shares that with: its cgroup, or else the machine.

use std::process::Command;

use rustix::process::{Resource, getrlimit};

use super::cgroup::{Cgroup, ReadFile};
use super::linux::{is_native, output_of, proc_text};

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

/// The program and the threads' stacks take address space, the allocator reserves it 128 MiB at a time, and some of its
/// pages are only partly used.
fn resident_in_address_space(bytes: u64) -> u64 {
    (bytes.saturating_sub(192 << 20) / 8 * 7).max(bytes / 2)
}

/// About the largest block that can be allocated now; `None` unless the address space is limited. The allocator never
/// gives address space back, so much free memory may lie in holes that are too small for a large write.
pub(super) fn block_bytes_max() -> Option<u64> {
    // The allocator asks for this much more, to align a block.
    const ALIGNMENT_BYTES: u64 = 32 << 20;
    const SMALL_BYTES: u64 = 4 << 20;
    let limit_bytes = getrlimit(Resource::As).current?;
    let page_count: u64 = proc_text("/proc/self/statm").split(' ').next()?.parse().ok()?;
    let reserved_bytes = page_count * rustix::param::page_size() as u64;
    let least = limit_bytes.saturating_sub(reserved_bytes + ALIGNMENT_BYTES).max(SMALL_BYTES);
    // These sizes can only come from what is reserved already. The block is not touched, so it takes no memory.
    let can_allocate = |bytes: &u64| {
        let mut block = Vec::<u8>::new();
        block.try_reserve_exact(*bytes as usize).is_ok() && !std::hint::black_box(block.as_ptr()).is_null()
    };
    let sizes = std::iter::successors(Some(reserved_bytes), |bytes| Some(bytes / 4 * 3));
    Some(sizes.take_while(|bytes| *bytes > least).find(can_allocate).unwrap_or(least))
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
