//! The nodes and shards of a Redis Cluster, and connections to them that outlast its failovers.

use std::time::Duration;

use kvorum_config::HostPort;
use kvorum_protocol::Frame;
use kvorum_protocol::slot::{KEY_SLOT_COUNT, KeySlot, KeySlotRanges};
use kvorum_topology::{Address, NODE_COUNT_MAX, STREAM_COUNT_MAX};

use super::survey::is_moving_slots;
use crate::client::{Access, ClientError, Connection};

const REPLY_WAIT_MAX: Duration = Duration::from_secs(5);
const NAME_BYTES_MAX: usize = 255;

/// One node's view.
#[derive(Debug, Clone, Default)]
pub struct Layout {
    /// The primaries with key slots come first, in the order of those.
    pub nodes: Vec<SourceNode>,
    /// Those of the node that was asked.
    pub own_key_slots: KeySlotRanges,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceNode {
    pub id: String,
    pub address: HostPort,
    /// Empty unless it is a primary.
    pub key_slots: KeySlotRanges,
}

#[derive(Debug, thiserror::Error)]
pub enum LayoutError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("the source is moving slots")]
    Moving,
    #[error("the source's primaries do not serve all slots, or disagree about them")]
    Unsettled,
    #[error("{0} belongs to another Redis Cluster than the one that is followed")]
    Foreign(HostPort),
    #[error(
        "the source has over {STREAM_COUNT_MAX} shards or {NODE_COUNT_MAX} nodes; stop its writers and run `kvorum import`"
    )]
    TooLarge,
}

pub struct SourceCluster {
    pub access: Access,
    /// The next layout comes from the first of these that answers.
    pub addresses: Vec<HostPort>,
    /// § A layout counts only if it has one of these node ids, since another cluster may have taken over an address.
    pub ids: Vec<String>,
    connections: Vec<Connection>,
}

impl Layout {
    /// Reads at most one node more than can be followed, so that the caller can tell a cluster that is too large.
    pub fn read(connection: &mut Connection) -> Result<Self, ClientError> {
        Self::read_up_to(connection, NODE_COUNT_MAX + 1)
    }

    pub fn read_up_to(connection: &mut Connection, node_count_max: usize) -> Result<Self, ClientError> {
        let lines = connection.request(&["CLUSTER", "NODES"])?;
        let mut layout = Self::default();
        let slots = connection.call(&[b"CLUSTER", b"SLOTS"])?;
        for line in lines.lines().take(node_count_max) {
            let (node, flags) =
                parse_node(line, &slots, &connection.address.host).ok_or_else(|| connection.malformed())?;
            if flags.contains("myself") {
                layout.own_key_slots = node.key_slots.clone();
            }
            layout.nodes.extend((!flags.contains("handshake")).then_some(node));
        }
        let place = |node: &SourceNode| node.key_slots.iter().next().map_or(usize::MAX, KeySlot::index);
        layout.nodes.sort_unstable_by(|one, other| (place(one), &one.id).cmp(&(place(other), &other.id)));
        Ok(layout)
    }

    pub fn primaries(&self) -> &[SourceNode] {
        &self.nodes[..self.nodes.partition_point(|node| node.key_slots.iter().next().is_some())]
    }

    pub fn serves_each_key_slot_once(&self) -> bool {
        let mut served: Vec<_> = self.primaries().iter().flat_map(|node| node.key_slots.iter()).collect();
        served.sort_unstable();
        served.into_iter().eq(KeySlot::all())
    }

    /// Addresses are left out, since a node may name itself otherwise than its peers do.
    pub fn has_shards_of(&self, other: &Self) -> bool {
        let [own, others] =
            [self, other].map(|layout| layout.primaries().iter().map(|node| (&node.id, &node.key_slots)));
        own.eq(others)
    }
}

impl SourceCluster {
    pub fn new(address: HostPort, access: Access) -> Self {
        Self { access, addresses: vec![address], ids: Vec::new(), connections: Vec::new() }
    }

    /// `call` runs again if the node has closed an idle connection, so it must be safe to repeat.
    pub fn at<T>(
        &mut self,
        address: &HostPort,
        call: &dyn Fn(&mut Connection) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut kept = self.connections.extract_if(.., |connection| connection.address == *address).next();
        loop {
            let is_new = kept.is_none();
            let mut connection =
                kept.take().map_or_else(|| Connection::open(address, &self.access, REPLY_WAIT_MAX), Ok)?;
            let result = call(&mut connection);
            let is_sound = matches!(result, Ok(_) | Err(ClientError::Refused { .. }));
            self.connections.extend(is_sound.then_some(connection));
            if is_sound || is_new {
                return result;
            }
        }
    }

    pub fn disconnect(&mut self) {
        self.connections.clear();
    }

    pub fn layout(&mut self) -> Result<Layout, LayoutError> {
        let mut result = Err(LayoutError::Unsettled);
        for _ in 0..self.addresses.len() {
            result = self.layout_at(&self.addresses[0].clone());
            if result.is_ok() {
                break;
            }
            self.addresses.rotate_left(1);
        }
        result
    }

    /// § Fails unless the primaries agree, serve every key slot once, and move none.
    pub fn stable_layout(&mut self) -> Result<Layout, LayoutError> {
        let layout = self.layout()?;
        // The node that was asked may be cut off from the others.
        self.check_stable(&layout).inspect_err(|_| self.addresses.rotate_left(1))?;
        self.ids = layout.nodes.iter().map(|node| node.id.clone()).collect();
        self.addresses = layout.nodes.iter().map(|node| node.address.clone()).collect();
        Ok(layout)
    }

    pub fn layout_at(&mut self, address: &HostPort) -> Result<Layout, LayoutError> {
        let layout = self.at(address, &Layout::read)?;
        if layout.nodes.len() > NODE_COUNT_MAX || layout.primaries().len() > STREAM_COUNT_MAX {
            return Err(LayoutError::TooLarge);
        }
        let is_known = self.ids.is_empty() || layout.nodes.iter().any(|node| self.ids.contains(&node.id));
        if is_known { Ok(layout) } else { Err(LayoutError::Foreign(address.clone())) }
    }

    fn check_stable(&mut self, layout: &Layout) -> Result<(), LayoutError> {
        let mut is_settled = layout.serves_each_key_slot_once();
        for primary in layout.primaries() {
            if self.at(&primary.address, &is_moving_slots)? {
                return Err(LayoutError::Moving);
            }
            let own = self.layout_at(&primary.address)?;
            is_settled &= own.has_shards_of(layout) && own.own_key_slots == primary.key_slots;
        }
        is_settled.then_some(()).ok_or(LayoutError::Unsettled)
    }
}

pub fn recorded(address: &HostPort) -> Address {
    Address { host: address.host.clone(), port: address.port }
}

pub fn dialled(address: &Address) -> HostPort {
    HostPort { host: address.host.clone(), port: address.port }
}

/// A line of CLUSTER NODES, which alone lists every node. Also returns its flags.
fn parse_node<'a>(line: &'a str, slots: &Frame, asked_host: &str) -> Option<(SourceNode, &'a str)> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let [id, address, flags, _, _, _, _, _, ranges @ ..] = &words[..] else { return None };
    let (ip, port) = address.split('@').next()?.rsplit_once(':')?;
    let (host, port) = endpoint_of(id, slots).unwrap_or((ip, port.parse().ok()?));
    let host = if host.is_empty() { asked_host } else { host };
    let mut key_slots = Vec::new();
    for range in ranges.iter().filter(|range| !range.starts_with('[')) {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let [first, last] = [first, last].map(|number| KeySlot::new(number.parse().ok()?));
        key_slots.extend(first?.up_to(last?));
        (key_slots.len() <= KEY_SLOT_COUNT).then_some(())?;
    }
    key_slots.sort_unstable();
    key_slots.is_sorted_by(|one, next| one < next).then_some(())?;
    let is_name = |name: &str| name.len() <= NAME_BYTES_MAX && name.bytes().all(|byte| byte.is_ascii_graphic());
    let address = HostPort { host: host.to_owned(), port };
    let key_slots = key_slots.into_iter().collect();
    (is_name(id) && is_name(host)).then(|| (SourceNode { id: (*id).to_owned(), address, key_slots }, *flags))
}

/// Where CLUSTER SLOTS sends clients for this node. That may be the name on its certificate.
fn endpoint_of<'a>(id: &str, slots: &'a Frame) -> Option<(&'a str, u16)> {
    let items = |frame: &'a Frame| if let Frame::Array(items) = frame { &items[..] } else { &[] };
    items(slots).iter().flat_map(items).find_map(|node| match items(node) {
        [host, Frame::Integer(port), Frame::Bulk(own), ..] if own == id.as_bytes() => {
            let host = if let Frame::Bulk(host) = host { str::from_utf8(host).ok()? } else { "" };
            (host != "?").then_some((host, u16::try_from(*port).ok()?))
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_may_list_its_ranges_in_any_order_but_no_key_slot_twice() {
        for (ranges, expected) in [
            ("0-5 7 [8->-other]", Some("0-5,7-7")),
            ("7 0-5 6", Some("0-7")),
            ("0-5 5", None),
            ("0-16383 0-16383", None),
            ("16384", None),
        ] {
            let line = format!("id 127.0.0.1:7000@17000 master - 0 0 1 connected {ranges}");
            let parsed = parse_node(&line, &Frame::Integer(0), "asked").map(|(node, _)| node.key_slots.to_string());
            assert_eq!(parsed.as_deref(), expected, "{ranges}");
        }
    }
}
