//! Asking the CPU to fetch memory that is needed soon; see `warmer.rs`. Hot path.

use std::sync::Arc;

const LINE_BYTES: usize = 64;

/// Fetches what the reference shows, at most `lines` cache lines of it.
#[inline]
pub fn prefetch<T: ?Sized>(target: &T, lines: usize) {
    let start = std::ptr::from_ref(target).cast::<i8>();
    let lines = size_of_val(target).div_ceil(LINE_BYTES).min(lines);
    (0..lines).for_each(|line| prefetch_line(start.wrapping_add(line * LINE_BYTES)));
    // It need not begin where a line does.
    prefetch_line(start.wrapping_add(size_of_val(target).min(lines * LINE_BYTES).saturating_sub(1)));
}

/// Fetches a small value and the counts before it, which `Arc::make_mut` looks at.
#[inline]
pub fn prefetch_shared<T>(target: &Arc<T>) {
    prefetch_line(Arc::as_ptr(target).cast::<i8>().wrapping_sub(2 * size_of::<usize>()));
    prefetch(&**target, 1);
}

#[cfg(target_arch = "x86_64")]
#[allow(unsafe_code)]
#[inline]
fn prefetch_line(address: *const i8) {
    // SAFETY: a hint that reads nothing the program could see and cannot fault, whatever the address.
    unsafe { std::arch::x86_64::_mm_prefetch::<{ std::arch::x86_64::_MM_HINT_T0 }>(address) }
}

/// The others have it in unstable Rust only.
#[cfg(not(target_arch = "x86_64"))]
fn prefetch_line(_: *const i8) {}
