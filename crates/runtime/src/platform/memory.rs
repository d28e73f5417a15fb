//! How much memory this process may use, and whom it shares that with: its cgroup, or else the machine.

use std::process::Command;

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
