//! The command line: `kvorum server`, and the commands that look at, change or run clusters.
//!
//! `main` gives [`run`] the function that runs a node.

mod cli;
mod cluster_status;
mod local;
mod local_directory;
mod moving;
mod operate;
mod reset_groups;
mod secret_flags;
mod standby;

pub use cli::{RunNode, run, run_arguments};

// Earlier releases defined these here.
pub use crate::node::NodeError;
pub use crate::web::{Health, HttpPages, serve_http};
pub use kvorum_config::daemon::{LogControl, init_logging, shutdown_signal};
pub use kvorum_control::files::rewrite_config_file;
