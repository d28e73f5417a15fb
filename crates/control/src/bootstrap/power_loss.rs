//! Handles a start after which entries that this node acknowledged may be missing. There are two causes:
//! * The log acknowledged entries before syncing them (`appendfsync` everysec or no), and then either the machine
//!   rebooted without a clean stop or a sync failed (`log/failed_sync.rs`).
//! * A leader has found entries missing here, as after a restore from an older copy
//!   (`plane/members/rollback.rs`).
//!
//! § Such a node must not return as its old replicas, because a quorum that counted on them would be no quorum. It
//! rejoins with new replica ids, through a quorum of intact nodes. Its old data is set aside, and the other nodes send
//! it theirs. Each group of which it has entries must prove that it has such a quorum, by committing an entry without
//! this node (`plane/members/joins.rs`). Otherwise this node's copy may be the only one.
//!
//! If no such quorum is left, which is always so with one or two replicas, only the operator can decide to continue
//! with what remains, by running `kvorum cluster accept-loss` on just enough nodes to make a quorum. For Raft this
//! means:
//! * Votes, truncations and memberships are synced in every mode. So no node votes twice in a term, and the election
//!   rule still holds: among the nodes that vote, the one with the newest log leads.
//! * A log that lost its tail looks like the log of a replica that never received those entries. An entry is lost only
//!   if no other node of the new quorum acknowledged it.
//! * An intact node never loses an election to a node that lost entries, provided that both take part. Nodes that did
//!   not accept the loss therefore stay out, wait, and then rejoin as new members, so that they bring back no entries
//!   that the new leader never saw.
//! * An intact node that was away meanwhile may have applied such entries. It stops when it returns
//!   (`transport/inbound.rs`).

use std::fmt::Write as _;
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kvorum_raft::{
    GROUPS_DIRECTORY, LogId, Membership, NODE_FILE_NAME, NodeFile, NodeRecord, Recovered, create_directory, named,
    replace_file, sync_directory,
};
use kvorum_topology::{GroupId, NodeId};

use crate::bootstrap::formation::{FormationError, Reporter};
use crate::bootstrap::log_witness::{LogWitness, ReplicaStorage};
use crate::bootstrap::settings::FormationConfig;
pub use crate::bootstrap::waiting_member::held;
use crate::bootstrap::waiting_member::{Rejoining, WaitingMember};

pub const SET_ASIDE: &str = kvorum_raft::SET_ASIDE;

const REPORT_FILE: &str = "power-loss.txt";
/// The report of a node whose log is in doubt, or below a floor (`damaged_tail/`).
pub(super) const TAIL_REPORT_FILE: &str = "damaged-tail.txt";
pub(super) const MARKER_FILE: &str = "accept-loss";
/// Holds the id of the node that was found to be rolled back.
const ROLLBACK_FILE: &str = "rolled-back";
const ROLLBACK_TEXT: &str = "A leader has found that entries which this node acknowledged are missing here: the data directory was \
    restored from an older copy, or the disk lost them.";
const POWER_LOSS_TEXT: &str = "This machine was restarted while the node ran with appendfsync everysec or no and had not been stopped, or its disk failed \
    to sync the log in such a mode. Writes that it acknowledged before may be missing here: about the last second's with everysec, about the last half minute's with no.";
pub const LOG_DIRECTORY: &str = kvorum_raft::LOG_DIRECTORY;
/// The files and folders that are set aside, which are all of a node's data.
const MOVED: [&str; 3] = [GROUPS_DIRECTORY, LOG_DIRECTORY, NODE_FILE_NAME];
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
const WAITING_TEXT: &str = "CLUSTERDOWN this node may have lost acknowledged writes in a power failure, a failed sync or a restore, and waits for the others to take it in; \
     if they cannot, see `kvorum cluster accept-loss --help`";

/// What to do with the node's data.
#[derive(Debug)]
pub enum Resolution {
    /// Continue with the data, because there is no better copy.
    Keep,
    /// Set the data aside. This node is now a new member of its cluster, with this record.
    Replace(Box<NodeRecord>),
}

/// Decides what happens to the data. A node that has no peers decides at once. Any other node waits until the cluster
/// readmits it or the operator accepts the loss, and meanwhile explains the problem on its client port.
pub async fn resolve(
    storage: &ReplicaStorage,
    file: &NodeFile,
    recovered: &Recovered,
    config: &FormationConfig,
    listen: &[SocketAddr],
) -> Result<Resolution, FormationError> {
    let Membership::Member { topology, .. } = &file.record.membership else {
        // A node that is not yet a member has acknowledged nothing but votes, which are synced.
        return Ok(Resolution::Keep);
    };
    if topology.nodes().len() == 1 {
        // There never was another copy. The loss is within what the fsync mode allows, and no snapshot came from
        // another node.
        tracing::warn!("{}", report_text(recovered));
        return Ok(Resolution::Keep);
    }
    let report = report_text(recovered);
    let directory = &*storage.data_directory;
    replace_file(&directory.join(REPORT_FILE), &[report.as_bytes()])?;
    tracing::warn!("{report}");
    let witness = LogWitness::new(file.record.node, Arc::new((**topology).clone()), storage);
    let member = WaitingMember::new(witness, config, file.record.key_state());
    let port = member.open_port(listen, || WAITING_TEXT.to_owned())?;
    let resolution = wait(directory, recovered, &member).await;
    // Close the port: loading the replicas may take long, and a closed port makes clients try another node.
    drop(port.stop().await);
    resolution
}

async fn wait(directory: &Path, recovered: &Recovered, member: &WaitingMember) -> Result<Resolution, FormationError> {
    let mut reporter = Reporter::default();
    loop {
        if is_accepted(directory) {
            return Ok(Resolution::Keep);
        }
        let reasons = match member.rejoin(recovered, &member.places(&member.witness.topology)).await? {
            Rejoining::Admitted(record) => return Ok(Resolution::Replace(record)),
            Rejoining::Later(reasons) => reasons,
        };
        reporter.note(&format!(
            "acknowledged writes may be missing here after a power failure, a disk failure or a restore; not taken in anew ({}). If the others are up and that stays so, a quorum \
             has lost what is missing or is gone: run `kvorum cluster accept-loss --data-dir {}`, on as few nodes as make a quorum",
            reasons.join("; "),
            directory.display()
        ));
        tokio::time::sleep(ROUND_INTERVAL).await;
    }
}

/// Whether the operator has accepted the loss. The caller must then go on, since this logs that it does.
pub(super) fn is_accepted(directory: &Path) -> bool {
    let is_accepted = directory.join(MARKER_FILE).exists();
    if is_accepted {
        tracing::warn!("the operator has accepted the loss: this node goes on with what it has");
    }
    is_accepted
}

fn report_text(recovered: &Recovered) -> String {
    let cause = if recovered.power_loss_suspected { POWER_LOSS_TEXT } else { ROLLBACK_TEXT };
    format!("{cause} {}", list_replicas(recovered))
}

/// The last entry of each replica, for a report.
pub(super) fn list_replicas(recovered: &Recovered) -> String {
    let mut text = "What is here:".to_owned();
    for ((group, replica), last) in &recovered.replicas {
        let name = name_group(*group);
        let last = name_entries(*last);
        write!(text, "\n  {name}, replica {replica}: {last}").expect("writing to a string does not fail");
    }
    text
}

pub(super) fn name_group(group: GroupId) -> String {
    if group == GroupId::META { "meta group".to_owned() } else { format!("group {group}") }
}

pub(super) fn name_entries(last: Option<LogId>) -> String {
    last.map_or_else(|| "nothing".to_owned(), |id| format!("up to term {} entry {}", id.leader_id.term, id.index))
}

/// Marks `node` as rolled back. § The mark is durable, so that no later start runs its old replicas.
pub fn mark_rolled_back(directory: &Path, node: NodeId) -> io::Result<()> {
    replace_file(&directory.join(ROLLBACK_FILE), &[node.to_string().as_bytes()])
}

/// Whether `node` may lack entries that it acknowledged, so that [`resolve`] has to decide. A rollback mark that a
/// crash has left behind does not apply to a new member in the same directory.
pub fn is_suspected(directory: &Path, node: NodeId, recovered: &Recovered) -> io::Result<bool> {
    match fs::read(directory.join(ROLLBACK_FILE)) {
        Ok(marked) => Ok(recovered.power_loss_suspected || NodeId::parse(&marked) == Some(node)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(recovered.power_loss_suspected),
        Err(error) => Err(named(&directory.join(ROLLBACK_FILE), &error)),
    }
}

/// The report written by a node that is waiting in this directory. `None` if there is none.
pub fn report(directory: &Path) -> io::Result<Option<String>> {
    read_report(&directory.join(REPORT_FILE))
}

pub(super) fn read_report(path: &Path) -> io::Result<Option<String>> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(named(path, &error)),
    }
}

/// Records the operator's decision that the node in this directory continues with the data it has.
pub fn accept(directory: &Path) -> io::Result<()> {
    replace_file(&directory.join(MARKER_FILE), &[])
}

/// Writes a report before the node's data is set aside for a new membership, so that a crash in between does not
/// look like a lost log.
pub fn announce_new_member(directory: &Path) -> io::Result<()> {
    let text = b"This node is a new member of a cluster; what it had is in set-aside.";
    replace_file(&directory.join(REPORT_FILE), &[text])
}

/// Removes the report and the markers. Called once the node has opened a log that is no longer suspected of loss.
pub fn settled(directory: &Path) -> io::Result<()> {
    remove_files(directory, &[ROLLBACK_FILE, REPORT_FILE, TAIL_REPORT_FILE, MARKER_FILE])
}

pub(super) fn remove_files(directory: &Path, names: &[&str]) -> io::Result<()> {
    for name in names {
        match fs::remove_file(directory.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(named(&directory.join(name), &error)),
            Ok(()) | Err(_) => (),
        }
    }
    sync_directory(directory).map_err(|error| named(directory, &error))
}

/// Moves the node's data aside and makes it the new member that `record` describes. The log must be closed. Data that
/// was set aside earlier is deleted.
///
/// § A crash in between must not leave the new member with the old member's log, and a second attempt must not delete
/// what the first one moved. So once the new record is on disk, the next start resumes from there.
pub fn set_aside(directory: &Path, record: &NodeRecord) -> io::Result<PathBuf> {
    let aside = directory.join(SET_ASIDE);
    for parent in [&directory.join(GROUPS_DIRECTORY), &directory.join(LOG_DIRECTORY), directory] {
        match fs::remove_dir_all(parent.join(SET_ASIDE)).and_then(|()| sync_directory(parent)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(named(&parent.join(SET_ASIDE), &error));
            }
            Ok(()) | Err(_) => (),
        }
    }
    create_directory(&aside).map_err(|error| named(&aside, &error))?;
    NodeFile::write_next(directory, record)?;
    finish_set_aside(directory)?;
    Ok(aside)
}

/// Completes a `set_aside` that a crash interrupted. Call this at every start, before anything else is read.
pub fn finish_set_aside(directory: &Path) -> io::Result<()> {
    if !NodeFile::has_next(directory)? {
        return Ok(());
    }
    let aside = directory.join(SET_ASIDE);
    for name in MOVED {
        move_aside(directory, name).map_err(|error| named(&directory.join(name), &error))?;
    }
    for changed in [&aside, directory] {
        sync_directory(changed).map_err(|error| named(changed, &error))?;
    }
    NodeFile::take_next(directory)
}

/// § A folder that is a mount point or a link stays in place, because the operator has put it on another disk. Its
/// contents move into a folder within it, which needs no space, and `set-aside/` gets a link to that folder.
fn move_aside(directory: &Path, name: &str) -> io::Result<()> {
    let from = directory.join(name);
    let to = directory.join(SET_ASIDE).join(name);
    if !(from.is_dir() && (from.is_symlink() || to.is_symlink())) {
        match fs::rename(&from, &to) {
            Err(error) if matches!(error.kind(), io::ErrorKind::ResourceBusy | io::ErrorKind::CrossesDevices) => (),
            // It was moved already, or never existed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            moved => return moved,
        }
    }
    let within = from.join(SET_ASIDE);
    create_directory(&within)?;
    for entry in fs::read_dir(&from)?.collect::<io::Result<Vec<_>>>()? {
        if entry.file_name() != SET_ASIDE && entry.file_name() != "lost+found" {
            fs::rename(entry.path(), within.join(entry.file_name()))?;
        }
    }
    // The link is only a convenience, and exists already if this is a second attempt.
    let _ = symlink(Path::new("..").join(name).join(SET_ASIDE), &to);
    sync_directory(&within).and_then(|()| sync_directory(&from))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const OLD: [(&str, &str); 3] = [("groups/1-2/snapshot", "a snapshot"), ("log/1.log", "a log"), (MARKER_FILE, "")];

    fn begun() -> (tempfile::TempDir, NodeId) {
        let directory = tempfile::tempdir().expect("a directory");
        let node = NodeFile::open(directory.path()).expect("opens").record.node;
        for (name, text) in OLD.into_iter().chain([("set-aside/log/0.log", "of an earlier time")]) {
            let path = directory.path().join(name);
            fs::create_dir_all(path.parent().expect("below the directory")).expect("a directory");
            fs::write(path, text).expect("writes");
        }
        (directory, node)
    }

    fn check(directory: &Path, old: NodeId, new: NodeId, crashed: usize) {
        let now = NodeFile::read(directory).expect("reads").map(|record| record.node);
        assert_eq!(now, Some(new), "after {crashed} moves");
        let aside = directory.join(SET_ASIDE);
        let kept = NodeFile::read(&aside).expect("reads").map(|record| record.node);
        assert_eq!(kept, Some(old), "after {crashed} moves");
        for (name, text) in &OLD[..2] {
            assert!(!directory.join(name).exists(), "{name} after {crashed} moves");
            assert_eq!(fs::read_to_string(aside.join(name)).expect(name), *text, "after {crashed} moves");
        }
        assert!(directory.join(MARKER_FILE).exists(), "for `settled` to remove");
        assert!(!aside.join("log/0.log").exists());
    }

    #[test]
    fn a_log_on_another_disk_stays_there() {
        let (directory, _) = begun();
        let disk = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let disk = disk.path();
        fs::remove_dir_all(directory.join(LOG_DIRECTORY)).unwrap();
        symlink(disk, directory.join(LOG_DIRECTORY)).unwrap();
        fs::create_dir(disk.join("lost+found")).unwrap();
        let names = |folder: &Path| -> BTreeSet<_> {
            fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name()).collect()
        };
        for segment in ["1.log", "2.log"] {
            fs::write(disk.join(segment), "a log").unwrap();
            let record = NodeRecord { node: NodeId::random(), membership: Membership::Empty, key: None };
            let aside = set_aside(directory, &record).unwrap();
            // A start after a crash repeats the step.
            move_aside(directory, LOG_DIRECTORY).unwrap();
            assert_eq!(fs::read_link(directory.join(LOG_DIRECTORY)).unwrap(), disk);
            assert_eq!(names(disk), ["lost+found".into(), SET_ASIDE.into()].into());
            assert_eq!(names(&aside.join(LOG_DIRECTORY)), [segment.into()].into());
        }
    }

    #[test]
    fn what_is_set_aside_is_whole_after_a_crash_at_each_step() {
        let record = NodeRecord { node: NodeId::random(), membership: Membership::Empty, key: None };
        for crashed in 0..=MOVED.len() {
            let (directory, old) = begun();
            let directory = directory.path();
            fs::remove_dir_all(directory.join(SET_ASIDE)).expect("removes");
            finish_set_aside(directory).expect("nothing to do");
            assert_eq!(NodeFile::open(directory).expect("opens").record.node, old, "nothing is decided yet");
            fs::create_dir(directory.join(SET_ASIDE)).expect("creates");
            NodeFile::write_next(directory, &record).expect("writes");
            for name in &MOVED[..crashed] {
                fs::rename(directory.join(name), directory.join(SET_ASIDE).join(name)).expect("moves");
            }
            for _ in 0..2 {
                finish_set_aside(directory).expect("finishes");
                check(directory, old, record.node, crashed);
            }
        }
        let (directory, old) = begun();
        set_aside(directory.path(), &record).expect("sets aside");
        check(directory.path(), old, record.node, MOVED.len());
    }
}
