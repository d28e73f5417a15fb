//! The Sentinel port, which tells Sentinel clients which node to connect to. It serves no data and changes nothing.
//!
//! | file | what it holds |
//! |---|---|
//! | `listener` | accepting and refusing clients |
//! | `connection` | reading and writing one client's socket |
//! | `session` | logging in, and running one request |
//! | `table` | the port's commands, and COMMAND |
//! | `reports` | SENTINEL, INFO and ROLE |
//! | `subscriptions` | one client's channels and patterns |
//! | `monitor` | the task that keeps the view current |
//! | `directory` | the Sentinel ports of the other nodes |
//! | `isolation` | whether this node is cut off |
//! | `view` | the addresses that clients are told, and the events that a change causes |
//!
//! If the leader has no Sentinel port, or has another master name, a node that has both is named instead. A proxy names
//! only itself and keeps its connections while it is cut off; servers never name or list a proxy. No client of either
//! port can publish to this port's subscribers.
//!
//! A cluster that refuses writes names none of its own nodes, so that a client which lists both regions finds the
//! other. A standby can list its nodes as replicas instead. While its link is up, a standby's servers and proxies also
//! name the source's master, because some clients ask only the first Sentinel that answers.

mod connection;
mod directory;
mod isolation;
mod listener;
mod monitor;
mod reports;
mod session;
mod subscriptions;
mod table;
mod view;

pub use listener::SentinelListener;
