//! Huge pages for memory that is full, and for no other.
//!
//! Reads of a large data set take about a fifth less time on huge pages. But when the kernel chooses them by itself,
//! one touched byte makes 2 MiB resident, and its background thread refills ranges that the allocator has given back.
//! So the process turns transparent huge pages off, and asks for a huge page wherever an aligned 2 MiB range is
//! resident anyway.
//!
//! § When the allocator returns a part of a huge page, the resident size falls, but the cgroup stays charged for all of
//! it. The kernel splits such pages only at the limit, and sometimes kills the process first. So a node keeps no more
//! huge pages than it has memory to spare, and splits the others itself.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::ops::Range;
use std::time::{Duration, Instant};

use crate::platform::linux::proc_text;
use crate::platform::resident::kernel;

const HUGE_PAGE_BYTES: usize = 2 << 20;
/// A range with more unused bytes than this stays in small pages.
const UNUSED_BYTES_MAX: usize = HUGE_PAGE_BYTES / 64;
/// The allocator reserves far more at a time. Smaller mappings are thread stacks and the like.
const MAPPING_BYTES_MIN: usize = 128 << 20;

/// The resident size is steady if it has changed by less than this part since the last call.
const STEADY_PART: u64 = 32;

/// Stops the kernel from choosing huge pages. Call it before the process allocates much.
pub fn disable_automatic_huge_pages() {
    kernel::set_huge_pages_disabled(true);
}

/// A sweep over the allocator's memory that turns full ranges into huge pages.
#[derive(Debug)]
pub struct HugePages {
    /// False once the kernel has rejected the request as unknown.
    can_collapse: bool,
    /// Where the sweep goes on; 0 between two sweeps.
    next: usize,
    /// Ranges that are huge pages, as far as is known.
    collapsed: BTreeSet<usize>,
    count_max: usize,
    /// The resident size at which the last sweep began.
    swept_bytes: u64,
    /// The resident size at the last call.
    seen_bytes: u64,
}

impl HugePages {
    /// `None` if the system has no huge pages of 2 MiB, or the operator has turned them off.
    pub fn new() -> Option<Self> {
        let setting = |name: &str| proc_text(&format!("/sys/kernel/mm/transparent_hugepage/{name}"));
        let is_allowed = setting("hpage_pmd_size").trim().parse() == Ok(HUGE_PAGE_BYTES)
            && !setting("enabled").contains("[never]")
            && std::env::var_os("MIMALLOC_ALLOW_THP").is_none_or(|value| value != "0");
        is_allowed.then(|| Self {
            can_collapse: true,
            next: 0,
            collapsed: BTreeSet::new(),
            count_max: usize::MAX,
            swept_bytes: 0,
            seen_bytes: 0,
        })
    }

    /// Allows this many bytes of huge pages. False if there are more, which the next sweep splits.
    pub fn allow(&mut self, bytes: u64) -> bool {
        self.count_max = (bytes / HUGE_PAGE_BYTES as u64) as usize;
        self.collapsed.len() <= self.count_max
    }

    /// Sweeps for about `time_max`, unless the resident size is what it was at the last sweep. Blocks.
    pub fn sweep(&mut self, resident_bytes: u64, time_max: Duration) {
        while self.collapsed.len() > self.count_max {
            self.collapsed.pop_last().into_iter().for_each(split);
        }
        if !self.can_collapse || self.count_max == 0 {
            return;
        }
        // A range that is first touched or given back during a request can become a huge page too. The allocator does
        // not know that its free part is resident, and so never returns it.
        if resident_bytes.abs_diff(std::mem::replace(&mut self.seen_bytes, resident_bytes))
            > resident_bytes / STEADY_PART
        {
            return;
        }
        if self.next == 0 {
            if resident_bytes.abs_diff(self.swept_bytes) < HUGE_PAGE_BYTES as u64 / 2 {
                return;
            }
            self.swept_bytes = resident_bytes;
        }
        let began = Instant::now();
        let maps = proc_text("/proc/self/maps");
        let first = self.next;
        for start in ranges(&maps).filter(|start| *start >= first) {
            if began.elapsed() > time_max && start > first {
                self.next = start;
                return;
            }
            self.visit(start..start + HUGE_PAGE_BYTES);
        }
        self.next = 0;
    }

    fn visit(&mut self, range: Range<usize>) {
        let resident_bytes = kernel::resident_bytes(range.clone()).unwrap_or(0);
        if resident_bytes < HUGE_PAGE_BYTES && self.collapsed.remove(&range.start) {
            split(range.start);
        }
        // The margin keeps a changing allowance from splitting the same pages again and again.
        let has_capacity = self.collapsed.len() < self.count_max / 8 * 7;
        if resident_bytes < HUGE_PAGE_BYTES - UNUSED_BYTES_MAX || self.collapsed.contains(&range.start) || !has_capacity
        {
            return;
        }
        // The flag also forbids the explicit request.
        kernel::set_huge_pages_disabled(false);
        let result = kernel::collapse(range.clone());
        kernel::set_huge_pages_disabled(true);
        match result {
            Ok(()) => drop(self.collapsed.insert(range.start)),
            // An empty range is valid wherever the request is known.
            Err(error) if error.kind() == ErrorKind::InvalidInput => {
                self.can_collapse = kernel::collapse(range.start..range.start).is_ok();
            }
            // No huge page is free at the moment.
            Err(_) => (),
        }
    }
}

/// The kernel splits a huge page that the advice covers in part. Either half may have been given back.
fn split(start: usize) {
    for half in [start, start + HUGE_PAGE_BYTES / 2] {
        kernel::deactivate(half..half + HUGE_PAGE_BYTES / 2);
    }
}

/// The start of each aligned range within the large anonymous mappings of /proc/self/maps.
fn ranges(maps: &str) -> impl Iterator<Item = usize> {
    let mapping = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [addresses, "rw-p", _, _, "0", ..] = fields[..] else { return None };
        let (start, end) = addresses.split_once('-')?;
        Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
    };
    maps.lines().filter_map(mapping).filter(|mapping| mapping.len() >= MAPPING_BYTES_MIN).flat_map(|mapping| {
        (mapping.start.next_multiple_of(HUGE_PAGE_BYTES)..=mapping.end - HUGE_PAGE_BYTES).step_by(HUGE_PAGE_BYTES)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_ranges_of_large_anonymous_mappings_are_swept() {
        let maps = "10001000-18001000 rw-p 00000000 00:00 0 [anon:mimalloc]\n\
                    20000000-20800000 rw-p 00000000 00:00 0\n\
                    30000000-40000000 rw-p 00000000 fe:00 17 /a/file\n\
                    40000000-50000000 ---p 00000000 00:00 0\n";
        let starts: Vec<usize> = ranges(maps).collect();
        assert_eq!((starts.len(), starts[0], starts[62]), (63, 0x1020_0000, 0x17e0_0000));
    }
}
