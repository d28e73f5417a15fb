//! What an operator touches: the command line, the HTTP port, logs, and the commands that look at or run clusters.
//!
//! Below the server: nothing here executes a client's command. `main` gives [`run`] the function that runs a node.

mod access;
mod cli;
mod client;
mod config_file;
mod flag_record;
mod http;
mod http_pages;
mod local;
mod local_directory;
mod logging;
mod moving;
mod operate;
mod password_history;
mod password_record;
mod progress;
mod service;
mod settings;
mod signals;
mod status;
mod transfer;

pub use cli::{NodeError, RunNode, run, run_arguments};
pub use config_file::rewrite_config_file;
pub(crate) use config_file::{replace_contents, rewrite_settings};
pub(crate) use flag_record::FlagRecord;
pub(crate) use http::{
    HTTP_CONNECTIONS_MAX, HttpBody, HttpPeer, HttpResponder, HttpResponse, http_response, serve_requests,
};
pub use http_pages::{Health, HttpPages, serve_http};
pub(crate) use logging::init_node_logging;
pub use logging::{LogControl, init_logging};
pub(crate) use password_history::PasswordHistory;
pub(crate) use password_record::{forget_password, had_password, record_password};
pub(crate) use service::Service;
pub use signals::shutdown_signal;
pub(crate) use signals::{ignore_hangups, watch_shutdown};
pub(crate) use transfer::{PartialFile, import_in_process, is_backup};
