//! Notices that the servers no longer have a proxy's `requirepass`.
//!
//! § A proxy stays a member through the cluster key. If it authenticates its clients with its own password, it must
//! stop once the servers have set or changed theirs. Otherwise the old password, or no password, would still give
//! access to all data.

use std::time::Duration;

use futures_util::future::join_all;
use kvorum_raft::Ask;
use kvorum_runtime::clock::until_tick;

use crate::plane::proxy::handle::Proxy;

const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Consecutive failed checks before the proxy stops. During a password change, the only server that still has the
/// proxy's password may be away for a moment.
const LOOK_COUNT: usize = 3;

impl Proxy {
    /// Returns once most servers answer and none has this proxy's password, while `is_in_use` holds.
    pub async fn password_withdrawn(&self, is_in_use: impl Fn() -> bool) {
        let mut count = 0;
        while count < LOOK_COUNT {
            tokio::time::sleep(until_tick(LOOK_INTERVAL)).await;
            count = if is_in_use() && self.servers_have_other_passwords().await { count + 1 } else { 0 };
        }
    }

    async fn servers_have_other_passwords(&self) -> bool {
        let topology = self.replicas.topology();
        let digest = postcard::to_vec(&self.peers.transport().password_digest()).expect("a number encodes");
        let asking =
            topology.nodes().keys().map(|node| self.peers.ask(*node, Ask::SharesPassword, &digest, LOOK_INTERVAL));
        let answers: Vec<bool> =
            join_all(asking).await.iter().flatten().filter_map(|bytes| postcard::from_bytes(bytes).ok()).collect();
        2 * answers.len() > topology.nodes().len() && !answers.contains(&true)
    }
}
