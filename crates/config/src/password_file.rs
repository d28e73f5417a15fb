//! The password in a file, and the stray characters that an editor or a shell may have put around it.
//!
//! § Stray characters stay part of the password here, because a cluster of an earlier release may have that password.
//! `node/password_files.rs` decides whether a node uses it.

use std::path::Path;

use super::load::{ConfigError, ConfigFile};
use super::text_file::BYTE_ORDER_MARK;
use super::units::Secret;

/// The password in a file, without the line break at its end. § An empty file is refused, because a secret that failed
/// to mount must not leave the node open.
pub fn password_in(path: &Path, read: &ConfigFile<'_>) -> Result<Secret, ConfigError> {
    let text = read(path).map_err(|source| ConfigError::Unreadable { path: path.to_owned(), source })?;
    let password = text.trim_end_matches(['\r', '\n']);
    if password.is_empty() || password.contains('\n') {
        let message = "a password file must hold the password on one line".to_owned();
        return Err(ConfigError::File { path: path.to_owned(), message });
    }
    Ok(Secret(password.to_owned()))
}

/// Says what is stray in a password that was read from `path`, if anything is. The text never shows the password.
pub fn stray_in_password(path: &Path, Secret(password): &Secret) -> Option<String> {
    let findings = [
        (password.contains(BYTE_ORDER_MARK), "has a byte order mark"),
        (password.contains('\0'), "has zero bytes, like UTF-16 without a byte order mark"),
        (password.contains('\r'), "has a carriage return"),
        (password.ends_with(char::is_whitespace), "ends in a blank"),
        (password.starts_with(char::is_whitespace), "begins with a blank"),
    ];
    let (_, finding) = findings.into_iter().find(|(is_found, _)| *is_found)?;
    Some(format!("the password in {} {finding}", path.display()))
}

/// The password without a byte order mark and without blanks at its ends.
pub fn without_strays(Secret(password): &Secret) -> Secret {
    Secret(password.trim_start_matches(BYTE_ORDER_MARK).trim().to_owned())
}
