//! The last step of an import with `--with-settings`, which restores a backup's settings and users. It follows the
//! keys, because a restored user may no longer be allowed to write them. Each command is safe to repeat.

use kvorum_command::acl::{DEFAULT_USER, User};
use kvorum_control::files::CarriedSettings;

use super::error::TransferError;
use super::target::Target;
use crate::client::Access;

pub fn restore_settings(carried: &CarriedSettings, access: &Access, target: &mut Target) -> Result<(), TransferError> {
    let mut call = |command: &'static str, arguments: Vec<&[u8]>| {
        let words: Vec<&[u8]> = command.split(' ').map(str::as_bytes).chain(arguments).collect();
        target.call(0, &words)?.reply.map(drop).map_err(|message| TransferError::CommandRefused { command, message })
    };
    if !carried.values.is_empty() {
        call(
            "CONFIG SET",
            carried.values.iter().flat_map(|(name, value)| [name.as_bytes(), value.as_bytes()]).collect(),
        )?;
    }
    // § The import's own user comes last, since its restored rules may forbid ACL SETUSER.
    let own = access.user.as_deref().map_or(DEFAULT_USER, str::as_bytes);
    let mut users: Vec<_> = carried.users.iter().collect();
    users.sort_by_key(|(name, _)| name.as_slice() == own);
    for (name, user) in users {
        call("ACL SETUSER", [name].into_iter().chain(&replacing_rules(name, user)).map(Vec::as_slice).collect())?;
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
