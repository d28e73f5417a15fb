//! Estimates how much of a cgroup's kernel memory cannot be reclaimed, under cgroup v1, for `cgroup.rs`.
//!
//! Version 1 gives one figure for all kernel memory. That figure includes the caches of file names and inodes, which
//! grow until the cgroup is at its limit and are then reclaimed. So the unreclaimable part is found in two other ways,
//! and the larger result counts:
//!
//! * What exceeds the reclaimable kernel memory of the whole machine cannot be reclaimable. This covers every kind of
//!   object, but says little on a machine with large caches.
//! * The objects that grow with a node's load are counted: page tables, threads and sockets.
//!
//! Neither way sees the sockets and pipes of a neighbour on a machine with large caches. Those come out of the reserve.
//! The buffers of TCP sockets are not charged against the limit in version 1.

use super::cgroup::{ReadFile, field};
use super::memory::kilobytes_field;

/// Derived: a page table has 8 bytes for each page of 4 KiB.
const MAPPED_PER_TABLE_BYTE: u64 = 512;
/// A thread's kernel stack of 16 KiB, and as much again for its other structures.
const THREAD_BYTES: u64 = 32 << 10;
/// A TCP socket with its file and inode was measured at 2.6 KiB. This leaves room for its entry in epoll, and for
/// other kernels.
const SOCKET_BYTES: u64 = 4 << 10;
/// The unread bytes of a Unix socket are charged to their sender. The kernel's default allows 208 KiB, and the last
/// write may go beyond that.
const UNIX_BUFFER_BYTES: u64 = 256 << 10;

/// A cgroup's kernel memory, and what else is known about its use.
#[derive(Debug, Clone, Copy)]
pub(super) struct KernelMemory {
    /// `memory.kmem.usage_in_bytes`.
    pub total_bytes: u64,
    /// The anonymous memory of all the cgroup's processes.
    pub anonymous_bytes: u64,
    pub listens_on_unix_socket: bool,
}

impl KernelMemory {
    /// `None` if a figure cannot be read now.
    pub fn unreclaimable_bytes(self, read: ReadFile<'_>) -> Option<u64> {
        let meminfo = read("/proc/meminfo");
        let status = read("/proc/self/status");
        if meminfo.is_empty() || status.is_empty() {
            return None;
        }
        let reclaimable_bytes_max = kilobytes_field(&meminfo, "SReclaimable:").unwrap_or(0);
        let proven_bytes = self.total_bytes.saturating_sub(reclaimable_bytes_max);
        Some(self.counted_bytes(&status, read).clamp(proven_bytes, self.total_bytes))
    }

    /// § Each count errs upwards. Memory that is missed can kill the node, whereas an excess is capped by the total.
    fn counted_bytes(self, status: &str, read: ReadFile<'_>) -> u64 {
        let own_bytes = |name| kilobytes_field(status, name).unwrap_or(0);
        let neighbours_bytes = self.anonymous_bytes.saturating_sub(own_bytes("RssAnon:"));
        let table_bytes = own_bytes("VmPTE:") + neighbours_bytes / MAPPED_PER_TABLE_BYTE;
        let thread_bytes = field(status, "Threads:").unwrap_or(0) * THREAD_BYTES;

        // Listing the descriptors would be slow. The process has no more sockets than its table of descriptors has
        // places, and no more than its network namespace has sockets.
        let descriptor_count_max = field(status, "FDSize:").unwrap_or(0);
        let own_count = |count: Option<u64>| count.unwrap_or(u64::MAX).min(descriptor_count_max);
        let socket_count = own_count(field(&read("/proc/net/sockstat"), "sockets: used"));
        let unix_count =
            if self.listens_on_unix_socket { own_count(unix_socket_count(&read("/proc/net/protocols"))) } else { 0 };
        table_bytes + thread_bytes + socket_count * SOCKET_BYTES + unix_count * UNIX_BUFFER_BYTES
    }
}

/// Newer kernels have a row `UNIX-STREAM` beside `UNIX`.
fn unix_socket_count(protocols: &str) -> Option<u64> {
    let rows = protocols.lines().filter(|line| line.starts_with("UNIX"));
    rows.filter_map(|row| row.split_whitespace().nth(2)?.parse().ok()).reduce(u64::saturating_add)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;

    #[test]
    fn what_is_counted_or_proven_to_be_unreclaimable_is_charged() {
        // The page tables take 2 MiB and the threads 1 MiB. Sizes are in MiB.
        for (case, [total, reclaimable, neighbours], [descriptors, sockets, unix], expected) in [
            ("a cache of names", [120, 900, 0], [64, 20, 0], 3),
            ("less than the estimate", [2, 900, 0], [64, 20, 0], 2),
            ("more than the machine can reclaim", [120, 70, 0], [64, 20, 0], 50),
            ("a neighbour's page tables", [120, 900, 2048], [64, 20, 0], 7),
            ("connections", [120, 900, 0], [16_384, 10_240, 0], 43),
            ("connections that have closed", [120, 900, 0], [16_384, 20, 0], 3),
            ("the connections of other processes", [120, 900, 0], [256, 50_000, 0], 4),
            ("clients of the Unix socket", [120, 900, 0], [256, 256, 200], 54),
        ] {
            let read = |path: &str| match path {
                "/proc/meminfo" => format!("SReclaimable:   {} kB\n", reclaimable << 10),
                "/proc/self/status" => {
                    format!("FDSize:\t{descriptors}\nRssAnon:\t  1024 kB\nVmPTE:\t  2048 kB\nThreads:\t32\n")
                }
                "/proc/net/sockstat" => format!("sockets: used {sockets}\nTCP: inuse 1\n"),
                _ => format!("protocol size sockets\nUNIX-STREAM 1152 {unix} -1\nUNIX 1152 0 -1\nTCP 2496 9 0\n"),
            };
            let memory = KernelMemory {
                total_bytes: total * MB,
                anonymous_bytes: (1 + neighbours) * MB,
                listens_on_unix_socket: unix > 0,
            };
            assert_eq!(memory.unreclaimable_bytes(&read).map(|bytes| bytes / MB), Some(expected), "{case}");
            assert_eq!(memory.unreclaimable_bytes(&|_| String::new()), None);
        }
    }
}
