//! What this start's ACL file or `user` directives do to the cluster's users, and the task that follows those users.
//!
//! | the node | its file |
//! |---|---|
//! | founds or joins a cluster | is loaded if the cluster has never had users |
//! | is restarted | is loaded if it differs from the files that the node, and the cluster, last loaded or saved |
//! | is in a cluster below feature level 2 | holds on this node alone, and is loaded when the level rises |

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use crate::acl::UserFile;
use crate::cluster::{StoredUsers, UserEdits};
use crate::raft::UserFailure;
use crate::server::Shared;

const RETRY_PAUSE: Duration = Duration::from_millis(100);

pub struct StartingUsers {
    pub file: Option<UserFile>,
    pub is_restart: bool,
}

impl StartingUsers {
    /// § Call this before clients are accepted. Logging the file needs a quorum, so until then the file is in force on
    /// this node alone; otherwise the node would be open in the meantime.
    pub async fn start(self, shared: &Arc<Shared>, background: &mut JoinSet<()>) {
        let (stored, node) = (shared.replication.users().await, shared.replication.node());
        let is_new = self.file.as_ref().is_some_and(|file| stored.file_of(node) != Some(&file.record()));
        let edits = self.edits(&stored, shared);
        let is_latest = self.file.as_ref().map(UserFile::record).as_ref() == stored.latest_file();
        if is_new && !is_latest && stored.version() > 0 {
            let deleted = edits.values().filter(|rules| rules.is_none()).count();
            match edits.len() - deleted {
                0 => tracing::warn!(
                    "the cluster keeps its users, which may differ from this node's; see ACL LIST and ACL LOAD"
                ),
                set => tracing::warn!(set, deleted, "this node's changed file changes the users of the whole cluster"),
            }
        }
        shared.overlay_users(is_new.then_some(edits));
        background.spawn(follow(shared.clone()));
        if is_new {
            background.spawn(self.commit(shared.clone()));
        }
    }

    fn edits(&self, stored: &StoredUsers, shared: &Shared) -> UserEdits {
        let node = shared.replication.node();
        // § Loading a copy of the latest file again would undo the commands that have changed users since.
        let known = [stored.file_of(node), stored.latest_file()];
        let file = self.file.as_ref().filter(|file| !known.contains(&Some(&file.record())));
        file.filter(|_| self.is_restart || stored.version() == 0)
            .map(|file| file.edits_at_start(stored, node))
            .unwrap_or_default()
    }

    /// Logs the file, for as long as that takes.
    async fn commit(self, shared: Arc<Shared>) {
        let record = self.file.as_ref().map(UserFile::record);
        loop {
            match shared.replication.change_users(record.clone(), |stored| Ok(self.edits(stored, &shared))).await {
                Ok(_) => return shared.overlay_users(None),
                Err(error @ UserFailure::TooLarge) => {
                    tracing::error!(%error, "this node's user directives hold on this node only; remove users and restart it");
                    return;
                }
                Err(error) => tracing::debug!(%error, "this node's users are not the cluster's yet"),
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

/// Runs until aborted.
async fn follow(shared: Arc<Shared>) {
    let mut topologies = shared.replication.newest_topologies();
    shared.update_users();
    while topologies.changed().await.is_ok() {
        shared.update_users();
    }
}
