//! Notices that a connection's client may not know all masters.
//!
//! In cluster mode, a client sends KEYS, SCAN and DBSIZE to each master of its slot map, and each master covers the
//! groups that it leads. A node that leads nothing, for example while it restarts, is not in the map. Once that node
//! leads again, a client with the old map would miss its keys, and no MOVED would correct the map.
//!
//! § So these commands fail once on each connection that is older than another node's becoming a master, unless the
//! connection has read the map since. Every master does this, because an idle client may have kept only one connection.
//! A client that has kept none cannot be told from a client with the present map.
//!
//! One refusal is enough, so the other masters let the client's retry pass; see `control/plane/peers/map_reloads.rs`.
//!
//! § A connection is refused at most once for each new master. No node can tell whether the client has then reloaded
//! its map, because clients read it on other connections, and several programs may share an address.

use kvorum_command::WireError;

use crate::local_node::LocalNode;
use crate::session::state::Session;

#[derive(Debug, Default)]
pub struct KnownMasters {
    /// The value of `Routes::new_master_count` that the client is assumed to know of.
    new_master_count: u64,
}

impl KnownMasters {
    /// For a connection that is opened now, or is about to get the slot map.
    pub fn now(local: &LocalNode) -> Self {
        Self { new_master_count: local.control.routes.new_master_count() }
    }
}

impl Session {
    /// § Call this after the command has chosen its groups, so that no group leaves for a new master in between. It
    /// waits only if it refuses.
    pub(crate) async fn check_known_masters(&mut self, local: &LocalNode) -> Result<(), WireError> {
        let known = std::mem::replace(&mut self.known_masters, KnownMasters::now(local));
        let address = self.client.addr.ip();
        // § Any connection uses up the pass, so that none is left for another client at the same address.
        let has_reloaded = local.control.peers.take_map_reload(address);
        if has_reloaded || known.new_master_count == self.known_masters.new_master_count {
            return Ok(());
        }
        Box::pin(local.control.peers.announce_map_reload(address)).await;
        Err(WireError::NewMaster)
    }
}
