//! Reads and changes the ACL users (`topology/users.rs`). They travel as the function libraries do (`libraries.rs`).

use std::sync::Arc;

use kvorum_runtime::random;
use kvorum_topology::{FileRecord, MetaOp, StoredUsers, USERS_BYTES_MAX, UserChange, UserEdits, UserOutcome};

use crate::plane::polling::{CHANGE_WAIT_MAX, wait_until};
use crate::plane::settings::cluster_config::ClusterSettings;

/// How many times a change is planned again because another node's change came first.
const ATTEMPTS_MAX: usize = 64;

/// Why a change of the users is not known to be in force.
#[derive(Debug, thiserror::Error)]
pub enum UserFailure {
    #[error("ACL users are cluster-wide and need a quorum of the meta group; no user was changed ({0})")]
    NoQuorum(String),
    #[error("the meta group did not confirm the change, so ACL users may or may not have changed ({0})")]
    Unknown(String),
    #[error("the ACL users would take more than {USERS_BYTES_MAX} bytes; no user was changed")]
    TooLarge,
    #[error("other changes of the ACL users are still under way; no user was changed")]
    Busy,
}

impl ClusterSettings {
    /// The users. If a peer has reported a change that is not yet applied here, this waits a while for it.
    pub async fn users(&self) -> Arc<StoredUsers> {
        wait_until(CHANGE_WAIT_MAX, || !self.awaits_change()).await;
        self.replicas.newest_topology().users().clone()
    }

    /// Logs the edits that `plan` makes for the current users, together with `file`, the record of the users file that
    /// this node has loaded or saved. On success every reachable node has stored the edits, and the result is the users
    /// as they were before.
    pub async fn change_users<E: From<UserFailure>>(
        &self,
        file: Option<FileRecord>,
        plan: impl Fn(&StoredUsers) -> Result<UserEdits, E>,
    ) -> Result<Arc<StoredUsers>, E> {
        self.check_meta_quorum().await.map_err(|reason| UserFailure::NoQuorum(reason.into()))?;
        for _ in 0..ATTEMPTS_MAX {
            let before = self.users().await;
            let edits = plan(&before)?;
            let file = file.clone().map(|record| (self.replicas.node(), record));
            let request = random::draw_u64();
            let op = MetaOp::ChangeUsers(UserChange { request, version: before.version(), edits, file });
            let outcome = || self.replicas.newest_topology().users().outcome_of(request);
            match self.commit_change(&op, outcome).await.map_err(|reason| UserFailure::Unknown(reason.into()))? {
                UserOutcome::Applied => return Ok(before),
                UserOutcome::TooLarge => return Err(UserFailure::TooLarge.into()),
                UserOutcome::Outdated => (),
            }
        }
        Err(UserFailure::Busy.into())
    }
}
