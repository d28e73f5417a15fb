//! What a node's ACL file, `user` directives and `requirepass` do to the cluster's users when it starts.
//!
//! § A user or password that the operator has taken out stops working, as in Redis, or the start is refused. A missing
//! line may also be an accident, so it never opens the default user or widens its permissions.

use kvorum_config::Config;
use kvorum_runtime::collections::CollectTree;
use kvorum_topology::{NodeId, StoredUsers, UserEdits};

use super::error::FileError;
use super::file::UserFile;
use super::user::{DEFAULT_USER, User};

pub struct GivenUsers<'a> {
    /// Empty if the node is given no users.
    pub file: &'a UserFile,
    pub config: &'a Config,
    pub node: NodeId,
}

impl GivenUsers<'_> {
    pub fn has_in_default_line(&self, hash: &[u8]) -> bool {
        self.default_line().is_some_and(|user| user.hashes().any(|listed| listed == hash))
    }

    /// For a changed `requirepass`. § The default user's line overrides it, as in Redis, and must not keep an old value
    /// valid in place of the new one.
    pub fn check_default_line(&self, is_old: impl Fn(&[u8]) -> bool) -> Result<(), FileError> {
        let password = self.config.requirepass.0.as_bytes();
        let line = self.default_line().filter(|user| user.is_on && !password.is_empty() && !user.accepts(password));
        if line.is_some_and(|user| user.hashes().any(is_old)) { Err(FileError::OldPasswordInLine) } else { Ok(()) }
    }

    fn default_line(&self) -> Option<User> {
        User::from_rules(self.file.users.get(DEFAULT_USER)?).ok()
    }

    /// What the file changes. Nothing, if the node has loaded or saved the same file last.
    pub fn edits(&self, stored: &StoredUsers) -> Result<UserEdits, FileError> {
        let (record, earlier) = (self.file.record(), stored.file_of(self.node));
        if earlier == Some(&record) {
            return Ok(UserEdits::new());
        }
        let named = earlier.into_iter().flat_map(|earlier| &earlier.names);
        let mut edits: UserEdits =
            named.filter(|name| !self.file.users.contains_key(*name)).map(|name| (name.clone(), None)).collect_tree();
        let (is_empty, nothing) = (self.file.users.is_empty(), UserFile::default().record());
        // § Loading a copy of the latest file again would undo the commands that have changed users since.
        if is_empty || stored.latest_file() != Some(&record) {
            let had_acl_file = earlier.is_some_and(|earlier| earlier.names.is_empty() && *earlier != nothing);
            if had_acl_file && is_empty && stored.iter().any(|(name, _)| name != DEFAULT_USER) {
                return Err(FileError::Lost);
            }
            if had_acl_file || (self.file.is_complete && !is_empty) {
                edits.extend(stored.iter().map(|(name, _)| (name.to_vec(), None)));
            }
            edits.extend(self.file.users.iter().map(|(name, rules)| (name.clone(), Some(rules.clone()))));
        }
        let has_password = !self.config.requirepass.0.is_empty();
        if edits.get(DEFAULT_USER) == Some(&None) && (has_password || !self.config.has_stock_user) {
            edits.remove(DEFAULT_USER);
            if !has_password && default_user(stored).is_some_and(|user| user.is_on && user.hashes().len() > 0) {
                return Err(FileError::DefaultUserLost);
            }
            edits.extend(self.password_edits(stored, |_| true));
        }
        Ok(edits)
    }

    /// Makes `requirepass` the default user's only password, if the hash of one of its passwords `is_withdrawn`.
    pub fn password_edits(&self, stored: &StoredUsers, is_withdrawn: impl Fn(&[u8]) -> bool) -> UserEdits {
        let password = self.config.requirepass.0.as_bytes();
        let user = default_user(stored).filter(|user| !password.is_empty() && user.hashes().any(&is_withdrawn));
        user.map(|user| (DEFAULT_USER.to_vec(), Some(user.with_only_password(password).rules())))
            .into_iter()
            .collect_tree()
    }
}

fn default_user(stored: &StoredUsers) -> Option<User> {
    User::from_rules(&stored.get(DEFAULT_USER)?.rules).ok()
}
