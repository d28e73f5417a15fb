//! The stored vectors. Each has a `Node` number, which the graph's edges name, and the id that its owner gave it. The
//! vectors of one id, such as the chunks of a document, form a chain.
//!
//! Removing a vector has two steps: `detach` takes its id away, and `release` frees its memory and its node number.
//! Between them the node is *dead*: the graph can still measure distances to it, but no query returns it.
//!
//! ```text
//! | point (see `distance`) | id, u32 | the id's next node, or `LAST`, or `DEAD`, u32 |
//! ```

use roaring::RoaringBitmap;

use super::distance::{Point, Space};
use super::table::{DenseMap, Table};

const TRAILER_SIZE: usize = 8;
/// In place of the next node, for the end of a chain and for a node in no chain.
const LAST: Node = Node::MAX;
const DEAD: Node = Node::MAX - 1;
/// A roaring bitmap takes at most this much per member, apart from small headers.
pub(super) const BITMAP_MEMBER_BYTES: usize = 2;

/// A vector's place in the slab and in the graph. An alias, because bitmaps and edge lists hold plain integers.
pub(super) type Node = u32;

pub(super) struct Slab {
    space: Space,
    rows: Table<u8>,
    first_by_id: DenseMap,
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
            first_by_id: DenseMap::default(),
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

    /// Whether any id has more than one vector.
    pub(super) fn has_chains(&self) -> bool {
        self.live_count as u64 > self.ids.len()
    }

    pub(super) fn dead_count(&self) -> usize {
        self.rows.len() - self.live_count
    }

    /// The memory in use, without that of dead nodes.
    pub(super) fn bytes(&self) -> usize {
        // Every node number below the bound is at most once in `vacant` or, by its id, in `ids`.
        let bitmap_bytes = self.node_bound() as usize * BITMAP_MEMBER_BYTES;
        self.rows.bytes_of(self.live_count) + self.first_by_id.bytes() + bitmap_bytes
    }

    pub(super) fn growth_bytes(&self, count: usize, id_bound: usize) -> usize {
        self.rows.growth_bytes(count, self.rows.len() + count) + self.first_by_id.growth_bytes(id_bound)
    }

    /// All nodes are below this bound.
    pub(super) fn node_bound(&self) -> Node {
        self.rows.key_bound()
    }

    pub(super) fn ids(&self) -> &RoaringBitmap {
        &self.ids
    }

    /// The node behind `previous` in the chain of `id`, or its first node.
    pub(super) fn next_node(&self, id: u32, previous: Option<Node>) -> Option<Node> {
        let Some(previous) = previous else { return self.first_by_id.get(id) };
        let [_, next] = trailer_of(self.rows.row(previous));
        (next != LAST).then_some(next)
    }

    pub(super) fn nodes(&self, id: u32) -> impl Iterator<Item = Node> {
        std::iter::successors(self.next_node(id, None), move |&node| self.next_node(id, Some(node)))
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

    /// Adds a vector at the start of the chain of `id`.
    pub(super) fn insert(&mut self, id: u32, point: Point<'_>) -> Node {
        // Taking the lowest number lets the bound fall after the slab has shrunk.
        let node = self.vacant.min().unwrap_or(self.node_bound());
        self.vacant.remove(node);
        self.rows.insert(node)[..point.0.len()].copy_from_slice(point.0);
        self.set_trailer(node, [id, self.first_by_id.get(id).unwrap_or(LAST)]);
        self.first_by_id.insert(id, node);
        self.ids.insert(id);
        self.live_count += 1;
        node
    }

    /// Takes the node that [`Self::next_node`] names out of its chain.
    pub(super) fn detach(&mut self, id: u32, previous: Option<Node>) {
        let node = self.next_node(id, previous).expect("the caller has seen the node");
        match (previous, self.next_node(id, Some(node))) {
            (Some(previous), next) => self.set_trailer(previous, [id, next.unwrap_or(LAST)]),
            (None, Some(next)) => self.first_by_id.insert(id, next),
            (None, None) => {
                self.first_by_id.remove(id);
                self.ids.remove(id);
            }
        }
        self.set_trailer(node, [0, DEAD]);
        self.live_count -= 1;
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

    fn set_trailer(&mut self, node: Node, trailer: [u32; 2]) {
        self.rows.row_mut(node)[self.space.point_size()..]
            .copy_from_slice(trailer.map(u32::to_le_bytes).as_flattened());
    }
}

fn trailer_of(row: &[u8]) -> [u32; 2] {
    let &[a, b, c, d, e, f, g, h] = row.last_chunk::<TRAILER_SIZE>().expect("a row ends with its trailer");
    [[a, b, c, d], [e, f, g, h]].map(u32::from_le_bytes)
}

fn split(row: &[u8]) -> (Option<u32>, Point<'_>) {
    let [id, next] = trailer_of(row);
    ((next != DEAD).then_some(id), Point(&row[..row.len() - TRAILER_SIZE]))
}
