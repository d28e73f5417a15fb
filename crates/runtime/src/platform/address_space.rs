//! Keeps a process within a limited address space (`ulimit -v`).
//!
//! § The allocator never gives back the addresses that it has reserved, and gives a large block whole chunks of 32 MiB.
//! A node would run out of addresses long before it reaches its limit, and small values would keep those that large
//! ones need. So the allocator gets a range that is not mapped at all, and maps only the parts that it uses.
//!
//! Miri cannot run foreign functions; `tests/cluster/memory/oversized.rs` runs them in real nodes.

#![allow(unsafe_code)]

use rustix::process::{Resource, getrlimit};

/// The resident size that fits into this process's address space; `None` unless that is limited.
pub(super) fn addressable_bytes_max() -> Option<u64> {
    // The program and the threads' stacks take address space, and not all that the allocator maps is resident.
    getrlimit(Resource::As).current.map(|bytes| usable_part(bytes.saturating_sub(192 << 20)).max(bytes / 2))
}

/// How much more memory fits into the address space; `None` unless that is limited. `statm` is `/proc/self/statm`.
pub(super) fn addressable_free_bytes(statm: &str) -> Option<u64> {
    let limit_bytes = getrlimit(Resource::As).current?;
    let page_count: u64 = statm.split(' ').next()?.parse().ok()?;
    Some(usable_part(limit_bytes.saturating_sub(page_count * rustix::param::page_size() as u64)))
}

/// The allocator maps up to a sixth more than it hands out.
fn usable_part(bytes: u64) -> u64 {
    bytes / 6 * 5
}

/// Gives the allocator its range if the address space is limited. Call this before anything is allocated.
pub fn spare_address_space() {
    #[cfg(target_os = "linux")]
    if let Some(limit_bytes) = getrlimit(Resource::As).current {
        range::give_to_allocator(limit_bytes as usize);
    }
}

#[cfg(target_os = "linux")]
mod range {
    use std::ffi::{c_long, c_void};
    use std::ptr;

    use mimalloc::sys;
    use rustix::io::Errno;
    use rustix::mm::{Advice, MapFlags, ProtFlags, madvise, mmap_anonymous, munmap};

    /// Nothing else is mapped from here to `BYTES_MAX` further: the allocator's own hints end at 30 TiB, programs are
    /// loaded above 85 TiB, and the kernel places the other mappings downwards from the stack, or upwards from 43 TiB.
    const START: usize = 64 << 40;
    const BYTES_MAX: usize = 512 << 30;
    /// The range is this many times as long as the limit, because large blocks leave gaps.
    const LENGTH_FACTOR: usize = 8;
    /// The allocator's unit.
    const SLICE_BYTES: usize = 64 << 10;
    /// What the allocator reserves at a time if it cannot use the range, as on a processor with fewer addresses.
    const RESERVED_KIB: c_long = 32 << 10;
    /// A free part is unmapped only if it has the limit divided by this. Linux allows 65,530 mappings by default.
    const GAP_COUNT_MAX: usize = 24_000;

    pub fn give_to_allocator(limit_bytes: usize) {
        mimalloc::option_set(sys::mi_option_arena_reserve, RESERVED_KIB);
        // A page that is committed in steps would bypass `commit`.
        mimalloc::option_set(sys::mi_option_page_commit_on_demand, 0);
        // A buffer that grows would otherwise reserve twice its size.
        mimalloc::option_set(sys::mi_option_remap_threshold, 0);
        let start = ptr::with_exposed_provenance_mut(START);
        let bytes = limit_bytes.saturating_mul(LENGTH_FACTOR).min(BYTES_MAX);
        let gap_bytes_min = ptr::without_provenance_mut(limit_bytes / GAP_COUNT_MAX);
        // SAFETY: the range is declared as uncommitted, so the allocator touches only what `commit` has mapped.
        unsafe {
            sys::mi_manage_memory(
                start,
                bytes,
                false,
                false,
                true,
                -1,
                false,
                Some(commit),
                gap_bytes_min,
                ptr::null_mut(),
            );
        }
    }

    /// Maps a part of the range, or unmaps it. Returns whether that was done.
    unsafe extern "C" fn commit(maps: bool, start: *mut c_void, bytes: usize, _: *mut bool, gap: *mut c_void) -> bool {
        if maps {
            let first = start.addr() / SLICE_BYTES * SLICE_BYTES;
            let end = (start.addr() + bytes).next_multiple_of(SLICE_BYTES);
            // § The slices that are mapped already keep their contents.
            let is_mapped = |at| matches!(map(at, SLICE_BYTES), Ok(()) | Err(Errno::EXIST));
            return match map(first, end - first) {
                Err(Errno::EXIST) => (first..end).step_by(SLICE_BYTES).all(is_mapped),
                mapped => mapped.is_ok(),
            };
        }
        // SAFETY: the allocator gives up these whole slices. It asks for them again if they were unmapped.
        let is_unmapped = bytes >= gap.addr() && unsafe { munmap(start, bytes) }.is_ok();
        if !is_unmapped {
            // SAFETY: the contents are not needed, and the slices stay mapped.
            let _ = unsafe { madvise(start, bytes, Advice::LinuxDontNeed) };
        }
        is_unmapped
    }

    fn map(start: usize, bytes: usize) -> Result<(), Errno> {
        let flags = MapFlags::PRIVATE | MapFlags::NORESERVE | MapFlags::FIXED_NOREPLACE;
        let start = ptr::with_exposed_provenance_mut(start);
        // SAFETY: these flags never replace a mapping.
        let mapped = unsafe { mmap_anonymous(start, bytes, ProtFlags::READ | ProtFlags::WRITE, flags) }?;
        if mapped == start {
            return Ok(());
        }
        // Before Linux 4.17 the address is only a hint, which the kernel passes over if it is in use.
        // SAFETY: nothing knows of this new mapping.
        unsafe { munmap(mapped, bytes) }.and(Err(if start.addr() == START { Errno::NOMEM } else { Errno::EXIST }))
    }
}
