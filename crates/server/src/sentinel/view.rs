//! The addresses that Sentinel clients are told, and the events that lead from one view to the next.
//!
//! A connection derives its events from the view that it last saw. No events are queued, and a slow subscriber skips
//! to the newest master.

use std::net::IpAddr;

use kvorum_control::plane::SentinelMaster;
use kvorum_topology::{Address, NodeId, RoleName};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct View {
    pub role: RoleName,
    /// The node that clients are sent to while the cluster is a primary, with its client port.
    pub master: Instance,
    /// This node and those of `sentinels`, with their client ports. § Empty without `sentinel-list-replicas`, because
    /// some clients read from listed replicas unasked, and would miss their own writes.
    pub nodes: Vec<Instance>,
    /// The Raft term of the leader from which `master` was derived.
    pub epoch: u64,
    /// The other nodes that answer for the same name, with their Sentinel ports.
    pub sentinels: Vec<Instance>,
    /// The master that clients are sent to while the cluster is a standby.
    pub source_master: Option<SentinelMaster>,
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
    /// The master that the port names under `name`, if any.
    pub fn named(&self, name: &str) -> Option<SentinelMaster> {
        match self.role {
            RoleName::Primary => {
                let Instance { node, address, .. } = self.master.clone();
                Some(SentinelMaster { name: name.to_owned(), node, address, epoch: self.epoch })
            }
            RoleName::Sealed | RoleName::Superseded => None,
            RoleName::Standby => self.source_master.clone(),
        }
    }

    /// § Only a standby lists any. A primary's nodes say `master` to ROLE, and some clients fail when a replica does.
    pub fn replicas(&self) -> &[Instance] {
        if self.role == RoleName::Standby { &self.nodes } else { &[] }
    }

    /// Replaces loopback hosts, which a client on another machine cannot use, by the address that the client reached.
    pub fn reached_at(mut self, reached: IpAddr) -> Self {
        for instance in self.sentinels.iter_mut().chain(&mut self.nodes).chain([&mut self.master]) {
            instance.address.replace_loopback(reached);
        }
        if let Some(master) = &mut self.source_master {
            master.address.replace_loopback(reached);
        }
        self
    }

    pub fn events_since(&self, before: &Self, name: &str) -> Vec<Event> {
        let words = |address: &Address| format!("{} {}", address.host, address.port);
        let [was_named, named] = [before, self].map(|view| view.named(name).map(|master| master.address));
        let old_address = was_named.as_ref().unwrap_or(&before.master.address);
        let old = words(old_address);
        let new = words(named.as_ref().unwrap_or(&self.master.address));
        let mut events = Vec::new();
        // § Some clients listen to all Sentinels and obey any of them, so a standby must not announce its own leaders.
        if named.is_some() && named != was_named {
            events.push(Event { channel: "+switch-master", text: format!("{name} {old} {new}") });
            // node-redis does not subscribe to `+switch-master`, but asks again after this event.
            let text = format!("slave {old_address} {old} @ {name} {new}");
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
            let text = format!("sentinel {} {} @ {name} {new}", sentinel.node, words(&sentinel.address));
            events.push(Event { channel, text });
        }
        events
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The cluster's leader is on port `own`, and the source's master on port `source`.
    fn view(role: RoleName, own: u16, source: Option<u16>) -> View {
        let node = NodeId([1; 20]);
        let address = |port| Address { host: "h".to_owned(), port };
        let master = Instance { node, address: address(own), is_up: true };
        let source_master =
            source.map(|port| SentinelMaster { name: "m".to_owned(), node, address: address(port), epoch: 1 });
        View { role, master, nodes: Vec::new(), epoch: 1, sentinels: Vec::new(), source_master }
    }

    #[test]
    fn a_standby_names_and_announces_only_the_master_of_its_source() {
        use RoleName::{Primary, Sealed, Standby};

        let following = view(Standby, 1, Some(8));
        for (case, before, after, named, switch) in [
            ("the link comes up", &view(Standby, 1, None), &following, Some(8), Some("m h 1 h 8")),
            ("the link goes down", &following, &view(Standby, 1, None), None, None),
            ("a failover at the source", &following, &view(Standby, 1, Some(9)), Some(9), Some("m h 8 h 9")),
            ("a failover at the standby", &following, &view(Standby, 2, Some(8)), Some(8), None),
            ("a promotion", &following, &view(Primary, 1, Some(8)), Some(1), Some("m h 8 h 1")),
            ("a seal", &view(Primary, 1, None), &view(Sealed, 1, Some(8)), None, None),
            ("a lifted seal", &view(Sealed, 1, None), &view(Primary, 1, None), Some(1), Some("m h 1 h 1")),
        ] {
            assert_eq!(after.named("m").map(|master| master.address.port), named, "{case}");
            let events = after.events_since(before, "m");
            let event = events.iter().find(|event| event.channel == "+switch-master");
            assert_eq!(event.map(|event| event.text.as_str()), switch, "{case}");
        }
    }
}
