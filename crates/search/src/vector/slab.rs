//! The stored vectors. Each has a `Node` number, which the graph's edges name, and the id that its owner gave it.
//!
//! Removing a vector has two steps: `detach` takes its id away, and `release` frees its memory and its node number.
//! Between them the node is *dead*: the graph can still measure distances to it, but no query returns it.
//!
//! ```text
//! | point (see `distance`) | id, u32 | 1 if live, u8 | 3 unused bytes |
//! ```

use roaring::RoaringBitmap;

use super::distance::{Point, Space};
use super::table::{DenseMap, Table};

const TRAILER_SIZE: usize = 8;
/// A roaring bitmap takes at most this much per member, apart from small headers.
pub(super) const BITMAP_MEMBER_BYTES: usize = 2;

/// A vector's place in the slab and in the graph. An alias, because bitmaps and edge lists hold plain integers.
pub(super) type Node = u32;

pub(super) struct Slab {
    space: Space,
    rows: Table<u8>,
    node_by_id: DenseMap,
    ids: RoaringBitmap,
    live_count: usize,
    /// The unused node numbers below the bound.
    vacant: RoaringBitmap,
}

impl Slab {
    pub(super) fn new(space: Space) -> Self {
        Self {
            space,
            rows: Table::new(space.point_size() + TRAILER_SIZE),
            node_by_id: DenseMap::default(),
            ids: RoaringBitmap::new(),
            live_count: 0,
            vacant: RoaringBitmap::new(),
        }
    }

    pub(super) fn space(&self) -> &Space {
        &self.space
    }

    pub(super) fn live_count(&self) -> usize {
        self.live_count
    }

    pub(super) fn dead_count(&self) -> usize {
        self.rows.len() - self.live_count
    }

    /// The memory in use, without that of dead nodes.
    pub(super) fn bytes(&self) -> usize {
        // Every node number below the bound is at most once in `vacant` or, by its id, in `ids`.
        let bitmap_bytes = self.node_bound() as usize * BITMAP_MEMBER_BYTES;
        self.rows.bytes_of(self.live_count) + self.node_by_id.bytes() + bitmap_bytes
    }

    pub(super) fn growth_bytes(&self, count: usize, id_bound: usize) -> usize {
        self.rows.growth_bytes(count, self.rows.len() + count) + self.node_by_id.growth_bytes(id_bound)
    }

    /// All nodes are below this bound.
    pub(super) fn node_bound(&self) -> Node {
        self.rows.key_bound()
    }

    pub(super) fn ids(&self) -> &RoaringBitmap {
        &self.ids
    }

    pub(super) fn node(&self, id: u32) -> Option<Node> {
        self.node_by_id.get(id)
    }

    /// `None` if the node is dead.
    pub(super) fn id(&self, node: Node) -> Option<u32> {
        split(self.rows.row(node)).0
    }

    pub(super) fn point(&self, node: Node) -> Point<'_> {
        let row = self.rows.row(node);
        Point(&row[..row.len() - TRAILER_SIZE])
    }

    pub(super) fn distance(&self, from: Point<'_>, node: Node) -> f32 {
        self.space.distance(from, self.point(node))
    }

    /// The live vectors with their ids, in the order that is fastest to read.
    pub(super) fn points(&self) -> impl Iterator<Item = (u32, Point<'_>)> {
        self.rows.rows().map(split).filter_map(|(id, point)| Some((id?, point)))
    }

    pub(super) fn insert(&mut self, id: u32, point: Point<'_>) -> Node {
        assert!(self.ids.insert(id), "id {id} has a vector already");
        // Taking the lowest number lets the bound fall after the slab has shrunk.
        let node = self.vacant.min().unwrap_or(self.node_bound());
        self.vacant.remove(node);
        let (bytes, trailer) = self.rows.insert(node).split_at_mut(self.space.point_size());
        bytes.copy_from_slice(point.0);
        trailer[..4].copy_from_slice(&id.to_le_bytes());
        trailer[4] = 1;
        self.node_by_id.insert(id, node);
        self.live_count += 1;
        node
    }

    pub(super) fn detach(&mut self, id: u32) -> Option<Node> {
        let node = self.node_by_id.remove(id)?;
        self.rows.row_mut(node)[self.space.point_size()..].fill(0);
        self.ids.remove(id);
        self.live_count -= 1;
        Some(node)
    }

    pub(super) fn release(&mut self, node: Node) {
        assert!(self.id(node).is_none(), "node {node} is live");
        self.rows.remove(node);
        if node < self.node_bound() {
            self.vacant.insert(node);
        } else {
            self.vacant.remove_range(self.node_bound()..node);
        }
    }
}

fn split(row: &[u8]) -> (Option<u32>, Point<'_>) {
    let (point, &[a, b, c, d, live, ..]) = row.split_last_chunk::<TRAILER_SIZE>().expect("a row ends with its trailer");
    ((live == 1).then_some(u32::from_le_bytes([a, b, c, d])), Point(point))
}
