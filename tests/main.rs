//! The one integration-test binary: a single link, and tests that start real nodes can share their harness.

mod cluster;
mod command_line;
mod differential;
mod docs;
mod faults;
mod host;
mod length;
mod public_paths;
mod tidy;
mod transfer;
