//! `maxmemory-clients`: one limit for the buffers of all clients of a node, those of remote sessions included.
//!
//! `account` counts what each client holds, and makes large requests and replies wait while the node is at the limit.
//! `eviction` then closes the clients that hold the most without making progress.

mod account;
mod eviction;

pub(crate) use account::{ADMITTED_BYTES_MIN, Account, Activity, Budget, Buffer};
pub(crate) use eviction::Eviction;
