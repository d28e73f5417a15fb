//! The rules that a node's settings must satisfy together.

use super::derived::SOCKET_BYTES_MIN;
use super::options::{Config, HTTP_PORT_OFFSET, PEER_PORT_OFFSET, REPLICAS_MAX};
use super::units::{ByteSize, HostPort, Storage, is_wildcard};

/// Round-trip time between nodes that the timers allow for.
const RTT_MS_ALLOWED: u64 = 50;
/// How late a heartbeat's timer may be, as a fraction of the heartbeat interval.
const TICK_OF_HEARTBEAT: (u64, u64) = (13, 64);
/// In one list of addresses.
const ADDRESS_COUNT_MAX: usize = 256;
/// Of `spread`.
const PREFIX_COUNT_MAX: usize = 64;
const PREFIX_BYTES_MAX: usize = 256;
pub(super) const MEMORY_LIMIT_BYTES_MIN: u64 = 64 << 20;

impl Config {
    /// Refuses settings that a cluster of so many nodes, with so many copies of each key, can never satisfy.
    pub fn check_cluster(&self, node_count: usize, replicas: u32) -> Result<(), String> {
        let wanted = self.min_replicas_to_write;
        let awaited = replicas / 2;
        if self.is_socket_only() && node_count > 1 && !self.is_proxy {
            Err("port: a node with peers needs a TCP port, by which they find it".to_owned())
        } else if wanted > awaited {
            Err(format!(
                "min-replicas-to-write: with replicas {replicas}, a write waits for {awaited} beside the leader; give at \
                 most {awaited}, or found the cluster with more replicas"
            ))
        } else {
            Ok(())
        }
    }

    pub fn check_history(&self, storage: Storage) -> Result<(), String> {
        if storage == Storage::Memory && !self.history.0.is_zero() {
            return Err("history: it needs storage disk, because with memory no log is written".to_owned());
        }
        Ok(())
    }

    /// Rules that span several settings. The message names the settings and what to do.
    pub(super) fn check(&self) -> Result<(), String> {
        self.check_timers()?;
        self.check_tls()?;
        self.check_ports()?;
        self.check_sentinel()?;
        self.check_sizes()?;
        check_prefixes(&self.spread).map_err(|reason| format!("spread: {reason}"))?;
        if self.cluster_enabled && !self.spread.is_empty() {
            return Err(
                "spread: in cluster mode, clients compute each key's slot themselves; give cluster-enabled no".into()
            );
        }
        self.check_history(self.storage.unwrap_or_default())?;
        self.check_cluster(1 + usize::from(self.names_peers()), self.replicas.unwrap_or(REPLICAS_MAX))?;
        if self.bind.is_empty() || self.bind.len() > 16 {
            return Err("bind: give 1 to 16 addresses".to_string());
        }
        check_addresses("initial-cluster", &self.initial_cluster)?;
        if let Some(address) = self.initial_cluster.iter().find(|address| is_wildcard(&address.host)) {
            return Err(format!("initial-cluster: {address} is not an address that others can connect to"));
        }
        check_addresses("join", &self.join)?;
        match (self.join.is_empty(), self.initial_cluster.is_empty()) {
            (false, false) => {
                Err("join: this node either founds a cluster (initial-cluster) or joins one; give one of the two"
                    .to_string())
            }
            (false, true) if self.join == [self.announce()] => {
                Err(format!("join: {} is this node itself; name a member of the cluster", self.join[0]))
            }
            (true | false, _) => Ok(()),
        }
    }

    /// § A lease is half of election-timeout-max-ms from the last quorum acknowledgement: it must outlive the longest
    /// regular gap between two of them, or a healthy leader keeps falling back to a quorum round for each read.
    fn check_timers(&self) -> Result<(), String> {
        let (numerator, denominator) = TICK_OF_HEARTBEAT;
        let tick = self.heartbeat_ms * numerator / denominator;
        let heartbeat_min_interval = self.heartbeat_ms;
        let gap = self.heartbeat_ms + heartbeat_min_interval + tick + RTT_MS_ALLOWED;
        if 2 * gap >= self.election_timeout_max_ms {
            return Err(format!(
                "election-timeout-max-ms: {} is too short for heartbeat-ms {}; it must be over {} \
                 (twice: 2 x heartbeat, {tick} ms timer step, {RTT_MS_ALLOWED} ms round trip)",
                self.election_timeout_max_ms,
                self.heartbeat_ms,
                2 * gap
            ));
        }
        if self.election_timeout_min_ms >= self.election_timeout_max_ms {
            return Err(format!(
                "election-timeout-min-ms: {} must be below election-timeout-max-ms {}",
                self.election_timeout_min_ms, self.election_timeout_max_ms
            ));
        }
        Ok(())
    }

    fn check_ports(&self) -> Result<(), String> {
        match (self.port, &self.unixsocket) {
            (0, None) => return Err("port: with 0, give unixsocket or tls-port, or no client can connect".to_owned()),
            (0, Some(_)) if self.cluster_enabled => {
                return Err("port: cluster clients need a TCP port; give one, or cluster-enabled no".to_owned());
            }
            (0, Some(_)) => return Ok(()),
            (_, _) => (),
        }
        let http = self.http_port.unwrap_or(0);
        let defaults =
            [("peer-port", self.peer_port, PEER_PORT_OFFSET), ("http-port", self.http_port, HTTP_PORT_OFFSET)];
        for (name, given, offset) in defaults {
            if given.is_none() && self.port.checked_add(offset).is_none() {
                return Err(format!("{name}: port {} + {offset} is above 65535; set {name} yourself", self.port));
            }
        }
        let http = if self.http_port.is_some() { http } else { self.port + HTTP_PORT_OFFSET };
        let ports = [("port", self.port), ("peer-port", self.peer_port()), ("http-port", http)];
        for (index, (name, port)) in ports.iter().enumerate() {
            if let Some((other, _)) = ports[..index].iter().find(|(_, earlier)| earlier == port && *port != 0) {
                return Err(format!("{name}: {port} is already {other}"));
            }
        }
        Ok(())
    }

    fn check_sizes(&self) -> Result<(), String> {
        const KB: u64 = 1 << 10;
        const MB: u64 = 1 << 20;
        const GB: u64 = 1 << 30;
        let bounds = [
            ("log-segment-bytes", self.log_segment_bytes, MB, 4 * GB),
            ("log-bytes-max", self.log_bytes_max, MB, 1024 * GB),
            ("disk-free-min", self.disk_free_min, 0, 1024 * GB),
            ("move-rate-max", self.move_rate_max, MB, 1024 * GB),
            ("standby-log-bytes", self.standby_log_bytes, 0, 1024 * GB),
            ("park-bytes-max", self.park_bytes_max, 64 * KB, 64 * GB),
            ("proto-max-bulk-len", self.proto_max_bulk_len, MB, 512 * MB),
            ("client-query-buffer-limit", self.client_query_buffer_limit, MB, 1024 * GB),
            ("client-output-limit", self.client_output_limit, MB, 1024 * GB),
            ("script-memory-limit", self.script_memory_limit, MB, 64 * GB),
        ];
        if !self.standby_of.0.is_empty() && super::SourceUrl::parse_cluster(&self.standby_of.0).is_none() {
            return Err("standby-of: give redis[s]://[[USER]:PASSWORD@]HOST:PORT, with at most 16 hosts".to_owned());
        } else if !self.standby_of.0.is_empty() && self.replica_of().is_some() {
            return Err("standby-of and replicaof exclude each other".to_owned());
        } else if !self.standby_address.is_empty() && self.standby_addresses().is_none() {
            return Err("standby-address: give HOST:PORT[,HOST:PORT...], with at most 16 hosts".to_owned());
        }
        if self.spill_max.0 != 0 && !(128 * MB..=16384 * GB).contains(&self.spill_max.0) {
            return Err(format!(
                "spill-max: {} is not between 128mb and 16384gb; 0 turns spilling off",
                self.spill_max
            ));
        }
        if (1..SOCKET_BYTES_MIN).contains(&self.client_socket_buffer.0) {
            return Err(format!("client-socket-buffer: {} is below 16kb; 0 chooses a size", self.client_socket_buffer));
        }
        if (1..MEMORY_LIMIT_BYTES_MIN).contains(&self.memory_limit.0) {
            return Err(format!("memory-limit: {} is below 64mb; 0 leaves the limit to the system", self.memory_limit));
        }
        for (name, size, min, max) in bounds {
            if size.0 < min || size.0 > max {
                return Err(format!("{name}: {size} is not between {} and {}", ByteSize(min), ByteSize(max)));
            }
        }
        Ok(())
    }
}

fn check_addresses(setting: &str, listed: &[HostPort]) -> Result<(), String> {
    if listed.len() > ADDRESS_COUNT_MAX {
        return Err(format!("{setting}: at most {ADDRESS_COUNT_MAX} addresses"));
    }
    let mut addresses: Vec<_> = listed.iter().collect();
    addresses.sort();
    match addresses.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => Err(format!("{setting}: {} is listed twice", pair[0])),
        None => Ok(()),
    }
}

fn check_prefixes(prefixes: &[String]) -> Result<(), String> {
    if prefixes.len() > PREFIX_COUNT_MAX || prefixes.iter().any(|prefix| prefix.len() > PREFIX_BYTES_MAX) {
        return Err(format!("give at most {PREFIX_COUNT_MAX} prefixes of at most {PREFIX_BYTES_MAX} bytes"));
    }
    prefixes.iter().try_for_each(|prefix| {
        if prefix.is_empty() {
            Err("an empty prefix would leave no key at home; to spread all keys, give only groups".to_owned())
        } else if prefix.contains('*') {
            Err(format!("{prefix:?} is a pattern; give only the beginning of the keys, without *"))
        } else if prefix.contains(|letter: char| letter.is_whitespace() || letter.is_control() || letter == ',') {
            Err(format!("{prefix:?} has a space, a comma or a control character; give a shorter prefix"))
        } else {
            Ok(())
        }
    })
}
