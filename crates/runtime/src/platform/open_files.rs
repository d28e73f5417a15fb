//! The limit on open files and sockets.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the soft limit as far towards `wanted` as is allowed, and returns it.
pub fn raise_open_files_limit(wanted: u64) -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let current = current.unwrap_or(u64::MAX);
    let wanted = maximum.unwrap_or(u64::MAX).min(wanted);
    if current >= wanted {
        return current;
    }
    highest_accepted(current, wanted, |limit| {
        setrlimit(Resource::Nofile, Rlimit { current: Some(limit), maximum }).is_ok()
    })
}

/// Halves `wanted` until `set` accepts it. macOS reports no hard limit, but refuses more than `kern.maxfilesperproc`.
fn highest_accepted(current: u64, wanted: u64, set: impl Fn(u64) -> bool) -> u64 {
    let halves = std::iter::successors(Some(wanted), |limit| Some(limit / 2));
    halves.take_while(|limit| *limit > current).find(|limit| set(*limit)).unwrap_or(current)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_that_the_kernel_refuses_is_halved() {
        assert_eq!(highest_accepted(256, 80_000, |_| true), 80_000);
        assert_eq!(highest_accepted(256, 80_000, |limit| limit <= 10_240), 10_000);
        assert_eq!(highest_accepted(256, 80_000, |_| false), 256);
    }
}
