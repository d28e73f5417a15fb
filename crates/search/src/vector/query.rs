//! Hot path. Answers one query: by an exact scan, or by a walk through the graph merged with an exact scan of the nodes
//! that the graph does not reach. `index` chooses between the two.

use roaring::RoaringBitmap;

use super::distance::Point;
use super::error::VectorError;
use super::graph::Graph;
use super::slab::{Node, Slab};
use super::walk::{Beam, Hit, Walk};

/// The deadline is checked each time that about this many bytes of vectors have been compared.
const BYTES_PER_DEADLINE_CHECK: usize = 256 << 10;
/// A scan reads the whole slab in order if at least one vector in this many matches. Otherwise it looks up each match.
const VECTORS_PER_MATCH_IN_ORDER_MAX: usize = 2;

pub(super) struct Query<'a> {
    pub(super) slab: &'a Slab,
    pub(super) point: Point<'a>,
    pub(super) among: &'a RoaringBitmap,
    /// How many vectors the ids of `among` have, if each has the mean number. § It reaches the number of all vectors
    /// only if all ids match.
    pub(super) match_count: usize,
    pub(super) goal: Goal,
    pub(super) is_over: &'a dyn Fn() -> bool,
}

#[derive(Clone, Copy)]
pub(super) enum Goal {
    /// The `k` nearest, at least 1, and those that tie with the last.
    Nearest {
        k: usize,
    },
    Within {
        radius: f32,
    },
}

/// The best ids so far, with their distances.
struct Best {
    hits: Vec<(u32, f32)>,
    count_max: usize,
    distance_max: f32,
    /// `hits` is trimmed when it reaches this length.
    trim_len: usize,
    /// Whether an id may be offered more than once.
    has_repeats: bool,
}

impl Query<'_> {
    pub(super) fn scan(&self) -> Result<Vec<(u32, f32)>, VectorError> {
        let mut best = self.best();
        if self.match_count == self.slab.live_count() {
            self.measure(self.slab.points(), &mut best)?;
        } else if self.match_count * VECTORS_PER_MATCH_IN_ORDER_MAX >= self.slab.live_count() {
            self.measure(self.slab.points().filter(|&(id, _)| self.among.contains(id)), &mut best)?;
        } else {
            self.measure(self.points_of((self.among & self.slab.ids()).iter()), &mut best)?;
        }
        Ok(best.into_sorted())
    }

    pub(super) fn walk(&self, graph: &Graph, beam: Beam) -> Result<Vec<(u32, f32)>, VectorError> {
        // § A filter or a broken path can hide matches from the walk. The scan finds them all.
        let Some(hits) = self.walk_hits(graph, beam) else { return self.scan() };
        let mut best = self.best();
        // § Unreached nodes are scanned, so that a vector is found as soon as it is put. A walk can meet such a node
        // too, by way of a dead node or an upper layer, and must not report it a second time.
        let unreached = graph.unreached();
        let points = unreached.iter().filter_map(|node| Some((self.matching_id(node)?, self.slab.point(node))));
        self.measure(points, &mut best)?;
        for hit in hits.into_iter().filter(|hit| !unreached.contains(hit.node)) {
            if let Some(id) = self.matching_id(hit.node) {
                best.offer(id, hit.distance);
            }
        }
        if self.slab.has_chains() {
            // § The walk may have met an id by another vector than its nearest.
            let found = std::mem::replace(&mut best, self.best()).into_sorted();
            self.measure(self.points_of(found.into_iter().map(|(id, _)| id)), &mut best)?;
        }
        Ok(best.into_sorted())
    }

    /// `None` if the walk found fewer than `k`, has cost as much as a scan would, or ran out of time. The scan that
    /// follows reports the timeout.
    fn walk_hits(&self, graph: &Graph, beam: Beam) -> Option<Vec<Hit>> {
        let interval = self.deadline_interval();
        let mut next_check = 0;
        let mut must_stop = |distance_count: usize| {
            let is_due = distance_count >= next_check;
            if is_due {
                next_check = distance_count + interval;
            }
            distance_count > self.match_count || is_due && (self.is_over)()
        };
        let (mut walk, top) = Walk::start(self.slab, graph, self.point, &mut must_stop)?;
        for layer in (1..=top).rev() {
            walk.search(layer, beam.above(), |_| true)?;
        }
        match self.goal {
            Goal::Nearest { k } => {
                let beam = Beam { counts_ids: self.slab.has_chains(), ..beam };
                walk.search(0, beam, |node| self.matching_id(node).is_some()).filter(|hits| hits.len() >= k)
            }
            // The beam only leads the walk to the range, so it takes any node.
            Goal::Within { .. } => walk.search(0, beam, |_| true),
        }
    }

    fn best(&self) -> Best {
        let (count_max, distance_max) = match self.goal {
            Goal::Nearest { k } => (k, f32::INFINITY),
            Goal::Within { radius } => (usize::MAX, radius),
        };
        let trim_len = count_max.saturating_mul(2);
        Best { hits: Vec::new(), count_max, distance_max, trim_len, has_repeats: self.slab.has_chains() }
    }

    fn points_of(&self, ids: impl Iterator<Item = u32>) -> impl Iterator<Item = (u32, Point<'_>)> {
        ids.flat_map(move |id| self.slab.nodes(id).map(move |node| (id, self.slab.point(node))))
    }

    fn matching_id(&self, node: Node) -> Option<u32> {
        self.slab.id(node).filter(|&id| self.among.contains(id))
    }

    fn measure<'p>(&self, points: impl Iterator<Item = (u32, Point<'p>)>, best: &mut Best) -> Result<(), VectorError> {
        let space = self.slab.space();
        let mut points = points.peekable();
        let mut until_check = 0;
        while let Some((id, point)) = points.next() {
            if until_check == 0 {
                if (self.is_over)() {
                    return Err(VectorError::Timeout);
                }
                until_check = self.deadline_interval();
            }
            until_check -= 1;
            if let Some(&(_, following)) = points.peek() {
                space.prefetch(following);
            }
            best.offer(id, space.distance(self.point, point));
        }
        Ok(())
    }

    /// The number of distances between two checks of the deadline.
    fn deadline_interval(&self) -> usize {
        BYTES_PER_DEADLINE_CHECK.div_ceil(self.point.0.len())
    }
}

impl Best {
    fn offer(&mut self, id: u32, distance: f32) {
        if distance <= self.distance_max {
            self.hits.push((id, distance));
            if self.hits.len() >= self.trim_len {
                self.trim();
            }
        }
    }

    /// § Hits that tie with the last wanted hit stay. Ids differ between replicas, so the caller breaks ties by key.
    fn trim(&mut self) {
        if self.has_repeats {
            self.hits.sort_unstable_by(|a, b| a.0.cmp(&b.0).then(a.1.total_cmp(&b.1)));
            self.hits.dedup_by_key(|hit| hit.0);
        }
        if self.hits.len() > self.count_max {
            let (_, last, _) = self.hits.select_nth_unstable_by(self.count_max - 1, |a, b| a.1.total_cmp(&b.1));
            self.distance_max = last.1;
            self.hits.retain(|hit| hit.1 <= self.distance_max);
            self.trim_len = 2 * self.hits.len();
        }
    }

    fn into_sorted(mut self) -> Vec<(u32, f32)> {
        self.trim();
        self.hits.sort_unstable_by(|a, b| a.1.total_cmp(&b.1).then(a.0.cmp(&b.0)));
        self.hits
    }
}
