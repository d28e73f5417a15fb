//! Lends the host of a run to its thread, where Lua's callbacks find it. Hot path.
//!
//! The safe way, a scoped mlua function for each run, takes a second, protected call for each command. A call of GET
//! then takes 1.1 µs in place of 0.6.

#![allow(unsafe_code)]

use std::cell::Cell;
use std::ffi::c_void;
use std::ptr::NonNull;

use crate::host::Host;

thread_local! {
    /// Points to the `&mut dyn Host` of the innermost `lend_host` on this thread, unless that host is in use.
    static HOST: Cell<Option<NonNull<c_void>>> = const { Cell::new(None) };
}

/// Puts its value back into `HOST`.
struct Restore(Option<NonNull<c_void>>);

impl Drop for Restore {
    fn drop(&mut self) {
        HOST.set(self.0);
    }
}

/// Runs `body` with `host` within reach of [`with_host`]. No Lua error may leave `body`.
pub fn lend_host<T>(mut host: &mut dyn Host, body: impl FnOnce() -> T) -> T {
    let _restore = Restore(HOST.replace(Some(NonNull::from(&mut host).cast())));
    body()
}

/// `None` outside of [`lend_host`].
pub fn with_host<T>(work: impl FnOnce(&mut dyn Host) -> T) -> Option<T> {
    let taken = Restore(HOST.take());
    // SAFETY: the pointer is set only while `lend_host` runs on this thread and leaves its host alone. Taking it out
    // makes this the only reference, and `work` cannot keep that reference.
    let host = unsafe { taken.0?.cast::<&mut dyn Host>().as_mut() };
    Some(work(&mut **host))
}
