//! Asking the CPU to fetch memory that is needed soon; see `warmer.rs`. Hot path.

use std::cell::Cell;
use std::sync::Arc;

const LINE_BYTES: usize = 64;
/// The most prefetches that are put off. Further ones are made at once.
const DEFERRED_MAX: usize = 128;

thread_local! {
    static DEFERRED: Deferred = const {
        Deferred { spans: [const { Cell::new(Span::NONE) }; DEFERRED_MAX], next: Cell::new(0), end: Cell::new(0) }
    };
}

/// Some memory. It is never read, so it may have been freed.
#[derive(Clone, Copy)]
struct Span {
    start: *const i8,
    bytes: usize,
}

/// The spans from `next` to `end` are still to be fetched.
struct Deferred {
    spans: [Cell<Span>; DEFERRED_MAX],
    next: Cell<usize>,
    end: Cell<usize>,
}

/// Fetches what the reference shows, at most `lines` cache lines of it.
#[inline]
pub fn prefetch<T: ?Sized>(target: &T, lines: usize) {
    Span::of(target, lines).fetch();
}

/// Like [`prefetch`], when [`prefetch_next`] comes to it. Many prefetches of distant pages in a row stall the
/// processor, whereas one in each lookup overlaps with that request's work.
#[inline]
pub fn prefetch_later<T: ?Sized>(target: &T, lines: usize) {
    let span = Span::of(target, lines);
    DEFERRED.with(|deferred| match deferred.spans.get(deferred.end.get()) {
        Some(place) => {
            place.set(span);
            deferred.end.update(|end| end + 1);
        }
        None => span.fetch(),
    });
}

/// Makes the oldest prefetch that this thread has put off. False if there is none.
#[inline]
pub fn prefetch_next() -> bool {
    DEFERRED.with(|Deferred { spans, next, end }| {
        let Some(span) = spans[..end.get()].get(next.get()) else { return false };
        span.get().fetch();
        next.update(|next| next + 1);
        if next == end {
            next.set(0);
            end.set(0);
        }
        true
    })
}

impl Span {
    const NONE: Self = Self { start: std::ptr::null(), bytes: 0 };

    #[inline]
    fn of<T: ?Sized>(target: &T, lines: usize) -> Self {
        Self { start: std::ptr::from_ref(target).cast(), bytes: size_of_val(target).min(lines * LINE_BYTES) }
    }

    #[inline]
    fn fetch(self) {
        for line in 0..self.bytes.div_ceil(LINE_BYTES) {
            prefetch_line(self.start.wrapping_add(line * LINE_BYTES));
        }
        // It need not begin where a line does.
        prefetch_line(self.start.wrapping_add(self.bytes.saturating_sub(1)));
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_so_many_prefetches_are_put_off_and_their_places_are_used_again() {
        for (count, deferred_count) in [(0, 0), (3, 3), (DEFERRED_MAX + 9, DEFERRED_MAX), (DEFERRED_MAX, DEFERRED_MAX)]
        {
            for _ in 0..count {
                prefetch_later(&vec![0u8; 100][..], 2);
            }
            assert_eq!((0..).take_while(|_| prefetch_next()).count(), deferred_count);
        }
    }
}
