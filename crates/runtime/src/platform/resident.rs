//! The process's memory as the allocator and the kernel see it: returning free pages, and huge pages.
//!
//! std does not offer these calls. None of them changes what the program can read. Miri cannot run foreign functions;
//! `tests/cluster/memory/resident_size.rs` runs them in real nodes.

#![allow(unsafe_code)]

use std::ffi::c_long;
use std::sync::Once;

use mimalloc::sys;

use crate::platform::linux::proc_text;

/// The smallest free range that the allocator returns to the kernel, which is its unit of allocation.
const RETURNED_KIB_MIN: c_long = 64;

/// Makes the allocator return every free range to the kernel, a second after it was freed.
///
/// § By default the allocator waits four times as long, and returns only whole aligned ranges of 2 MiB, even when it is
/// forced to collect. The gaps that deletions leave would then count as lasting overhead.
pub fn return_free_memory_promptly() {
    mimalloc::option_set(sys::mi_option_arena_purge_min_size, RETURNED_KIB_MIN);
    mimalloc::option_set(sys::mi_option_arena_purge_mult, 1);
}

/// Keeps this thread from owning more than about one page of each size class. By default, a thread takes back every
/// page that it once filled as soon as it frees a block there.
///
/// § A thread that waits in a pool cannot be asked to [`collect_empty_pages`]. The pages that a defragmentation pass
/// has emptied would therefore stay resident and count as lasting overhead, for which a cache evicts.
pub fn mark_thread_as_pooled() {
    static SET: Once = Once::new();
    // The option says how many more pages of each size class a pooled thread may take back. The default of 32 adds up
    // to tens of megabytes.
    SET.call_once(|| mimalloc::option_set(sys::mi_option_page_cross_thread_max_reclaim, 0));
    // SAFETY: the function takes no arguments, and changes only the calling thread's state.
    unsafe { sys::mi_thread_set_in_threadpool() };
}

/// Returns this thread's empty pages to the allocator. A page that other threads have emptied is noticed only by the
/// thread that owns it.
pub fn collect_empty_pages() {
    mimalloc::collect(false);
}

/// Also gives up the pages that this thread keeps in reserve, and returns all of the allocator's free pages to the
/// kernel. That takes about 0.1 s per gigabyte.
pub fn release_free_memory() {
    // The allocator ignores a thread that has not allocated yet.
    drop(std::hint::black_box(Box::new(0u8)));
    mimalloc::collect(true);
}

/// Keeps glibc from reserving 64 MiB of address space for each thread. Hardly anything here uses its allocator, and
/// under `ulimit -v` those reservations would take most of the limit.
pub fn use_one_libc_arena() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    {
        use std::ffi::c_int;

        const M_ARENA_MAX: c_int = -8;
        unsafe extern "C" {
            // SAFETY: the signature is that of malloc.h, and the function only stores a setting.
            safe fn mallopt(parameter: c_int, value: c_int) -> c_int;
        }
        mallopt(M_ARENA_MAX, 1);
    }
}

/// Resident bytes that no file backs. 0 where the system does not say.
pub fn anonymous_resident_bytes() -> u64 {
    anonymous_bytes_in(&proc_text("/proc/self/statm"))
}

pub(super) fn anonymous_bytes_in(statm: &str) -> u64 {
    let mut pages = statm.split_whitespace().skip(1).map(|word| word.parse::<u64>().unwrap_or(0));
    let resident = pages.next().unwrap_or(0);
    let of_files = pages.next().unwrap_or(0);
    resident.saturating_sub(of_files) * rustix::param::page_size() as u64
}

#[cfg(target_os = "linux")]
pub(super) mod kernel {
    use std::ffi::{c_int, c_ulong, c_void};
    use std::io;
    use std::ops::Range;

    const PR_SET_THP_DISABLE: c_int = 41;
    const MADV_COLD: c_int = 20;
    const MADV_COLLAPSE: c_int = 25;

    unsafe extern "C" {
        fn prctl(option: c_int, ...) -> c_int;
        fn mincore(start: *mut c_void, length: usize, resident: *mut u8) -> c_int;
        fn madvise(start: *mut c_void, length: usize, advice: c_int) -> c_int;
    }

    pub fn set_huge_pages_disabled(disabled: bool) {
        let unused: c_ulong = 0;
        // SAFETY: this option takes four integers and sets a flag of the process. A refusal leaves the flag as it was.
        unsafe { prctl(PR_SET_THP_DISABLE, c_ulong::from(disabled), unused, unused, unused) };
    }

    /// How many bytes of a page-aligned range are resident.
    pub fn resident_bytes(range: Range<usize>) -> io::Result<usize> {
        let page_bytes = rustix::param::page_size();
        let mut pages = vec![0u8; range.len().div_ceil(page_bytes)];
        // SAFETY: the kernel writes one byte per page of the range, and `pages` is long enough for that. The kernel
        // does not access the range, and reports an unmapped one as an error.
        check(unsafe { mincore(std::ptr::without_provenance_mut(range.start), range.len(), pages.as_mut_ptr()) })?;
        Ok(pages.iter().filter(|page| **page & 1 != 0).count() * page_bytes)
    }

    /// Replaces the small pages of a range by huge ones. Linux 6.1 has added this.
    pub fn collapse(range: Range<usize>) -> io::Result<()> {
        // SAFETY: this advice keeps the range's addresses and contents, and an unmapped range is an error.
        check(unsafe { madvise(std::ptr::without_provenance_mut(range.start), range.len(), MADV_COLLAPSE) })
    }

    /// Marks the pages of a range as not recently used.
    pub fn deactivate(range: Range<usize>) {
        // SAFETY: this advice keeps the range's addresses and contents, and ignores what is unmapped.
        unsafe { madvise(std::ptr::without_provenance_mut(range.start), range.len(), MADV_COLD) };
    }

    fn check(result: c_int) -> io::Result<()> {
        if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }
}

#[cfg(not(target_os = "linux"))]
pub(super) mod kernel {
    use std::io;
    use std::ops::Range;

    pub fn set_huge_pages_disabled(_: bool) {}

    pub fn deactivate(_: Range<usize>) {}

    pub fn resident_bytes(_: Range<usize>) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub fn collapse(_: Range<usize>) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::alloc::{GlobalAlloc, Layout};
    use std::sync::mpsc::sync_channel;
    use std::time::{Duration, Instant};

    use mimalloc::MiMalloc;

    use super::*;

    const BLOCK: Layout = Layout::new::<[u8; 1024]>();
    const BLOCK_COUNT: usize = 4096;

    /// A block of mimalloc, which is not the allocator of unit tests.
    struct Block(usize);

    impl Block {
        fn new() -> Self {
            // SAFETY: the layout is not empty.
            Self(unsafe { MiMalloc.alloc(BLOCK) }.expose_provenance())
        }
    }

    impl Drop for Block {
        fn drop(&mut self) {
            // SAFETY: `new` has allocated the block with this layout.
            unsafe { MiMalloc.dealloc(std::ptr::with_exposed_provenance_mut(self.0), BLOCK) };
        }
    }

    #[test]
    fn the_pages_that_a_pooled_thread_has_filled_are_returned_while_it_sleeps() {
        return_free_memory_promptly();
        let (sender, filled) = sync_channel(1);
        let (_keeps_asleep, sleep) = sync_channel::<()>(1);
        std::thread::spawn(move || {
            mark_thread_as_pooled();
            let blocks: Vec<Block> = (0..BLOCK_COUNT).map(|_| Block::new()).collect();
            sender.send(blocks.into_iter().step_by(2).collect::<Vec<_>>()).unwrap();
            sleep.recv()
        });
        let page_bytes = rustix::param::page_size();
        let pages: Vec<usize> = filled.recv().unwrap().iter().map(|block| block.0 / page_bytes * page_bytes).collect();
        let is_resident = |page: &&usize| kernel::resident_bytes(**page..**page + page_bytes).unwrap() > 0;
        // The allocator ignores a thread that has not used it, and one that asks while another returns pages.
        drop(Block::new());
        let deadline = Instant::now() + Duration::from_secs(20);
        while pages.iter().filter(is_resident).count() > pages.len() / 8 {
            assert!(Instant::now() < deadline, "the pages stay resident");
            release_free_memory();
        }
    }
}
