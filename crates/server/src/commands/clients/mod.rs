//! Connections and their users: CLIENT, HELLO, AUTH and ACL.

pub mod acl;
mod acl_reports;
pub mod client;
pub mod client_search;
pub mod cluster_pause;
pub mod connection;
mod selection;
mod tracking;

pub use acl::Failure;
