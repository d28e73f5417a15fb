//! The binary: the allocator and the command line; everything else is the library's.

use std::process::ExitCode;

use kvorum::admin;
use kvorum_runtime::meter::Metered;

#[global_allocator]
static ALLOCATOR: Metered<mimalloc::MiMalloc> = Metered(mimalloc::MiMalloc);

/// Runs ahead of the allocator's own constructor, whose first few bytes would take 6 MB of huge pages.
#[cfg(target_os = "linux")]
#[used]
#[allow(unsafe_code)]
// SAFETY: the section holds pointers to C functions, and this function only stores settings and needs no runtime.
#[unsafe(link_section = ".init_array.00001")]
static PREPARE_MEMORY: extern "C" fn() = kvorum::node::prepare_memory;

fn main() -> ExitCode {
    admin::run_arguments(std::env::args_os().collect(), kvorum::node::run)
}
