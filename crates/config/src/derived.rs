//! What follows from a node's settings: its addresses, ports, times and defaults.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use kvorum_runtime::platform::MemoryGauge;

use super::options::{Config, HTTP_PORT_OFFSET, PEER_PORT_OFFSET};
use super::units::{HostPort, Storage};

const REPLICAS_DEFAULT: u32 = 3;
/// By default a client's socket buffers this part of a memory limit that it counts against.
const SOCKET_PART: u64 = 16_384;
pub(super) const SOCKET_BYTES_MIN: u64 = 16 << 10;
/// From this size on the kernel's own tuning is better, since Linux grants a fixed buffer only about 200 KB.
const TUNED_SOCKET_BYTES_MIN: u64 = 512 << 10;

impl Config {
    /// The bound on the kernel's buffers for each client; `None` leaves them to the kernel.
    ///
    /// § Requests that wait for memory stay in their sockets. Where those are charged, a thousand clients could
    /// otherwise fill more than the node keeps free.
    pub fn client_socket_bytes(&self) -> Option<u32> {
        let bytes = match self.client_socket_buffer.0 {
            0 => (MemoryGauge::new(self.memory_limit.0).limit_on_sockets()? / SOCKET_PART).max(SOCKET_BYTES_MIN),
            bytes => bytes,
        };
        u32::try_from(bytes).ok().filter(|_| bytes < TUNED_SOCKET_BYTES_MIN)
    }

    pub fn spill_directory(&self) -> &PathBuf {
        self.spill_dir.as_ref().unwrap_or(&self.data_dir)
    }

    pub fn peer_port(&self) -> u16 {
        self.peer_port.unwrap_or_else(|| self.port_above(PEER_PORT_OFFSET))
    }

    /// The default of another port, which is off if the client port is.
    fn port_above(&self, offset: u16) -> u16 {
        if self.is_socket_only() { 0 } else { self.port.saturating_add(offset) }
    }

    /// `port 0`: clients come through the Unix socket, and the node can have no peers.
    pub fn is_socket_only(&self) -> bool {
        self.port == 0 && self.unixsocket.is_some()
    }

    /// The last value of one of `parameters`.
    pub fn parameter(&self, name: &str) -> Option<&str> {
        self.parameters.iter().rfind(|(given, _)| given == name).map(|(_, value)| value.0.trim())
    }

    /// The host and the port of the Redis to follow, with a space between them.
    pub fn replica_of(&self) -> Option<&str> {
        self.parameter("replicaof").filter(|words| !words.is_empty())
    }

    /// Whether the node's data is to come from a running Redis or Kvorum.
    pub fn names_source(&self) -> bool {
        self.replica_of().is_some() || !self.standby_of.0.is_empty()
    }

    /// The port that other nodes are told to connect to.
    pub fn announced_peer_port(&self) -> u16 {
        self.announce_peer_port.unwrap_or_else(|| self.peer_port())
    }

    /// The sockets to open for one port: the --bind addresses, without repeats and without those that a wildcard
    /// covers.
    pub fn listen_addresses(&self, port: u16) -> Vec<SocketAddr> {
        let mut addresses = Vec::new();
        if port == 0 && self.is_socket_only() {
            return addresses;
        }
        for host in &self.bind {
            let wildcard = self.bind.iter().find(|other| other.is_unspecified() && other.is_ipv4() == host.is_ipv4());
            let address = SocketAddr::new(*wildcard.unwrap_or(host), port);
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        addresses
    }

    /// `None` when the HTTP server is off.
    pub fn http_port(&self) -> Option<u16> {
        let port = self.http_port.unwrap_or_else(|| self.port_above(HTTP_PORT_OFFSET));
        (port != 0).then_some(port)
    }

    /// What others are told: --announce-host; else the one entry of --initial-cluster that has our port, if only one
    /// has; else the first --bind address, unless that is a wildcard; else a loopback address.
    pub fn announce(&self) -> HostPort {
        let host = self.named_host().or_else(|| self.bound_host().map(|host| host.to_string()));
        HostPort { host: host.unwrap_or_else(|| self.local_host().to_string()), port: self.announced_port() }
    }

    /// The address that a restarted member announces, if the others know it by the host `registered`. That is
    /// --announce-host or its entry in --initial-cluster, if given. Otherwise it is `registered`, unless --bind puts
    /// the node elsewhere. § A restart with fewer flags must not make the node unreachable for the others.
    pub fn announce_again(&self, registered: &str) -> HostPort {
        let ip = registered.parse::<IpAddr>().ok();
        let was_loopback = ip.is_some_and(|ip| ip.is_loopback());
        let is_wide = self.bind.iter().any(IpAddr::is_unspecified);
        // A name was given once, and by no --bind.
        let kept = is_wide || ip.is_none_or(|ip| !was_loopback && self.bind.contains(&ip));
        // The loopback address is the default, and no way to a node that was elsewhere.
        let moved = || self.bound_host().filter(|bound| !kept && (was_loopback || !bound.is_loopback()));
        let host = self.named_host().or_else(|| moved().map(|host| host.to_string()));
        HostPort { host: host.unwrap_or_else(|| registered.to_string()), port: self.announced_port() }
    }

    /// An address at which a client on this machine reaches the node: a loopback address if the node listens on one.
    pub fn local_host(&self) -> IpAddr {
        let reached = self.bind.iter().map(|host| match host {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
            other => *other,
        });
        reached.min_by_key(|host| (!host.is_loopback(), host.is_ipv6())).unwrap_or(Ipv4Addr::LOCALHOST.into())
    }

    /// Clients from elsewhere are refused, and there are no others.
    pub fn serves_nobody(&self) -> bool {
        let has_loopback = self.bind.iter().any(|host| host.is_loopback() || host.is_unspecified());
        let has_users = self.aclfile.is_some() || !self.users.is_empty();
        self.protected_mode.is_yes() && self.requirepass.0.is_empty() && !has_users && !has_loopback
    }

    /// No flag says at which address others reach this node.
    pub fn has_no_address(&self) -> bool {
        self.named_host().is_none() && self.bound_host().is_none()
    }

    fn announced_port(&self) -> u16 {
        self.announce_port.unwrap_or(self.port)
    }

    /// True if the node is to found a cluster with other nodes, or to join one.
    pub fn names_peers(&self) -> bool {
        self.initial_cluster.len() > 1 || !self.join.is_empty()
    }

    pub(crate) fn named_host(&self) -> Option<String> {
        let mut ours = self.initial_cluster.iter().filter(|address| address.port == self.announced_port());
        let listed = match (ours.next(), ours.next()) {
            (Some(only), None) => Some(only.host.clone()),
            (None, _) | (Some(_), Some(_)) => None,
        };
        self.announce_host.clone().or(listed)
    }

    fn bound_host(&self) -> Option<IpAddr> {
        self.bind.iter().find(|address| !address.is_unspecified()).copied()
    }

    /// Copies of each key in a new cluster.
    pub fn replica_count(&self) -> u32 {
        self.replicas.unwrap_or(REPLICAS_DEFAULT)
    }

    /// The storage of a new cluster.
    pub fn founding_storage(&self) -> Storage {
        self.storage.unwrap_or(if self.turns_persistence_off { Storage::Memory } else { Storage::Disk })
    }

    /// Data groups of a new cluster: --groups, else one for each founding node.
    pub fn group_count(&self) -> u32 {
        self.fixed_groups().unwrap_or_else(|| u32::try_from(self.initial_cluster.len().max(1)).unwrap_or(u32::MAX))
    }

    /// The number that --groups names, which an existing cluster must have too. `auto` fits any cluster.
    pub fn fixed_groups(&self) -> Option<u32> {
        self.groups.filter(|count| *count != super::GROUPS_AUTO)
    }

    /// `cluster_enabled`, unless the node would take the mode of a cluster that it joins.
    pub fn chosen_mode(&self) -> Option<bool> {
        (!self.is_mode_open).then_some(self.cluster_enabled)
    }

    pub fn thread_count(&self) -> usize {
        match self.threads {
            0 => std::thread::available_parallelism().map_or(1, |cores| (cores.get() / 2).clamp(1, 16)),
            count => count as usize,
        }
    }

    pub fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.heartbeat_ms)
    }

    pub fn election_timeout_max(&self) -> Duration {
        Duration::from_millis(self.election_timeout_max_ms)
    }

    /// How long a request may wait for a leader to be known.
    pub fn park_time_max(&self) -> Duration {
        Duration::from_millis(match self.park_ms_max {
            0 => 4 * self.election_timeout_max_ms,
            ms => ms,
        })
    }

    pub fn node_down_after(&self) -> Duration {
        Duration::from_secs(u64::from(self.node_down_after))
    }

    pub fn shutdown_time_max(&self) -> Duration {
        Duration::from_secs(u64::from(self.shutdown_timeout))
    }
}
