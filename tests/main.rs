//! The one integration-test binary: a single link, and tests that start real nodes can share their harness.

#![allow(clippy::disallowed_methods, reason = "the library's own spawns are private")]

mod cluster;
mod command_line;
mod differential;
mod docs;
mod faults;
mod harness;
#[cfg(target_os = "linux")]
mod soak;
#[cfg(target_os = "linux")]
mod swarm;
mod tidy;
mod transfer;
