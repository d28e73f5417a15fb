//! The binary: the allocator and the command line; everything else is the library's.

use std::process::ExitCode;

use kvorum::admin;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    admin::run_arguments(std::env::args_os().collect(), kvorum::node::run)
}
