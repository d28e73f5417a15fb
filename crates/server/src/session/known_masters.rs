//! Notices that a connection's client may not know all masters.
//!
//! In cluster mode, a client sends KEYS, SCAN, DBSIZE and the flushes to each master of its slot map, and each master
//! covers the groups that it leads. A node that leads nothing, for example while it restarts, is not in the map. Once
//! that node leads again, a client with the old map would miss its keys, and no MOVED would correct the map.
//!
//! § So these commands fail once on each connection that is older than another node's becoming a master, unless the
//! connection has read the map since. Every master does this, because an idle client may have kept only one connection.
//! A client that has kept none cannot be told from a client with the present map.

use kvorum_command::WireError;

use crate::local_node::LocalNode;

/// The value of `Routes::new_master_count` that the client is assumed to know of.
#[derive(Debug, Default)]
pub struct KnownMasters(u64);

impl KnownMasters {
    /// For a connection that is opened now, or is about to get the slot map.
    pub fn now(local: &LocalNode) -> Self {
        Self(local.control.routes.new_master_count())
    }

    /// § Call this after the command has chosen its groups, so that no group leaves for a new master in between.
    pub fn check(&mut self, local: &LocalNode) -> Result<(), WireError> {
        let known = std::mem::replace(self, Self::now(local));
        if known.0 == self.0 { Ok(()) } else { Err(WireError::NewMaster) }
    }
}
