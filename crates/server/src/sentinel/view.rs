//! The addresses that Sentinel clients are told, and the events that lead from one view to the next.
//!
//! A connection derives its events from the view that it last saw. No events are queued, and a slow subscriber skips
//! to the newest master.

use std::net::IpAddr;

use kvorum_topology::{Address, NodeId, RoleName};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct View {
    pub role: RoleName,
    /// The node that clients are sent to while the cluster is a primary, with its client port.
    pub master: Instance,
    /// This node and those of `sentinels`, with their client ports.
    pub nodes: Vec<Instance>,
    /// The Raft term of the leader from which `master` was derived.
    pub epoch: u64,
    /// The other nodes that answer for the same name, with their Sentinel ports.
    pub sentinels: Vec<Instance>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Instance {
    pub node: NodeId,
    pub address: Address,
    pub is_up: bool,
}

pub struct Event {
    pub channel: &'static str,
    pub text: String,
}

impl View {
    pub fn names_master(&self) -> bool {
        self.role == RoleName::Primary
    }

    /// § Only a standby lists any. A primary's nodes say `master` to ROLE, and some clients fail when a replica does.
    pub fn replicas(&self) -> &[Instance] {
        if self.role == RoleName::Standby { &self.nodes } else { &[] }
    }

    /// Replaces loopback hosts, which a client on another machine cannot use, by the address that the client reached.
    pub fn reached_at(mut self, reached: IpAddr) -> Self {
        for Instance { address, .. } in self.sentinels.iter_mut().chain(&mut self.nodes).chain([&mut self.master]) {
            if !reached.is_loopback() && address.host.parse::<IpAddr>().is_ok_and(|host| host.is_loopback()) {
                address.host = reached.to_string();
            }
        }
        self
    }

    pub fn events_since(&self, before: &Self, name: &str) -> Vec<Event> {
        let words = |instance: &Instance| format!("{} {}", instance.address.host, instance.address.port);
        let (old, new, mut events) = (words(&before.master), words(&self.master), Vec::new());
        // § Some clients listen to all Sentinels and obey any of them, so a standby must not announce its leaders.
        if self.names_master() && (old != new || !before.names_master()) {
            events.push(Event { channel: "+switch-master", text: format!("{name} {old} {new}") });
            // node-redis does not subscribe to `+switch-master`, but asks again after this event.
            let text = format!("slave {} {old} @ {name} {new}", before.master.address);
            events.push(Event { channel: "+slave", text });
        }
        for sentinel in &self.sentinels {
            let known = before.sentinels.iter().find(|known| known.address == sentinel.address);
            let channel = match (known.map(|known| known.is_up), sentinel.is_up) {
                (None, _) => "+sentinel",
                (Some(true), false) => "+sdown",
                (Some(false), true) => "-sdown",
                (Some(_), _) => continue,
            };
            let text = format!("sentinel {} {} @ {name} {new}", sentinel.node, words(sentinel));
            events.push(Event { channel, text });
        }
        events
    }
}
