//! The ACL users as the meta group stores them: each user's rules as text, with password hashes and never a password.
//! This file does not know what the rules mean; `acl/` does.
//!
//! § The proposing node computes the new rules itself, because the result depends on its command table. A change names
//! the version that it was based on and is ignored if another change came first, so concurrent changes never overwrite
//! each other.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;

use kvorum_runtime::collections::CollectTree;
use serde::{Deserialize, Serialize};

use super::{MetaError, MetaOutcome, NodeId, Topology};

/// The limit on the total bytes of all names and rules. The users are part of every copy of the topology.
pub const USERS_BYTES_MAX: usize = 1 << 20;
/// How many of the latest requests are remembered with their outcomes.
const OUTCOMES_KEPT: usize = 256;

/// The name of the entry that holds the hashes of the passwords which CONFIG SET requirepass has replaced, newest
/// first. The entry is not a user, and cannot clash with one because user names have no spaces.
pub const REPLACED_PASSWORDS: &[u8] = b"replaced passwords";

/// New rules by user name. `None` deletes the user.
pub type UserEdits = BTreeMap<Vec<u8>, Option<UserRules>>;

/// One user's rules. The `Debug` form hides them, because they include password hashes.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserRules(pub Vec<Vec<u8>>);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredUsers {
    /// Rises whenever a user changes.
    version: u64,
    /// The default user is missing until it is changed.
    by_name: BTreeMap<Vec<u8>, StoredUser>,
    files: BTreeMap<NodeId, FileRecord>,
    /// The file that any node loaded or saved last.
    latest_file: Option<FileRecord>,
    /// Oldest first.
    outcomes: VecDeque<(u64, UserOutcome)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredUser {
    pub rules: UserRules,
    /// The version at which the user was created. It distinguishes the user from a deleted user of the same name.
    pub created: u64,
}

/// The file of users that a node last loaded or saved. A restart with the same file changes nothing.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileRecord {
    pub digest: [u8; 32],
    /// The users that the node's `user` directives named.
    pub names: Vec<Vec<u8>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserChange {
    /// A random id, by which duplicates are detected and the outcome is looked up.
    pub request: u64,
    /// The [`StoredUsers::version`] that the edits were made for.
    pub version: u64,
    pub edits: UserEdits,
    pub file: Option<(NodeId, FileRecord)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum UserOutcome {
    Applied,
    Outdated,
    TooLarge,
}

impl UserRules {
    pub fn bytes(&self) -> usize {
        self.0.iter().map(|rule| rule.len() + 1).sum()
    }
}

impl StoredUsers {
    /// 0 until the first change.
    pub fn version(&self) -> u64 {
        self.version
    }

    pub fn get(&self, name: &[u8]) -> Option<&StoredUser> {
        self.by_name.get(name).filter(|_| name != REPLACED_PASSWORDS)
    }

    /// `None` until CONFIG SET requirepass has changed the default user.
    pub fn replaced_passwords(&self) -> Option<&[Vec<u8>]> {
        self.by_name.get(REPLACED_PASSWORDS).map(|entry| &entry.rules.0[..])
    }

    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &StoredUser)> {
        self.by_name.iter().map(|(name, user)| (&name[..], user)).filter(|(name, _)| *name != REPLACED_PASSWORDS)
    }

    pub fn file_of(&self, node: NodeId) -> Option<&FileRecord> {
        self.files.get(&node)
    }

    pub fn latest_file(&self) -> Option<&FileRecord> {
        self.latest_file.as_ref()
    }

    pub fn outcome_of(&self, request: u64) -> Option<UserOutcome> {
        self.outcomes.iter().find(|(known, _)| *known == request).map(|(_, outcome)| *outcome)
    }

    /// The users after these edits. The size limit is not checked.
    pub fn edited(&self, edits: &UserEdits) -> Self {
        let mut next = self.clone();
        for (name, rules) in edits {
            let created = next.by_name.remove(name).map_or(self.version, |user| user.created);
            next.by_name.extend(rules.clone().map(|rules| (name.clone(), StoredUser { rules, created })));
        }
        next.version += u64::from(next.by_name != self.by_name);
        next
    }

    /// `earlier` has the sorted names of the last copy. Other users are the standby's own, and stay.
    ///
    /// § The default user is never deleted, and never replaced by one that needs no password, since either could open
    /// a standby that its operator has closed.
    pub(super) fn copy(&mut self, source: &Self, earlier: Option<&[Vec<u8>]>) {
        let is_open = |user: &StoredUser| user.rules.0.starts_with(&[b"on".to_vec(), b"nopass".to_vec()]);
        let is_closed = self.get(b"default").is_some_and(|own| !is_open(own));
        let goes = |name: &Vec<u8>| name != b"default" && earlier.is_none_or(|names| names.binary_search(name).is_ok());
        let deleted = self.iter().map(|(name, _)| name.to_vec()).filter(goes).map(|name| (name, None));
        let copied = source.iter().filter(|(name, user)| !(*name == b"default" && is_closed && is_open(user)));
        *self = self.edited(
            &deleted.chain(copied.map(|(name, user)| (name.to_vec(), Some(user.rules.clone())))).collect_tree(),
        );
    }

    fn apply(&mut self, change: &UserChange) -> UserOutcome {
        if change.version != self.version {
            return UserOutcome::Outdated;
        }
        let next = self.edited(&change.edits);
        if next.iter().map(|(name, user)| name.len() + user.rules.bytes()).sum::<usize>() > USERS_BYTES_MAX {
            return UserOutcome::TooLarge;
        }
        *self = next;
        // A node's first record without any edits describes a file that was not loaded, so it does not become the
        // latest file.
        if let Some((node, record)) = &change.file
            && (self.files.contains_key(node) || !change.edits.is_empty())
        {
            self.latest_file = Some(record.clone());
        }
        self.files.extend(change.file.clone());
        UserOutcome::Applied
    }
}

impl Topology {
    pub fn users(&self) -> &Arc<StoredUsers> {
        &self.users
    }

    pub(super) fn change_users(&mut self, change: &UserChange) -> Result<MetaOutcome, MetaError> {
        if self.users.outcome_of(change.request).is_some() {
            return Ok(MetaOutcome::Unchanged);
        }
        let users = Arc::make_mut(&mut self.users);
        let outcome = users.apply(change);
        users.files.retain(|node, _| self.nodes.contains_key(node));
        users.outcomes.push_back((change.request, outcome));
        if users.outcomes.len() > OUTCOMES_KEPT {
            users.outcomes.pop_front();
        }
        self.config.raise_version();
        Ok(MetaOutcome::Changed)
    }

    /// What a change did, for its event. § It names no user, because reading events needs no right to list users.
    pub(super) fn users_changed(&self, before: &Self) -> Option<String> {
        (self.users.version != before.users.version).then(|| "the ACL users are changed".to_owned())
    }
}

impl fmt::Debug for UserRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UserRules").finish_non_exhaustive()
    }
}

impl fmt::Debug for FileRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileRecord").finish_non_exhaustive()
    }
}
