//! What a node's ACL file, `user` directives and `requirepass` do to the cluster's users when it starts, and
//! what ACL LOAD does to them.
//!
//! § A user or password that the operator has taken out stops working, as in Redis, or the file is refused. A missing
//! line may also be an accident, so it never opens the default user or widens its permissions.

use kvorum_config::{Config, Secret};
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
        let record = self.file.record();
        let earlier = stored.file_of(self.node);
        if earlier == Some(&record) {
            return Ok(UserEdits::new());
        }
        let named = earlier.into_iter().flat_map(|earlier| &earlier.names);
        let mut edits: UserEdits =
            named.filter(|name| !self.file.users.contains_key(*name)).map(|name| (name.clone(), None)).collect_tree();
        let is_empty = self.file.users.is_empty();
        let nothing = UserFile::default().record();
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
        // The `nopass` line of a redis.conf cannot speak for an ACL file that has lost its own line.
        let says_nopass = self.config.has_stock_user && !self.file.is_complete && self.config.requirepass.0.is_empty();
        if says_nopass { Ok(edits) } else { keeping_default_user(edits, stored, &self.config.requirepass) }
    }

    /// Makes `requirepass` the default user's only password, if the hash of one of its passwords `is_withdrawn`.
    pub fn password_edits(&self, stored: &StoredUsers, is_withdrawn: impl Fn(&[u8]) -> bool) -> UserEdits {
        password_edits(stored, &self.config.requirepass, is_withdrawn)
    }
}

impl UserFile {
    /// What ACL LOAD of this file changes, on a node whose password is `requirepass` now.
    pub fn load_edits(&self, stored: &StoredUsers, requirepass: &Secret) -> Result<UserEdits, FileError> {
        if self.users.is_empty() && stored.iter().any(|(name, _)| name != DEFAULT_USER) {
            return Err(FileError::Lost);
        }
        let mut edits: UserEdits = stored.iter().map(|(name, _)| (name.to_vec(), None)).collect_tree();
        edits.extend(self.users.iter().map(|(name, rules)| (name.clone(), Some(rules.clone()))));
        keeping_default_user(edits, stored, requirepass)
    }
}

/// The edits without a deletion of the default user, which would leave that user unrestricted. The user keeps its
/// permissions instead, and its passwords give way to `requirepass`.
fn keeping_default_user(
    mut edits: UserEdits,
    stored: &StoredUsers,
    requirepass: &Secret,
) -> Result<UserEdits, FileError> {
    if edits.get(DEFAULT_USER) == Some(&None) {
        edits.remove(DEFAULT_USER);
        if requirepass.0.is_empty() && default_user(stored).is_some_and(|user| user.is_on && user.hashes().len() > 0) {
            return Err(FileError::DefaultUserLost);
        }
        edits.extend(password_edits(stored, requirepass, |_| true));
    }
    Ok(edits)
}

fn password_edits(stored: &StoredUsers, requirepass: &Secret, is_withdrawn: impl Fn(&[u8]) -> bool) -> UserEdits {
    let password = requirepass.0.as_bytes();
    let user = default_user(stored).filter(|user| !password.is_empty() && user.hashes().any(&is_withdrawn));
    user.map(|user| (DEFAULT_USER.to_vec(), Some(user.with_only_password(password).rules()))).into_iter().collect_tree()
}

fn default_user(stored: &StoredUsers) -> Option<User> {
    User::from_rules(&stored.get(DEFAULT_USER)?.rules).ok()
}
