//! Keeps a standby closed whose source gets `requirepass` after the standby's founding.
//!
//! ACL users are copied, but `requirepass` is a setting of each node. So a source that only this setting guards sends
//! the password's hash among its settings. § A standby without a password gives that hash to its default user. A
//! password of the standby's own is never replaced, and no password is ever taken away.

use kvorum_command::acl::{DEFAULT_USER, User};
use kvorum_config::PubsubDefault;
use kvorum_topology::{ConfigValues, StoredUsers, UserEdits};

use crate::plane::settings::cluster_config::ClusterSettings;
use crate::plane::settings::users::UserFailure;

/// No parameter has this name, so no report shows the hash as a setting that differs.
const HASH_NAME: &str = "requirepass-hash";

impl ClusterSettings {
    /// The settings that a source tells its standby.
    pub(in crate::plane) fn settings_for_standby(&self) -> ConfigValues {
        let mut values = self.replicas.parameters().cluster_values();
        let password = self.replicas.parameters().tunables().requirepass.clone();
        let default = default_user(self.replicas.newest_topology().users());
        if let Some(password) = password
            && let Some(user) = default.filter(|user| user.is_on && user.is_nopass)
            && let Some(hash) = user.with_only_password(password.0.as_bytes()).hashes().next()
        {
            values.insert(HASH_NAME.to_owned(), String::from_utf8_lossy(hash).into_owned());
        }
        values
    }

    /// Takes the password among the source's settings. § Call this before those settings are noted, because the noted
    /// hash tells an inherited password from the standby's own.
    pub(crate) async fn inherit_password(&self, source: &ConfigValues) -> Result<(), UserFailure> {
        let Some(hash) = source.get(HASH_NAME) else { return Ok(()) };
        let topology = self.replicas.newest_topology();
        let inherited = topology.source_settings().get(HASH_NAME);
        let plan = |stored: &StoredUsers| closing_edits(stored, hash, inherited);
        if self.replicas.parameters().tunables().requirepass.is_some() || plan(topology.users()).is_empty() {
            return Ok(());
        }
        self.change_users(None, |stored| Ok::<_, UserFailure>(plan(stored))).await?;
        tracing::warn!("the source has a password and this standby has none of its own, so clients need the source's");
        Ok(())
    }
}

fn default_user(users: &StoredUsers) -> Option<User> {
    users.get(DEFAULT_USER).map_or_else(|| Some(User::unrestricted()), |stored| User::from_rules(&stored.rules).ok())
}

/// Makes `hash` the default user's only password, if that user has no password or only the `inherited` one.
fn closing_edits(stored: &StoredUsers, hash: &str, inherited: Option<&String>) -> UserEdits {
    let has_only = |user: &User, hash: &str| user.hashes().eq([hash.as_bytes()]);
    let is_replaceable = |user: &User| user.is_nopass || inherited.is_some_and(|earlier| has_only(user, earlier));
    let user = default_user(stored).filter(|user| user.is_on && is_replaceable(user) && !has_only(user, hash));
    let rules = ["resetpass".to_owned(), format!("#{hash}")];
    let mut edits = UserEdits::new();
    if let Some(closed) = user.and_then(|user| user.with(&rules, PubsubDefault::Resetchannels).ok()) {
        edits.insert(DEFAULT_USER.to_vec(), Some(closed.rules()));
    }
    edits
}
