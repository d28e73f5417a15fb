//! The allocator of the unit tests, which counts each thread's bytes.

#![allow(unsafe_code, reason = "an allocator cannot be written without it")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

pub struct CountingAllocator;

static IS_INSTALLED: AtomicBool = AtomicBool::new(false);

thread_local! {
    /// What the thread has allocated less what it has freed, and the most that this has been.
    static BYTES: Cell<(i64, i64)> = const { Cell::new((0, 0)) };
}

/// A span of one thread's work. Spans may nest.
pub struct Measurement {
    start_bytes: i64,
    outer_peak_bytes: i64,
}

impl Measurement {
    pub fn begin() -> Self {
        let (start_bytes, outer_peak_bytes) = BYTES.get();
        BYTES.set((start_bytes, start_bytes));
        Self { start_bytes, outer_peak_bytes }
    }

    /// The most that was in use at one time, beyond what was at the start.
    pub fn peak_bytes(&self) -> u64 {
        (BYTES.get().1 - self.start_bytes).unsigned_abs()
    }

    #[cfg(test)]
    pub fn kept_bytes(&self) -> u64 {
        (BYTES.get().0 - self.start_bytes).max(0).unsigned_abs()
    }
}

impl Drop for Measurement {
    fn drop(&mut self) {
        let (bytes, peak_bytes) = BYTES.get();
        BYTES.set((bytes, peak_bytes.max(self.outer_peak_bytes)));
    }
}

pub fn is_installed() -> bool {
    IS_INSTALLED.load(Relaxed)
}

fn count(added_bytes: usize, freed_bytes: usize) {
    BYTES.with(|cell| {
        let (bytes, peak_bytes) = cell.get();
        let bytes = bytes + added_bytes as i64 - freed_bytes as i64;
        cell.set((bytes, peak_bytes.max(bytes)));
    });
}

// SAFETY: every call goes to the system's allocator unchanged, and counting neither allocates nor panics.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size(), 0);
        // SAFETY: the caller's guarantees are passed on.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size(), 0);
        // SAFETY: as above.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        count(0, layout.size());
        // SAFETY: as above.
        unsafe { System.dealloc(pointer, layout) }
    }

    /// A buffer that doubles is resident twice while it is copied, which is its new size.
    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // Every test program grows a buffer before its first test, and the other calls are more frequent.
        IS_INSTALLED.store(true, Relaxed);
        count(new_size, layout.size());
        // SAFETY: as above.
        unsafe { System.realloc(pointer, layout, new_size) }
    }
}
