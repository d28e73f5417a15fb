//! The steps of an import with `--with-settings`. `evict-only` and its policy precede the keys, so that the import
//! evicts no key that the backup protects. The other settings and the users follow the keys, because a restored user
//! may no longer be allowed to write them. Each command is safe to repeat.

use kvorum_command::acl::{DEFAULT_USER, User};
use kvorum_config::{Config, EVICT_ONLY, EVICT_ONLY_POLICY, EvictionPolicy, MAXMEMORY_POLICY, NO_LIST};
use kvorum_control::files::CarriedSettings;
use kvorum_protocol::Frame;

use super::error::TransferError;
use super::target::Target;
use crate::client::Access;

/// Restores `evict-only` and its policy. Takes an evicting `maxmemory-policy` out of `carried` if a list is then in
/// force, and returns that policy.
pub fn restore_list(carried: &mut CarriedSettings, target: &mut Target) -> Result<Option<String>, TransferError> {
    let list_here = setting_at(target, EVICT_ONLY, NO_LIST)?;
    let policy_here = setting_at(target, EVICT_ONLY_POLICY, &Config::default().evict_only_policy.to_string())?;
    let mut changes = Vec::new();
    for (name, here) in [(EVICT_ONLY, &list_here), (EVICT_ONLY_POLICY, &policy_here)] {
        if let Some(value) = carried.values.get(name).filter(|value| here.as_ref() != Some(value)) {
            changes.extend([name.as_bytes(), value.as_bytes()]);
        }
    }
    if !changes.is_empty() {
        call(target, "CONFIG SET", changes)?;
    }
    // § A backup that does not name the list leaves the cluster's list in force, and so its keys stay protected.
    let has_list = carried.values.get(EVICT_ONLY).or(list_here.as_ref()).is_some_and(|list| list != NO_LIST);
    let evicts = carried.values.get(MAXMEMORY_POLICY) != Some(&EvictionPolicy::Noeviction.to_string());
    Ok(if has_list && evicts { carried.values.remove(MAXMEMORY_POLICY) } else { None })
}

/// Restores the users, and the settings that [`restore_list`] has left.
pub fn restore_settings(carried: &CarriedSettings, access: &Access, target: &mut Target) -> Result<(), TransferError> {
    let values = carried.values.iter().filter(|(name, _)| ![EVICT_ONLY, EVICT_ONLY_POLICY].contains(&name.as_str()));
    let changes: Vec<_> = values.flat_map(|(name, value)| [name.as_bytes(), value.as_bytes()]).collect();
    if !changes.is_empty() {
        call(target, "CONFIG SET", changes)?;
    }
    // § The import's own user comes last, since its restored rules may forbid ACL SETUSER.
    let own = access.user.as_deref().map_or(DEFAULT_USER, str::as_bytes);
    let mut users: Vec<_> = carried.users.iter().collect();
    users.sort_by_key(|(name, _)| name.as_slice() == own);
    for (name, user) in users {
        let rules = replacing_rules(name, user);
        call(target, "ACL SETUSER", [name].into_iter().chain(&rules).map(Vec::as_slice).collect())?;
    }
    Ok(())
}

/// The rules that turn any user of this name into `user`.
pub(super) fn replacing_rules(name: &[u8], user: &User) -> Vec<Vec<u8>> {
    let mut rules = user.rules().0;
    // § Such a default user was guarded by `requirepass`, which no backup carries. Restoring `on nopass` could open
    // this cluster to everyone, so the user gets its permissions and logs in as before.
    let resets = if name == DEFAULT_USER && user.is_nopass {
        rules.retain(|rule| rule != b"on" && rule != b"nopass");
        "resetkeys resetchannels nocommands clearselectors"
    } else {
        "reset"
    };
    resets.split(' ').map(Vec::from).chain(rules).collect()
}

fn call(target: &mut Target, command: &'static str, arguments: Vec<&[u8]>) -> Result<(), TransferError> {
    let words: Vec<&[u8]> = command.split(' ').map(str::as_bytes).chain(arguments).collect();
    target.call(0, &words)?.reply.map(drop).map_err(|message| TransferError::CommandRefused { command, message })
}

/// `None` if the cluster refuses CONFIG GET, and `default` if its release lacks the setting.
fn setting_at(target: &mut Target, name: &str, default: &str) -> Result<Option<String>, TransferError> {
    let Ok(Frame::Array(pair)) = target.call(0, &[b"CONFIG", b"GET", name.as_bytes()])?.reply else { return Ok(None) };
    let Some(Frame::Bulk(value)) = pair.last() else { return Ok(Some(default.to_owned())) };
    Ok(Some(String::from_utf8_lossy(value).into_owned()))
}
