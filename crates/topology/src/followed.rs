//! The meta group's record of a source that is followed in *streams*: a Redis Cluster, or one Redis by several groups.
//!
//! A stream is the commands of one shard, for fixed key slots. § It gets a new, higher id whenever its keys must be
//! copied anew because of a slot move or a failure, so a link to an older stream can never write over it.
//! § While the cluster follows, it moves no slots and keeps its groups.

use std::fmt;
use std::sync::Arc;

use kvorum_protocol::slot::{KeySlot, KeySlotRanges};
use serde::{Deserialize, Serialize};

use super::{Address, MetaError, MetaOutcome, Topology};

/// Each stream takes two threads on the node that holds its link.
pub const STREAM_COUNT_MAX: usize = 128;

/// The server that is followed, and how to log in to it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowSource {
    pub host: String,
    pub port: u16,
    /// Empty for the default user.
    pub user: String,
    pub password: String,
    pub has_tls: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Followed {
    /// § A record replaces only its predecessor.
    pub version: u64,
    /// Rises whenever following begins or ends.
    pub generation: u64,
    pub source: Option<FollowSource>,
    pub is_cluster: bool,
    /// In the order of their first key slots. Empty until a Redis Cluster has been surveyed.
    pub streams: Vec<Stream>,
    /// The ids and addresses of a Redis Cluster's nodes.
    pub nodes: Vec<(String, Address)>,
    last_stream: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stream {
    /// From 1.
    pub id: u64,
    pub key_slots: KeySlotRanges,
    pub primary: Address,
    pub halt: Option<Halt>,
}

/// Why a stream has no link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Halt {
    /// The source moves slots to or from the shard, which is copied again afterwards.
    Void,
    /// Only another REPLICAOF starts it again.
    Stopped(String),
}

impl Followed {
    /// The successor of this record.
    pub fn with(&self, change: &dyn Fn(&mut Self)) -> Self {
        let mut next = self.clone();
        change(&mut next);
        Self { version: self.version + 1, ..next }
    }

    /// Begins to follow, or changes the address or the login. Stopped streams start again.
    pub fn start(&mut self, source: &FollowSource, is_cluster: bool) {
        self.generation += u64::from(self.source.replace(source.clone()).is_none());
        self.is_cluster = is_cluster;
        self.streams.iter_mut().filter_map(|stream| stream.halt.as_mut()).for_each(|halt| *halt = Halt::Void);
        if !is_cluster {
            self.set_shards(vec![(KeySlot::all().collect(), Address { host: source.host.clone(), port: source.port })]);
        }
    }

    pub fn end(&mut self) {
        self.generation += u64::from(self.source.take().is_some());
        (self.streams, self.nodes) = Default::default();
    }

    /// Takes each shard's key slots and primary. A stream goes on if it is not void and has the same key slots.
    pub fn set_shards(&mut self, shards: Vec<(KeySlotRanges, Address)>) {
        let before = std::mem::take(&mut self.streams);
        for (key_slots, primary) in shards {
            let known = before.iter().find(|stream| stream.key_slots == key_slots && !stream.is_void());
            self.last_stream += u64::from(known.is_none());
            let (id, halt) = known.map_or((self.last_stream, None), |known| (known.id, known.halt.clone()));
            self.streams.push(Stream { id, key_slots, primary, halt });
        }
    }

    pub fn halt(&mut self, id: u64, halt: &Halt) {
        if let Some(stream) = self.streams.iter_mut().find(|stream| stream.id == id) {
            stream.halt.get_or_insert_with(|| halt.clone());
        }
    }

    /// Whether the stream is void or replaced. False for a stream that is newer than this record.
    pub fn has_voided(&self, id: u64) -> bool {
        id <= self.last_stream && self.streams.iter().all(|stream| stream.id != id || stream.is_void())
    }
}

impl Stream {
    pub fn is_void(&self) -> bool {
        self.halt == Some(Halt::Void)
    }
}

impl Topology {
    pub fn followed(&self) -> &Followed {
        &self.followed
    }

    pub fn follows_streams(&self) -> bool {
        self.followed.source.is_some()
    }

    /// Whether slots are moving, or the number of groups is about to change.
    pub fn is_reshaping(&self) -> bool {
        !self.moves.is_empty() || self.target_group_count() != self.groups.len()
    }

    pub(super) fn follow(&mut self, next: &Followed) -> Result<MetaOutcome, MetaError> {
        let begins = next.source.is_some() && !self.follows_streams();
        if *next == *self.followed {
            return Ok(MetaOutcome::Unchanged);
        } else if next.version != self.followed.version + 1 || (begins && self.is_reshaping()) {
            return Err(MetaError::FollowOutdated);
        }
        self.followed = Arc::new(next.clone());
        Ok(MetaOutcome::Changed)
    }
}

/// § Without the password.
impl fmt::Debug for FollowSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "FollowSource({}:{})", self.host, self.port)
    }
}
