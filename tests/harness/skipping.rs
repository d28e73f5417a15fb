//! What a test does on a machine that lacks a program, a privilege or a feature of the kernel.

use std::collections::BTreeSet;
use std::io::Write;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Says that the running test, or a part of it, is left out because it `needs` something. The caller then leaves it out.
///
/// § Under `CI=true` the test fails instead, so that a check cannot pass without having run.
#[track_caller]
pub fn skip(needs: &str) {
    static SAID: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let is_ci = std::env::var_os("CI").is_some_and(|value| value == "true");
    assert!(!is_ci, "this test needs {needs}, and with CI=true no test may be skipped");
    let line = format!("SKIPPED in {}: needs {needs}\n", std::thread::current().name().unwrap_or("a test"));
    if SAID.lock().expect("nothing panics with the lock").insert(line.clone()) {
        // Not `eprintln!`, whose output is hidden when the test passes.
        let _ = std::io::stderr().write_all(line.as_bytes());
    }
}

/// Raises this process's limit of open files, or says that the test is skipped.
///
/// All tests share that limit, so those that need much of it take turns. The turn ends when the result is dropped.
pub fn reserve_open_files(count: u64) -> Option<MutexGuard<'static, ()>> {
    static TURN: Mutex<()> = Mutex::new(());
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let maximum = getrlimit(Resource::Nofile).maximum;
    let is_raised = maximum.is_none_or(|maximum| maximum >= count)
        && setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).is_ok();
    if !is_raised {
        skip(&format!("a limit of {count} open files"));
    }
    is_raised.then(|| TURN.lock().unwrap_or_else(PoisonError::into_inner))
}
