//! The meter: an allocator that counts each thread's bytes. Hot path.
//!
//! § Only the binary and the tests install it, because a program that uses the library has its own allocator. Without
//! the meter every [`Span`] reads 0, and only the declared worst cases limit memory.
//!
//! The meter sees requested sizes. It knows nothing of size classes, of fragmentation or of frees on other threads, so
//! it only decides when to ask the ledger (`ledger/metered.rs`).
//!
//! A leader compares each entry's allocations with the entry's bound (`group/state_machine/apply/excess.rs`). Memory
//! that something else covers is left out of that comparison by [`set_aside`] and [`note_unfreed`]. § Each call of
//! these two names the reservation or the limit that covers its bytes.

#![allow(unsafe_code, reason = "an allocator cannot be written without it")]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::hint::black_box;
use std::sync::LazyLock;

/// Counts what the wrapped allocator allocates and frees.
#[derive(Debug)]
pub struct Metered<A>(pub A);

thread_local! {
    /// What the thread has allocated, less what it has freed.
    static NET_BYTES: Cell<i64> = const { Cell::new(0) };
    /// The part of `NET_BYTES` that no entry's bound has to cover.
    static ASIDE_BYTES: Cell<i64> = const { Cell::new(0) };
    /// The most that `NET_BYTES` has been in the innermost [`PeakSpan`].
    #[cfg(debug_assertions)]
    static PEAK_BYTES: Cell<i64> = const { Cell::new(0) };
}

/// Measures one thread's net allocations from the moment of [`Span::begin`].
///
/// § A span must not be held across an `await`, since the allocations of the worker's other tasks would count too.
/// clippy.toml enforces this. The type is `Send` because the public `Evaluation` contains it.
#[derive(Debug)]
pub struct Span {
    start_bytes: i64,
    start_aside_bytes: i64,
}

/// A span that also knows its peak, for checking bounds. Such spans may nest.
#[cfg(debug_assertions)]
#[derive(Debug)]
pub struct PeakSpan {
    span: Span,
    outer_peak_bytes: i64,
}

/// Whether [`Metered`] is the program's allocator.
pub fn is_installed() -> bool {
    static IS_INSTALLED: LazyLock<bool> = LazyLock::new(|| {
        let span = Span::begin();
        let _probe = black_box(Box::new(0_u8));
        span.net_bytes() > 0
    });
    *IS_INSTALLED
}

/// Runs `work`, and leaves all that it allocates and frees out of [`Span::bounded_bytes`].
#[inline]
pub fn set_aside<T>(work: impl FnOnce() -> T) -> T {
    let bounded_bytes = NET_BYTES.get().wrapping_sub(ASIDE_BYTES.get());
    let result = work();
    ASIDE_BYTES.set(NET_BYTES.get().wrapping_sub(bounded_bytes));
    result
}

/// Makes [`Span::bounded_bytes`] count `bytes` as freed. The caller has given them up, but another holder keeps them.
#[inline]
pub fn note_unfreed(bytes: usize) {
    ASIDE_BYTES.set(ASIDE_BYTES.get().wrapping_add(bytes as i64));
}

impl Span {
    #[inline]
    pub fn begin() -> Self {
        Self { start_bytes: NET_BYTES.get(), start_aside_bytes: ASIDE_BYTES.get() }
    }

    /// How much more is allocated than at the start; 0 if it is less.
    #[inline]
    pub fn net_bytes(&self) -> u64 {
        (NET_BYTES.get() - self.start_bytes).max(0).unsigned_abs()
    }

    /// Like [`Self::net_bytes`], without the memory that was set aside or noted as unfreed.
    #[inline]
    pub fn bounded_bytes(&self) -> u64 {
        let aside_bytes = ASIDE_BYTES.get().wrapping_sub(self.start_aside_bytes);
        (NET_BYTES.get() - self.start_bytes - aside_bytes).max(0).unsigned_abs()
    }
}

#[cfg(debug_assertions)]
impl PeakSpan {
    pub fn begin() -> Self {
        Self { span: Span::begin(), outer_peak_bytes: PEAK_BYTES.replace(NET_BYTES.get()) }
    }

    pub fn net_bytes(&self) -> u64 {
        self.span.net_bytes()
    }

    /// The most that [`Self::net_bytes`] has been.
    pub fn peak_bytes(&self) -> u64 {
        (PEAK_BYTES.get() - self.span.start_bytes).unsigned_abs()
    }
}

#[cfg(debug_assertions)]
impl Drop for PeakSpan {
    fn drop(&mut self) {
        PEAK_BYTES.set(PEAK_BYTES.get().max(self.outer_peak_bytes));
    }
}

#[inline(always)]
fn count(added_bytes: usize, freed_bytes: usize) {
    let bytes = NET_BYTES.get().wrapping_add(added_bytes.wrapping_sub(freed_bytes) as i64);
    NET_BYTES.set(bytes);
    #[cfg(debug_assertions)]
    if added_bytes > 0 && bytes > PEAK_BYTES.get() {
        PEAK_BYTES.set(bytes);
    }
}

/// Counts a call that has returned `pointer`, unless the call has failed.
#[inline(always)]
fn counted(pointer: *mut u8, added_bytes: usize, freed_bytes: usize) -> *mut u8 {
    if !pointer.is_null() {
        count(added_bytes, freed_bytes);
    }
    pointer
}

// SAFETY: every call goes to the wrapped allocator unchanged, and counting neither allocates nor panics.
unsafe impl<A: GlobalAlloc> GlobalAlloc for Metered<A> {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's guarantees are passed on.
        counted(unsafe { self.0.alloc(layout) }, layout.size(), 0)
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as above.
        counted(unsafe { self.0.alloc_zeroed(layout) }, layout.size(), 0)
    }

    #[inline]
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        count(0, layout.size());
        // SAFETY: as above.
        unsafe { self.0.dealloc(pointer, layout) }
    }

    /// Only the new size counts. That also covers a buffer that doubles: while it is copied, its old content is
    /// resident twice, which equals the new size.
    #[inline]
    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: as above.
        counted(unsafe { self.0.realloc(pointer, layout, new_size) }, new_size, layout.size())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_work_is_set_aside_once() {
        let span = Span::begin();
        let allocate = |bytes| black_box(vec![1_u8; bytes]);
        let kept = (allocate(1000), set_aside(|| (allocate(200), set_aside(|| allocate(30)))));
        assert_eq!((span.net_bytes(), span.bounded_bytes()), (1230, 1000));
        set_aside(|| drop(kept.1));
        note_unfreed(4);
        assert_eq!((span.net_bytes(), span.bounded_bytes()), (1000, 996));
    }

    #[test]
    fn a_span_counts_only_its_own_thread_and_an_inner_peak_is_part_of_the_outer_one() {
        let outer = PeakSpan::begin();
        let kept = black_box(vec![1_u8; 1000]);
        let inner = PeakSpan::begin();
        drop(black_box(vec![1_u8; 5000]));
        assert_eq!((inner.net_bytes(), inner.peak_bytes()), (0, 5000));
        drop(inner);
        assert_eq!((outer.net_bytes(), outer.peak_bytes()), (1000, 6000));
        let foreign = std::thread::spawn(|| vec![1_u8; 1 << 20]).join().unwrap();
        assert!(is_installed() && outer.net_bytes() < 1 << 20);
        drop((kept, foreign));
        assert_eq!(outer.net_bytes(), 0);
    }
}
