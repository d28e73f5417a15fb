//! A real Redis or Valkey Cluster: three shards that meet inside Kvorum's slots, and a replica of the first.

use super::copies::say;
use super::oracle::Oracle;
use super::transfer::start_oracle;
use super::{LONG_WAIT, Reply, eventually, free_ports};

pub struct RedisCluster {
    /// The three primaries come first.
    pub nodes: Vec<Oracle>,
}

impl RedisCluster {
    pub fn start(program: &str) -> Option<Self> {
        let buses = free_ports(4);
        let start = |bus: &u16| {
            let flags = format!("--cluster-enabled yes --cluster-port {bus} --repl-backlog-size 64mb");
            start_oracle(program, &flags.split(' ').collect::<Vec<_>>())
        };
        let cluster = Self { nodes: buses.iter().map(start).collect::<Option<_>>()? };
        for (node, range) in ["0 5000", "5001 11000", "11001 16383"].into_iter().enumerate() {
            cluster.order(node, &format!("CLUSTER SET-CONFIG-EPOCH {}", node + 1));
            cluster.order(node, &format!("CLUSTER ADDSLOTSRANGE {range}"));
        }
        for (node, other) in (0..4).flat_map(|node| (0..node).map(move |other| (node, other))) {
            cluster.order(node, &format!("CLUSTER MEET 127.0.0.1 {} {}", cluster.nodes[other].port(), buses[other]));
        }
        (0..4).for_each(|node| cluster.await_reply(node, "CLUSTER INFO", "cluster_state:ok"));
        cluster.order(3, &format!("CLUSTER REPLICATE {}", cluster.id(0)));
        cluster.await_reply(3, "INFO replication", "master_link_status:up");
        (0..3).for_each(|node| cluster.await_reply(node, "CLUSTER NODES", "slave"));
        Some(cluster)
    }

    pub fn ports(&self) -> Vec<u16> {
        self.nodes.iter().map(Oracle::port).collect()
    }

    pub fn say(&self, node: usize, lines: &str) -> String {
        say(&mut self.nodes[node].connect(), lines)
    }

    #[track_caller]
    pub fn order(&self, node: usize, line: &str) {
        assert_eq!(self.say(node, line), "OK", "{line}");
    }

    pub fn id(&self, node: usize) -> String {
        self.say(node, "CLUSTER MYID")
    }

    #[track_caller]
    pub fn await_reply(&self, node: usize, line: &str, expected: &str) {
        eventually(LONG_WAIT, || self.say(node, line), || self.say(node, line).contains(expected));
    }

    /// The first shard's replica becomes node 0, without the loss of a write.
    pub fn fail_over(&mut self) {
        self.order(3, "CLUSTER FAILOVER");
        self.await_reply(0, "INFO replication", "master_link_status:up");
        self.nodes.swap(0, 3);
    }

    /// Moves a key slot as `redis-cli --cluster reshard` does. `halfway` runs before the map changes.
    pub fn move_keys(&self, key_slot: u16, [from, to]: [usize; 2], halfway: impl FnOnce()) {
        self.order(to, &format!("CLUSTER SETSLOT {key_slot} IMPORTING {}", self.id(from)));
        self.order(from, &format!("CLUSTER SETSLOT {key_slot} MIGRATING {}", self.id(to)));
        let keys = self.nodes[from]
            .connect()
            .call(&["CLUSTER", "GETKEYSINSLOT", &key_slot.to_string(), "9999"])
            .expect("it answers");
        assert!(!keys.items().is_empty(), "key slot {key_slot} has keys");
        for key in keys.items().iter().map(Reply::text) {
            self.say(from, &format!("MIGRATE 127.0.0.1 {} {key} 0 60000", self.nodes[to].port()));
        }
        halfway();
        [to, from]
            .into_iter()
            .for_each(|node| self.order(node, &format!("CLUSTER SETSLOT {key_slot} NODE {}", self.id(to))));
    }

    /// Moves key slots by the atomic migration of Valkey or of Redis.
    pub fn move_range(&self, [first, last]: [u16; 2], [from, to]: [usize; 2]) {
        if self.say(from, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE {first} {last} NODE {}", self.id(to))) != "OK" {
            let task = self.say(to, &format!("CLUSTER MIGRATION IMPORT {first} {last}"));
            assert!(!task.starts_with("ERR"), "{task}");
        }
        (0..3).for_each(|node| self.await_reply(node, "CLUSTER NODES", &format!(" {first}-{last}")));
    }
}
