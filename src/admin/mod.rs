//! The command line: `kvorum server`, and the commands that look at, change or run clusters.
//!
//! `main` gives [`run_arguments`] the function that runs a node.

mod cli;
mod cluster_commands;
mod cluster_status;
mod local;
mod local_directory;
mod moving;
mod operate;
mod prefixes;
mod reset_groups;
mod secret_flags;
mod standby;

pub use cli::{RunNode, run_arguments};
