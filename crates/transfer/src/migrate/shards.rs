//! Catching up with a Redis Cluster, whose primaries and shards may change meanwhile.

use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use kvorum_topology::{LinkState, StreamStatus};

use super::error::MigrateError;
use super::sides::{Info, POLL_MAX, REPLY_WAIT_MAX, Sides, running, show_progress};
use crate::client::{ClientError, Connection, say};
use crate::layout::{Layout, LayoutError, SourceCluster, SourceNode};

/// Longer than a failover takes with Redis's default `cluster-node-timeout`.
const TROUBLE_MAX: Duration = Duration::from_secs(60);
/// How often the source is asked again while the cluster follows other primaries or key slots.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// Where each primary's stream stood.
pub struct Marks {
    pub layout: Layout,
    /// In the order of the primaries.
    pub infos: Vec<Info>,
}

/// The cluster has all writes up to the marks.
pub struct Reached {
    pub marks: Marks,
    pub streams: Vec<StreamStatus>,
    pub key_count: u64,
}

impl Marks {
    pub fn read(cluster: &mut SourceCluster) -> Result<Self, LayoutError> {
        let layout = cluster.stable_layout()?;
        let info = |node: &SourceNode| cluster.at(&node.address, &|source| source.request(&["INFO"])).map(Info);
        let infos: Vec<_> = layout.primaries().iter().map(info).collect::<Result<_, _>>()?;
        let are_primaries = infos.iter().all(|info| info.field("role") == Some("master"));
        are_primaries.then_some(Self { layout, infos }).ok_or(LayoutError::Unsettled)
    }

    pub fn key_count(&self) -> u64 {
        self.infos.iter().map(Info::key_count).sum()
    }

    /// Whether these are the streams of the same histories and key slots, so that their offsets can be compared.
    fn are_of(&self, streams: &[StreamStatus]) -> bool {
        let theirs = self
            .layout
            .primaries()
            .iter()
            .zip(&self.infos)
            .map(|(node, info)| (node.key_slots.to_string(), info.field("master_replid")));
        theirs.eq(streams.iter().map(|stream| (stream.key_slots.clone(), Some(stream.replication_id.as_str()))))
    }
}

impl Sides {
    pub fn shards(&mut self) -> &mut SourceCluster {
        self.shards.as_mut().expect("the source is a Redis Cluster")
    }

    pub fn turn_to(&mut self, node: &SourceNode) -> Result<(), MigrateError> {
        self.source = Connection::open(&node.address, &self.shards().access, REPLY_WAIT_MAX)?;
        Ok(())
    }

    /// Makes `source` a live primary.
    pub fn turn_to_first(&mut self) -> Result<(), MigrateError> {
        if self.shards.is_none() {
            return Ok(());
        }
        self.await_marks(None).and_then(|marks| self.turn_to(&marks.layout.nodes[0]))
    }

    /// Waits through a failover, and through a resharding however long that takes.
    pub fn await_marks(&mut self, deadline: Option<Instant>) -> Result<Marks, MigrateError> {
        let mut well_at = Instant::now();
        let mut is_told = false;
        loop {
            match Marks::read(self.shards()) {
                Ok(marks) => return Ok(marks),
                Err(_) if deadline.is_some_and(|deadline| Instant::now() > deadline) => {
                    return Err(MigrateError::Behind);
                }
                Err(LayoutError::Moving) => {
                    if !std::mem::replace(&mut is_told, true) {
                        say(
                            "Waiting until the source has moved its slots. If it is stuck, run `redis-cli --cluster fix`.",
                        );
                    }
                    well_at = Instant::now();
                }
                Err(error) if is_lasting(&error) || well_at.elapsed() > TROUBLE_MAX => return Err(error.into()),
                Err(_) => (),
            }
            std::thread::sleep(LOOK_INTERVAL);
        }
    }

    /// Waits until the cluster has all that the source had at the call.
    pub fn reach_shards(&mut self, bar: &ProgressBar, deadline: Option<Instant>) -> Result<Reached, MigrateError> {
        let began = Instant::now();
        let mut marks = self.await_marks(deadline)?;
        let mut well_at = Instant::now();
        let mut marked_at = Instant::now();
        while deadline.is_none_or(|deadline| Instant::now() < deadline) {
            let status = self.status()?;
            let (following, streams) = match running(status.following) {
                // The node may be behind the meta group.
                Err(MigrateError::NotFollowing) if well_at.elapsed() < TROUBLE_MAX / 4 => {
                    std::thread::sleep(POLL_MAX);
                    continue;
                }
                following => (following?, status.streams),
            };
            let is_connected = following.link.state == LinkState::Connected;
            let are_same = marks.are_of(&streams);
            let has_all =
                |(stream, info): (&StreamStatus, &Info)| info.offset().is_ok_and(|offset| stream.offset >= offset);
            if is_connected && are_same && streams.iter().zip(&marks.infos).all(has_all) {
                return Ok(Reached { marks, streams, key_count: following.key_count });
            }
            show_progress(bar, &following);
            let other =
                (is_connected && !are_same).then(|| "the nodes reach other servers at its addresses".to_owned());
            match following.link.trouble.or(other) {
                Some(trouble) if well_at.elapsed() > TROUBLE_MAX => return Err(MigrateError::Link(trouble)),
                Some(_) => (),
                None => well_at = Instant::now(),
            }
            if !are_same && marked_at.elapsed() >= LOOK_INTERVAL {
                let before = Instant::now();
                let last = std::mem::replace(&mut marks, self.await_marks(deadline)?);
                marked_at = Instant::now();
                well_at =
                    if last.layout.has_shards_of(&marks.layout) { well_at + (marked_at - before) } else { marked_at };
            }
            std::thread::sleep(POLL_MAX.min(began.elapsed() / 4));
        }
        Err(MigrateError::Behind)
    }
}

fn is_lasting(error: &LayoutError) -> bool {
    match error {
        LayoutError::Client(ClientError::Refused { message, .. }) => {
            matches!(message.split(' ').next(), Some("ERR" | "NOPERM" | "NOAUTH" | "WRONGPASS"))
        }
        LayoutError::TooLarge => true,
        LayoutError::Client(_) | LayoutError::Moving | LayoutError::Unsettled | LayoutError::Foreign(_) => false,
    }
}
