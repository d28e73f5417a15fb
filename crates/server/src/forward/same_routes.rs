//! Routing several requests together. Hot path.
//!
//! § Requests that are sent together are all routed by the same version of the routes. Otherwise, when a slot moves
//! between two groups, a later command could go to the new group while the old group refuses an earlier command.

use crate::local_node::LocalNode;

/// Drives a loop that routes requests, and may wait while it does.
pub struct RoutesVersion<'a> {
    local: &'a LocalNode,
    /// The version at the start of the last routing.
    used: Option<u64>,
}

/// Calls `route` again until the routes have not changed during the call.
#[inline]
pub fn with_same_routes<T>(local: &LocalNode, mut route: impl FnMut() -> T) -> T {
    let mut version = RoutesVersion { local, used: Some(local.control.routes.version()) };
    loop {
        let routed = route();
        if !version.needs_routing() {
            return routed;
        }
    }
}

impl<'a> RoutesVersion<'a> {
    pub fn new(local: &'a LocalNode) -> Self {
        Self { local, used: None }
    }

    /// True at first, and whenever the routes have changed since the last call.
    #[inline]
    pub fn needs_routing(&mut self) -> bool {
        let current = self.local.control.routes.version();
        self.used.replace(current) != Some(current)
    }
}
