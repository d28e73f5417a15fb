//! What this start's ACL file or `user` directives do to the cluster's users, and the task that follows those users.
//!
//! | the node | its file |
//! |---|---|
//! | founds or joins a cluster | is loaded if the cluster has never had users |
//! | is restarted | is loaded if it differs from the files that the node, and the cluster, last loaded or saved |

use std::sync::Arc;
use std::time::Duration;

use kvorum_command::CommandNames;
use kvorum_command::acl::{DEFAULT_USER, FileError, GivenUsers, RuleError, UserFile, check_level, is_command};
use kvorum_config::Config;
use kvorum_control::files::PasswordHistory;
use kvorum_control::plane::UserFailure;
use kvorum_runtime::task::Spawn;
use kvorum_server::Shared;
use kvorum_topology::{FileRecord, StoredUsers, UserEdits};
use tokio::task::JoinSet;

use crate::node::NodeError;

const RETRY_PAUSE: Duration = Duration::from_millis(100);

pub struct StartingUsers {
    pub file: Option<UserFile>,
    pub is_restart: bool,
}

/// What a start has to log.
struct Change {
    shared: Arc<Shared>,
    given: StartingUsers,
    /// The record of the file, if the cluster has another one for this node.
    record: Option<FileRecord>,
    history: Option<PasswordHistory>,
}

/// Reads the users that the node is given, and checks its `rename-command` directives. Blocks.
pub fn read_given(config: &Config) -> Result<Option<UserFile>, NodeError> {
    CommandNames::new(&config.renamed_commands, is_command)?;
    Ok(UserFile::of_config(config)?)
}

impl StartingUsers {
    /// § Call this before clients are accepted. Logging the file needs a quorum, so until then the file is in force on
    /// this node alone; otherwise the node would be open in the meantime.
    pub async fn start(self, shared: &Arc<Shared>, background: &mut JoinSet<()>) -> Result<(), NodeError> {
        let stored = shared.local.control.settings.users().await;
        let password = &shared.config.requirepass;
        let earlier = stored.file_of(shared.local.control.replicas.node());
        let record = self.file.as_ref().map(UserFile::record).or_else(|| earlier.map(|_| UserFile::default().record()));
        let record = record.filter(|record| earlier != Some(record));
        let history = PasswordHistory::read(&shared.config.data_dir)?;
        let change = Change { shared: shared.clone(), given: self, record, history };
        let edits = change.edits(&stored)?;
        if stored.version() > 0 && stored.edited(&edits).version() != stored.version() {
            let deleted = edits.values().filter(|rules| rules.is_none()).count();
            let set = edits.len() - deleted;
            tracing::warn!(set, deleted, "this node's changed settings change the users of the whole cluster");
        } else if stored.version() > 0 && change.record.as_ref().is_some_and(|new| Some(new) != stored.latest_file()) {
            tracing::warn!("the cluster keeps its users, which may differ from this node's; see ACL LIST and ACL LOAD");
        }
        let has_news = change.record.is_some() || !edits.is_empty();
        shared.access().overlay_users(has_news.then_some(edits));
        background.start(follow(shared.clone()));
        let default = shared.users.get(DEFAULT_USER).filter(|account| account.user.is_on && !password.0.is_empty());
        if default.is_some_and(|account| !account.user.accepts(password.0.as_bytes())) {
            tracing::warn!("requirepass admits no client, because the default user has other passwords; see ACL LIST");
        }
        if has_news {
            background.start(change.commit());
        } else {
            change.record_password().await;
        }
        Ok(())
    }
}

impl Change {
    fn edits(&self, stored: &StoredUsers) -> Result<UserEdits, FileError> {
        if !self.given.is_restart && stored.version() > 0 {
            return Ok(UserEdits::new());
        }
        let config = &self.shared.config;
        let no_users = UserFile::default();
        let file = self.given.file.as_ref().unwrap_or(&no_users);
        let given = GivenUsers { file, config, node: self.shared.local.control.replicas.node() };
        let mut edits = given.edits(stored)?;
        if let Some(history) = &self.history
            && !history.is_configured(&config.requirepass)
            && !edits.contains_key(DEFAULT_USER)
        {
            let is_old = |hash: &[u8]| history.was_set(hash) || history.was_configured(hash);
            given.check_default_line(is_old)?;
            edits.extend(given.password_edits(stored, |hash| is_old(hash) && !given.has_in_default_line(hash)));
        }
        Ok(edits)
    }

    /// Logs the change, for as long as that takes.
    async fn commit(self) {
        loop {
            let level = self.shared.local.control.replicas.newest_topology().level();
            let plan = |stored: &StoredUsers| check_level(self.edits(stored)?, level).map_err(NodeError::from);
            let Err(error) = self.shared.local.control.settings.change_users(self.record.clone(), plan).await else {
                break;
            };
            let awaits_level = matches!(error.downcast_ref(), Some(RuleError::Level(_)));
            if matches!(error.downcast_ref(), Some(UserFailure::TooLarge) | None) && !awaits_level {
                return tracing::error!(%error, "this node's users hold on this node only; correct them and restart it");
            }
            tracing::debug!(%error, "this node's users are not the cluster's yet");
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        // § The record is written last, so that a node that crashes before its change is logged tries again.
        self.record_password().await;
        self.shared.access().overlay_users(None);
    }

    async fn record_password(&self) {
        let shared = self.shared.clone();
        if self.history.as_ref().is_some_and(|history| history.is_configured(&shared.config.requirepass)) {
            return;
        }
        let written = kvorum_raft::blocking(move || {
            let _one_at_a_time = shared.rewriting.lock();
            let password = &shared.config.requirepass;
            PasswordHistory::update(&shared.config.data_dir, password, |history| history.note_restart(password))
        });
        // A node with a full disk must still start, to serve reads and to free space.
        if let Err(error) = written.await.flatten() {
            tracing::warn!(%error, "cannot record this start's requirepass; the next start compares with an older one");
        }
    }
}

/// Runs until aborted.
pub(super) async fn follow(shared: Arc<Shared>) {
    let mut topologies = shared.local.control.replicas.newest_topologies();
    shared.access().update_users();
    while topologies.changed().await.is_ok() {
        shared.access().update_users();
    }
}
