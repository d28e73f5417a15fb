//! The file `bind` in the data directory: the addresses that the node was last told to listen on, one to a line. A
//! restart that names none listens there again, where its peers and clients look for it. Passwords and
//! `protected-mode no` are never kept.

use std::io;
use std::net::IpAddr;

use kvorum_config::Config;
use kvorum_raft::replace_file;

use crate::node::NodeError;

const FILE_NAME: &str = "bind";

/// Puts what was kept, if anything was, in the place of the default.
pub fn recall(config: &mut Config) -> Result<(), NodeError> {
    let path = config.data_dir.join(FILE_NAME);
    let unusable = |why: &dyn std::fmt::Display| format!("{}: {why}; start with --bind", path.display());
    let text = match std::fs::read_to_string(&path) {
        Ok(text) => text,
        // What is wrong with the directory itself is told by who opens it.
        Err(_) if !path.exists() => return Ok(()),
        Err(error) => return Err(unusable(&error).into()),
    };
    let kept: Result<Vec<IpAddr>, _> = text.trim().split('\n').map(str::parse).collect();
    config.bind = kept.map_err(|error| unusable(&error))?;
    if config.serves_nobody() {
        // It would lead groups, and refuse all their clients.
        let hosts = &config.bind;
        return Err(
            format!("this node listens on {hosts:?}: start it with --requirepass, or --protected-mode no").into()
        );
    }
    tracing::info!(bind = ?config.bind, "listening where this node did before; --bind names other addresses");
    Ok(())
}

/// Saves the --bind addresses. A full disk must not keep the node from starting. § The older addresses, which may be
/// more exposed than the new ones, are removed in either case.
pub fn keep(config: &Config) -> io::Result<()> {
    let path = config.data_dir.join(FILE_NAME);
    let text: String = config.bind.iter().map(|host| format!("{host}\n")).collect();
    if std::fs::read_to_string(&path).is_ok_and(|kept| kept == text) {
        return Ok(());
    }
    if let Err(error) = replace_file(&path, &[text.as_bytes()]) {
        tracing::warn!(%error, "the next start needs --bind again");
        if path.exists() {
            std::fs::remove_file(path)?;
        }
    }
    Ok(())
}
