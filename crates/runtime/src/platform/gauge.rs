//! Measures this process's *charge*: the memory that counts against its limit, and that the kernel cannot reclaim.
//!
//! The process's own anonymous pages are cheap to read and change quickly, so every reading has them. In a cgroup of
//! its own, sockets, kernel memory, shared memory and further processes count too, and are read less often.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use super::linux::{is_native, proc_text};
use super::memory::{block_bytes_max, resident_bytes_max, tightest_cgroup};
use super::resident::anonymous_bytes_in;

/// A container's limit can change while it runs.
const LIMIT_INTERVAL: Duration = Duration::from_secs(1);
const CGROUP_INTERVAL: Duration = Duration::from_millis(50);
/// A cgroup whose other processes hold more than this part of its limit at the start is not the node's own.
const OTHERS_PART: u64 = 4;

#[derive(Debug)]
pub struct MemoryGauge {
    /// `memory-limit`; 0 if it is not set.
    set_bytes: u64,
    /// Kept open, so that a node without spare file descriptors can still measure.
    statm: Option<File>,
    /// The directory of the process's own cgroup.
    cgroup: Option<String>,
    /// What that cgroup is charged beside this process's anonymous pages.
    beside_bytes: u64,
    limit_bytes: Option<u64>,
    limit_read: Instant,
    cgroup_read: Instant,
}

/// Each figure is `None` where the system does not say.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GaugeReading {
    pub limit_bytes: Option<u64>,
    pub charge_bytes: Option<u64>,
    pub block_bytes: Option<u64>,
}

impl MemoryGauge {
    /// The limit is the least of `set_bytes`, unless that is 0, and of what the system allows.
    pub fn new(set_bytes: u64) -> Self {
        let (limit_bytes, now) = (limit_within(set_bytes), Instant::now());
        let statm = File::open("/proc/self/statm").ok().filter(|_| is_native());
        let mut gauge =
            Self { set_bytes, statm, cgroup: None, beside_bytes: 0, limit_bytes, limit_read: now, cgroup_read: now };
        // A lower limit of another kind is this process's share of the cgroup.
        if let Some((bytes, directory)) = tightest_cgroup(&proc_text).filter(|(bytes, _)| Some(*bytes) == limit_bytes)
            && let Some(beside_bytes) = gauge.beside_in(&directory).filter(|beside| *beside <= bytes / OTHERS_PART)
        {
            (gauge.cgroup, gauge.beside_bytes) = (Some(directory), beside_bytes);
        }
        gauge
    }

    pub(crate) fn read(&mut self) -> GaugeReading {
        let now = Instant::now();
        // Outside Linux the limit never changes, and reading it starts a program.
        if self.statm.is_some() && now >= self.limit_read + LIMIT_INTERVAL {
            (self.limit_bytes, self.limit_read) = (limit_within(self.set_bytes).or(self.limit_bytes), now);
        }
        if let Some(directory) = self.cgroup.as_ref().filter(|_| now >= self.cgroup_read + CGROUP_INTERVAL) {
            (self.beside_bytes, self.cgroup_read) = (self.beside_in(directory).unwrap_or(self.beside_bytes), now);
        }
        let charge_bytes = self.own_bytes().map(|bytes| bytes + self.beside_bytes);
        GaugeReading { limit_bytes: self.limit_bytes, charge_bytes, block_bytes: block_bytes_max() }
    }

    fn own_bytes(&self) -> Option<u64> {
        let mut text = [0; 160];
        let length = self.statm.as_ref()?.read_at(&mut text, 0).ok()?;
        Some(anonymous_bytes_in(str::from_utf8(&text[..length]).ok()?))
    }

    fn beside_in(&self, directory: &str) -> Option<u64> {
        let before = self.own_bytes()?;
        let charge_bytes = charge_of(&|name| proc_text(&format!("{directory}/{name}")))?;
        Some(charge_bytes.saturating_sub(before.max(self.own_bytes()?)))
    }
}

fn limit_within(set_bytes: u64) -> Option<u64> {
    resident_bytes_max().into_iter().chain((set_bytes > 0).then_some(set_bytes)).min()
}

/// `read` returns the text of one of the cgroup's files.
fn charge_of(read: &dyn Fn(&str) -> String) -> Option<u64> {
    let stat = read("memory.stat");
    let field = |name: &str| stat.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
    let sum = |names: &[&str]| names.iter().filter_map(|name| field(name)).sum::<u64>();
    if field("anon").is_some() {
        return Some(sum(&["anon", "shmem", "sock", "kernel_stack", "pagetables", "percpu", "slab_unreclaimable"]));
    }
    // Version 1 has one figure for kernel memory. About 1/32 of the page cache is in it, and goes with that cache.
    let kernel_bytes = read("memory.kmem.usage_in_bytes").trim().parse().unwrap_or(0_u64);
    let anonymous_bytes: u64 = field("total_rss")?;
    Some(anonymous_bytes + sum(&["total_shmem"]) + kernel_bytes.saturating_sub(sum(&["total_cache"]) / 32))
}

#[cfg(test)]
mod tests {
    use super::charge_of;

    #[test]
    fn the_charge_leaves_out_what_the_kernel_can_reclaim() {
        let version_1 = "rss 1\ntotal_cache 640\ntotal_rss 1000\ntotal_rss_huge 500\ntotal_shmem 200\n";
        let version_2 = "anon_thp 500\nanon 1000\nfile 9000\nsock 200\nslab_reclaimable 70\nslab_unreclaimable 30\n";
        for (stat, expected) in [(version_1, Some(1230)), (version_2, Some(1230)), ("", None)] {
            assert_eq!(charge_of(&|name| if name == "memory.stat" { stat } else { "50\n" }.to_owned()), expected);
        }
    }
}
