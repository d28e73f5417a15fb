//! A node as a process of the operating system: its log, its signals, and its service manager.

mod logging;
mod service;
mod signals;

pub use logging::{LogControl, init_logging, init_node_logging};
pub use service::{Service, start_in_background};
pub use signals::{ignore_hangups, shutdown_signal, stopped, watch_shutdown};
