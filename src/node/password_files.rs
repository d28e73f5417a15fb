//! What a node does if a password file has stray characters, such as a byte order mark or a blank at the end.
//!
//! § Such characters never silently become part of a password, and never silently leave one.
//!
//! | the node | the file |
//! |---|---|
//! | would found a cluster | is refused |
//! | joins a cluster, or is a proxy | counts as it is, since the cluster may have that password |
//! | is a member, and the file has its password with or without those characters | gives that password |
//! | is a member, and the file has another password | is refused |

use kvorum_config::{Config, Secret, stray_in_password, without_strays};
use kvorum_control::files::{PasswordHistory, acl_hash};
use kvorum_raft::NodeFile;

use crate::node::NodeError;

const ADVICE: &str = "save the file as UTF-8, with nothing but the password";

/// Why this node may not found a cluster, if its password files are a reason.
pub fn founding_refusal(config: &Config) -> Option<String> {
    strays(config).next().map(|stray| format!("{stray}; {ADVICE}"))
}

/// Gives a member the password that it has, and names the stray characters that remain. Blocks.
pub fn settle(config: &mut Config) -> Result<(), NodeError> {
    if let Some(stray) =
        config.requirepass_file.as_deref().and_then(|path| stray_in_password(path, &config.requirepass))
        && !config.is_proxy
        && NodeFile::read(&config.data_dir)?.is_some_and(|record| record.is_member())
        && let Some(history) = PasswordHistory::read(&config.data_dir)?
        && !is_known(&history, &config.requirepass)
    {
        let password = without_strays(&config.requirepass);
        if password.0.is_empty() || !is_known(&history, &password) {
            return Err(format!("{stray}, and is not the password that this node has; {ADVICE}").into());
        }
        tracing::warn!("{stray}, but this node keeps the password that it has; {ADVICE}");
        // One file may hold both passwords.
        if config.sentinel_password == config.requirepass {
            config.sentinel_password = password.clone();
        }
        config.requirepass = password;
    }
    for stray in strays(config) {
        tracing::warn!("{stray}, which counts as part of the password");
    }
    Ok(())
}

fn strays(config: &Config) -> impl Iterator<Item = String> {
    let files =
        [(&config.requirepass_file, &config.requirepass), (&config.sentinel_password_file, &config.sentinel_password)];
    files.into_iter().filter_map(|(path, password)| stray_in_password(path.as_deref()?, password))
}

fn is_known(history: &PasswordHistory, password: &Secret) -> bool {
    history.is_configured(password) || history.was_set(&acl_hash(password))
}
