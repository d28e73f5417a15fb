//! The switch between the short form of the slow tests, which `cargo test` runs, and their full size.
//!
//! `KVORUM_TEST_LONG=1` selects the full size, and `.ci/long` sets it. A short form makes the same checks on fewer
//! rounds, fewer copies or a lighter load.

/// A value that depends on the length of the run.
#[derive(Clone, Copy)]
pub struct ByLength<T> {
    pub short: T,
    pub long: T,
}

impl<T> ByLength<T> {
    pub fn get(self) -> T {
        if is_long() { self.long } else { self.short }
    }
}

pub fn is_long() -> bool {
    std::env::var_os("KVORUM_TEST_LONG").is_some_and(|value| value == "1")
}
