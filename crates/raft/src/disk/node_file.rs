//! `node.kvn` stores this node's identity and its last known state of the cluster. It is replaced as a whole: temporary
//! file, fsync, rename, directory fsync. `node.kvn.next` replaces it when the node's data is set aside
//! (`bootstrap/power_loss.rs`).
//!
//! ```text
//! "KVNODE01" | crc32 of the rest u32 | postcard of NodeRecord |
//! from feature level 2 on: postcard of the optional cluster key | a member's `Topology::encode_trailer`
//! ```
//!
//! The two digits are the format version. § This file stands for the whole directory: a start reads it first, and
//! changes nothing if its version or its cluster's feature level is too new. That also protects the small files that
//! have no version. The version stays 1 while the layout is unchanged, because release 0.1 treats any other as damage.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use kvorum_runtime::feature::Formerly;
use kvorum_topology::{ClusterKey, FIRST_LEVEL, FoundingPlan, KeyState, NodeId, NodeInfo, Topology};
use serde::{Deserialize, Serialize};

use crate::disk::directory::{create_directory, named, replace_file, sync_directory};
use crate::disk::folder::Folder;
use crate::level::{check_level, newer_format, version_in_magic};

const MAGIC: &[u8; 8] = b"KVNODE01";
const VERSION: u16 = 1;
pub const FILE_NAME: &str = "node.kvn";
const NEXT_FILE_NAME: &str = "node.kvn.next";

/// The folder in the data directory that holds the node's data from before it became a new member.
pub const SET_ASIDE: &str = "set-aside";
/// Advice for the operator of a node that has lost data. § It must mention `--join`. Without that or
/// `--initial-cluster`, an empty directory founds a new cluster at an address that the old cluster's clients use.
pub const JOIN_ANEW: &str =
    "if other nodes hold its data, move the data directory away and start with --join HOST:PORT of one of them";
/// The same advice for a directory that is damaged.
pub const JOIN_OR_SALVAGE: &str = "if other nodes hold its data, move the data directory away and start with --join \
    HOST:PORT of one of them. If none does, save what can be read with `kvorum backup FILE --data-dir DIR --partial`";

/// The state that survives a restart, apart from the log and the snapshots.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NodeRecord {
    pub node: NodeId,
    pub membership: Membership,
    /// The key of the cluster or plan in `membership`. It is encoded after the fields that release 0.1 reads.
    #[serde(skip)]
    pub key: Option<ClusterKey>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Membership {
    /// Belongs to no cluster yet.
    Empty,
    /// § Has accepted a founding plan, durably, and acknowledged it; waits for the founder.
    Planned(Box<FoundingPlan>),
    /// Belongs to a cluster.
    Member {
        /// The last topology that the node saw, by which it finds its peers and replicas without the meta group.
        topology: Box<Topology>,
        /// Kept by founding nodes: a crash may come before the meta group has the plan in its log.
        plan: Option<Box<FoundingPlan>>,
    },
}

impl NodeRecord {
    /// The record of a node that has just joined a cluster, and was given this topology and key.
    pub fn of_joiner(node: NodeId, topology: Topology, key: Option<ClusterKey>) -> Self {
        let key = key.or(topology.offered_key());
        Self { node, membership: Membership::Member { topology: Box::new(topology), plan: None }, key }
    }

    pub fn key_state(&self) -> KeyState {
        let is_required = matches!(&self.membership, Membership::Member { topology, .. } if topology.requires_key());
        self.key.map_or(KeyState::Missing, if is_required { KeyState::Required } else { KeyState::Stored })
    }

    /// The feature level of the cluster or the plan.
    fn level(&self) -> u16 {
        match &self.membership {
            Membership::Member { topology, .. } => topology.level(),
            Membership::Planned(plan) => plan.topology().level(),
            Membership::Empty => FIRST_LEVEL,
        }
    }

    pub fn is_member(&self) -> bool {
        matches!(self.membership, Membership::Member { .. })
    }

    /// This node's entry in the topology, if it is a member.
    pub fn info(&self) -> Option<&NodeInfo> {
        match &self.membership {
            Membership::Member { topology, .. } => topology.node(self.node),
            Membership::Empty | Membership::Planned(_) => None,
        }
    }
}

#[derive(Debug)]
pub struct NodeFile {
    folder: Folder,
    pub record: NodeRecord,
}

impl NodeFile {
    /// Reads the file. If there is none, draws a new node id and stores it durably.
    pub fn open(directory: &Path) -> io::Result<Self> {
        create_directory(directory).map_err(|error| named(directory, &error))?;
        let record = match Self::read(directory)? {
            Some(record) => record,
            None => {
                let record = NodeRecord { node: NodeId::random(), membership: Membership::Empty, key: None };
                write(directory, FILE_NAME, &record)?;
                record
            }
        };
        Ok(Self { folder: Folder::at(directory), record })
    }

    #[cfg(debug_assertions)]
    pub fn directory(&self) -> &Path {
        self.folder.path()
    }

    pub fn folder(&self) -> &Folder {
        &self.folder
    }

    pub fn path(directory: &Path) -> PathBuf {
        directory.join(FILE_NAME)
    }

    /// An error if a newer release has written the directory. Changes nothing, and leaves other errors to `read`.
    pub fn check_version(directory: &Path) -> io::Result<()> {
        for path in [FILE_NAME, NEXT_FILE_NAME].map(|name| directory.join(name)) {
            fs::read(&path).map_or(Ok(()), |bytes| check_version(&path, &bytes))?;
        }
        Ok(())
    }

    /// What the file says, if there is one. Changes nothing.
    pub fn read(directory: &Path) -> io::Result<Option<NodeRecord>> {
        let path = Self::path(directory);
        let damaged = || {
            let text = format!("{} is damaged: restore it from a backup, or, {JOIN_OR_SALVAGE}", path.display());
            io::Error::new(io::ErrorKind::InvalidData, text)
        };
        match fs::read(&path) {
            Ok(bytes) => check_version(&path, &bytes).and_then(|()| decode(&bytes).map(Some).ok_or_else(damaged)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(named(&path, &error)),
        }
    }

    /// The plan this node founded its cluster by.
    pub fn plan(&self) -> Option<&FoundingPlan> {
        match &self.record.membership {
            Membership::Empty => None,
            Membership::Planned(plan) => Some(plan),
            Membership::Member { plan, .. } => plan.as_deref(),
        }
    }

    /// Returns once the topology is durable.
    pub fn update_topology(&mut self, topology: &Topology) -> io::Result<()> {
        let plan = self.plan().cloned().map(Box::new);
        let membership = Membership::Member { topology: Box::new(topology.clone()), plan };
        self.replace(NodeRecord { node: self.record.node, membership, key: self.record.key.or(topology.offered_key()) })
    }

    /// Durably stores the record that the node will have once its data is set aside.
    pub fn write_next(directory: &Path, record: &NodeRecord) -> io::Result<()> {
        write(directory, NEXT_FILE_NAME, record)
    }

    pub fn has_next(directory: &Path) -> io::Result<bool> {
        let path = directory.join(NEXT_FILE_NAME);
        path.try_exists().map_err(|error| named(directory, &error))
    }

    /// Makes the record stored by `write_next` the node's current record.
    pub fn take_next(directory: &Path) -> io::Result<()> {
        let next = directory.join(NEXT_FILE_NAME);
        let renamed = fs::rename(&next, Self::path(directory)).and_then(|()| sync_directory(directory));
        renamed.map_err(|error| named(&next, &error))
    }

    /// Returns once the change is durable.
    pub fn update(&mut self, membership: Membership) -> io::Result<()> {
        self.replace(NodeRecord { membership, ..self.record })
    }

    /// Returns once the record is durable.
    pub fn replace(&mut self, record: NodeRecord) -> io::Result<()> {
        self.folder.guard(|| write(self.folder.path(), FILE_NAME, &record))?;
        self.record = record;
        Ok(())
    }
}

fn check_version(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let newer = |text| io::Error::new(io::ErrorKind::Unsupported, text);
    if let Some(version) = version_in_magic(bytes, b"KVNODE").filter(|version| *version > VERSION) {
        return Err(newer(newer_format(path, version.into(), VERSION.into())));
    }
    let level = decode(bytes).map_or(FIRST_LEVEL, |record| record.level());
    check_level(level).map_err(|reason| newer(format!("{} was written by a newer Kvorum: {reason}", path.display())))
}

fn decode(bytes: &[u8]) -> Option<NodeRecord> {
    let rest = bytes.strip_prefix(MAGIC)?;
    let (crc, body) = rest.split_first_chunk::<4>()?;
    (crc32fast::hash(body) == u32::from_le_bytes(*crc)).then_some(())?;
    let (mut record, mut trailer): (NodeRecord, _) = postcard::take_from_bytes(body).ok()?;
    if !Formerly::NothingShared.holds_at(record.level()) {
        (record.key, trailer) = postcard::take_from_bytes(trailer).ok()?;
    }
    if let Membership::Member { topology, .. } = &mut record.membership {
        topology.decode_trailer(trailer).ok()?;
    }
    Some(record)
}

fn write(directory: &Path, name: &str, record: &NodeRecord) -> io::Result<()> {
    let mut body = postcard::to_vec(record).map_err(io::Error::other)?;
    if !Formerly::NothingShared.holds_at(record.level()) {
        body.extend(postcard::to_vec(&record.key).map_err(io::Error::other)?);
    }
    if let Membership::Member { topology, .. } = &record.membership {
        body.extend(topology.encode_trailer());
    }
    replace_file(&directory.join(name), &[MAGIC, &crc32fast::hash(&body).to_le_bytes(), &body])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_directory_gets_an_incarnation_that_a_restart_keeps_and_a_wipe_does_not() {
        let directory = tempfile::tempdir().expect("a directory");
        let first = NodeFile::open(directory.path()).expect("opens").record.node;
        assert_eq!(NodeFile::open(directory.path()).expect("opens").record.node, first);
        fs::remove_file(directory.path().join(FILE_NAME)).expect("removes");
        assert_ne!(NodeFile::open(directory.path()).expect("opens").record.node, first);
    }

    #[test]
    fn a_path_that_cannot_be_is_named() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("file");
        fs::write(&file, b"").expect("writes");
        for error in [NodeFile::read(&file).err(), NodeFile::open(&file.join("below")).err()] {
            let text = error.expect("refused").to_string();
            assert!(text.starts_with(&file.display().to_string()), "{text}");
        }
    }

    #[test]
    fn a_damaged_file_is_refused_by_name() {
        let directory = tempfile::tempdir().expect("a directory");
        NodeFile::open(directory.path()).expect("opens");
        let path = directory.path().join(FILE_NAME);
        let whole = fs::read(&path).expect("reads");
        for position in 0..whole.len() {
            let mut bytes = whole.clone();
            bytes[position] ^= 1;
            fs::write(&path, bytes).expect("writes");
            let error = NodeFile::open(directory.path()).expect_err("refused");
            assert!(error.to_string().contains(FILE_NAME));
        }
    }
}
