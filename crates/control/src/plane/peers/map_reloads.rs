//! Lets the masters agree that one of them has told a client to reload its slot map; see
//! `server/session/known_masters.rs`.
//!
//! A client that asks the masters in turn spends a retry on each refusal, and has only a few. So a master that refuses
//! a client first tells the others, and each of them lets the next such command from the client's IP address pass.
//!
//! § Several clients may share an address. So a pass is brief and serves once, and a master that has itself refused the
//! address takes none. Without that rule, the masters that refuse one client together would all let the next one pass.

use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_raft::Ask;
use kvorum_runtime::collections::SortedMap;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::plane::peers::handle::Peers;

/// Covers redis-py's pause of 250 ms and its reload. A client that takes longer is refused again.
const RELOAD_TIME_MAX: Duration = Duration::from_secs(2);
/// Further addresses get no pass, so each master refuses their clients.
const ADDRESS_COUNT_MAX: usize = 1024;
const ANSWER_WAIT_MAX: Duration = Duration::from_millis(500);

/// The recent refusals, by the client's address.
#[derive(Default)]
pub(super) struct MapReloads(Mutex<SortedMap<IpAddr, (Instant, Refuser)>>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Refuser {
    ThisNode,
    /// With this node's `Routes::new_master_count` at the time. The client cannot be assumed to know of later masters.
    Peer {
        new_master_count: u64,
    },
}

impl Peers {
    /// Tells the other servers that this node is about to refuse the client.
    pub async fn announce_map_reload(&self, client: IpAddr) {
        self.map_reloads.note(client, Refuser::ThisNode, Instant::now());
        let body = postcard::to_vec(&client).expect("an address encodes");
        let others = self.reachable().into_iter().filter(|node| *node != self.replicas.node());
        // A server that does not hear of it refuses the client too.
        join_all(others.map(|node| self.ask(node, Ask::MapReload, &body, ANSWER_WAIT_MAX))).await;
    }

    /// Whether another master has just made the client reload its map. Uses up the pass.
    pub fn take_map_reload(&self, client: IpAddr) -> bool {
        self.map_reloads.take(client, self.routes.new_master_count(), Instant::now())
    }

    pub(in crate::plane) fn hear_map_reload(&self, client: IpAddr) {
        let refuser = Refuser::Peer { new_master_count: self.routes.new_master_count() };
        self.map_reloads.note(client, refuser, Instant::now());
    }
}

impl MapReloads {
    fn note(&self, client: IpAddr, refuser: Refuser, now: Instant) {
        let mut refusals = self.0.lock();
        refusals.retain(|_, (at, _)| now < *at + RELOAD_TIME_MAX);
        let may_note = match refusals.get(&client) {
            Some((_, Refuser::ThisNode)) => refuser == Refuser::ThisNode,
            Some((_, Refuser::Peer { .. })) => true,
            None => refusals.len() < ADDRESS_COUNT_MAX,
        };
        if may_note {
            refusals.insert(client, (now, refuser));
        }
    }

    fn take(&self, client: IpAddr, new_master_count: u64, now: Instant) -> bool {
        let mut refusals = self.0.lock();
        let is_pass = |(at, refuser): &(Instant, Refuser)| {
            now < *at + RELOAD_TIME_MAX && *refuser == Refuser::Peer { new_master_count }
        };
        refusals.get(&client).is_some_and(is_pass) && refusals.remove(&client).is_some()
    }
}
