//! Keeps the streams of a followed Redis Cluster in line with its shards, through failovers and slot moves.
//!
//! § Slot moves are not replayed, because the streams have no common order, and the old shard's delete could erase the
//! key that was moved. The streams of the affected shards are marked *void* (`Halt::Void`), and get a full resync once
//! the source is stable.

use std::time::{Duration, Instant};

use kvorum_config::HostPort;
use kvorum_topology::{Followed, Halt, Stream};

use super::handshake::access;
use super::link::{Link, LinkError};
use crate::layout::{Layout, LayoutError, SourceCluster, dialled, recorded};
use crate::survey::is_moving_slots;

const INTERVAL: Duration = Duration::from_millis(250);
/// How long the source's layout must stay unchanged before shards are resynced. A resharding consists of many moves,
/// and each full resync makes a primary fork.
const QUIET_MIN: Duration = Duration::from_secs(2);

struct Surveyor<'a> {
    link: &'a Link,
    cluster: SourceCluster,
    /// The last stable layout, and since when every poll has returned it.
    quiet: Option<(Layout, Instant)>,
}

/// Ends only with an error, as when the link is no longer wanted.
pub fn survey(link: &Link) -> Result<(), LinkError> {
    let given = HostPort { host: link.source.host.clone(), port: link.source.port };
    let mut surveyor = Surveyor { link, cluster: SourceCluster::new(given.clone(), access(link)?), quiet: None };
    for round in 0.. {
        let topology = link.shared.local.control.replicas.newest_topology();
        let known = topology.followed();
        let cluster = &mut surveyor.cluster;
        cluster.ids = known.nodes.iter().map(|(id, _)| id.clone()).collect();
        cluster.addresses = known.nodes.iter().map(|(_, address)| dialled(address)).chain([given.clone()]).collect();
        // Ask a different node first in each round: any single node may be partitioned, and keep naming a former
        // primary.
        cluster.addresses.rotate_left(round % (known.nodes.len() + 1));
        match surveyor.look(known) {
            Ok(()) => link.report(|status| status.trouble = None),
            Err(error) => link.report_trouble(&error.reason()),
        }
        surveyor.cluster.disconnect();
        link.pause(INTERVAL)?;
    }
    Ok(())
}

impl Surveyor<'_> {
    fn look(&mut self, known: &Followed) -> Result<(), LinkError> {
        let quiet = self.quiet.take();
        if with_layout(known, &self.cluster.layout()?) == *known {
            return Ok(());
        }
        let moving: Vec<_> =
            known.streams.iter().filter(|stream| stream.halt.is_none() && self.has_moved(stream)).collect();
        if !moving.is_empty() {
            return self
                .link
                .change_followed(known, &|next| moving.iter().for_each(|stream| next.halt(stream.id, &Halt::Void)));
        }
        let layout = match self.cluster.stable_layout() {
            // Not reported as trouble, because the status of the void streams already shows the move.
            Err(LayoutError::Moving) if known.streams.iter().any(Stream::is_void) => return Ok(()),
            layout => layout?,
        };
        let since = quiet.filter(|(last, _)| last.has_shards_of(&layout)).map_or_else(Instant::now, |(_, since)| since);
        let wanted = with_layout(known, &layout);
        self.quiet = Some((layout, since));
        let copies_again = known.streams.iter().any(|stream| wanted.has_voided(stream.id));
        if wanted == *known || (copies_again && since.elapsed() < QUIET_MIN) {
            return Ok(());
        }
        self.link.change_followed(known, &|next| *next = wanted.clone())
    }

    /// Whether the shard's key slots have changed or are moving. Only the shard's primary is trusted. A primary without
    /// key slots does not count as a move, since it may just have failed over.
    fn has_moved(&mut self, stream: &Stream) -> bool {
        let primary = dialled(&stream.primary);
        self.cluster.layout_at(&primary).is_ok_and(|Layout { own_key_slots, .. }| {
            own_key_slots.iter().next().is_some()
                && (own_key_slots != stream.key_slots || self.cluster.at(&primary, &is_moving_slots).unwrap_or(false))
        })
    }
}

/// `known`, updated to `layout`. Redis nodes may name a replica's host differently, so a changed replica address alone
/// does not change the record.
fn with_layout(known: &Followed, layout: &Layout) -> Followed {
    let mut next = known.clone();
    next.set_shards(layout.primaries().iter().map(|node| (node.key_slots.clone(), recorded(&node.address))).collect());
    let has_same_nodes = known.nodes.iter().map(|(id, _)| id).eq(layout.nodes.iter().map(|node| &node.id));
    if !has_same_nodes || next != *known {
        next.nodes = layout.nodes.iter().map(|node| (node.id.clone(), recorded(&node.address))).collect();
    }
    next
}
