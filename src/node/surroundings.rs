//! Fits the settings to this machine at start: the addresses to listen on, and `dir`.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};

use kvorum_config::{Config, LoadedConfig};
use kvorum_raft::NodeFile;
use kvorum_runtime::platform;
use rustix::io::Errno;

use super::bind_file;
use crate::node::NodeError;

pub fn settle(loaded: &mut LoadedConfig) -> Result<(), NodeError> {
    let config = &mut loaded.config;
    if config.is_proxy {
        return skip_missing_addresses(config);
    }
    check_dir(config)?;
    if loaded.names_bind { skip_missing_addresses(config) } else { bind_file::recall(config) }
}

/// § A mistaken `dir` must not start an empty node in place of the one that has the data.
fn check_dir(config: &Config) -> Result<(), NodeError> {
    let Some(dir) = &config.dir else { return Ok(()) };
    let shown = dir.display();
    if !dir.is_dir() {
        return Err(format!("dir: {shown} is not a directory; create it first").into());
    }
    if NodeFile::path(dir).exists() && config.data_dir.canonicalize().ok() != dir.canonicalize().ok() {
        return Err(format!("dir: {shown} is itself a node's data directory; name it with data-dir instead").into());
    }
    Ok(())
}

/// Drops the optional addresses (`-::1`) that this machine does not have.
fn skip_missing_addresses(config: &mut Config) -> Result<(), NodeError> {
    let is_missing = |host: &IpAddr| {
        platform::check_listen(SocketAddr::new(*host, config.port)).is_err_and(|error| {
            let lacks_protocol =
                matches!(Errno::from_io_error(&error), Some(Errno::AFNOSUPPORT | Errno::PROTONOSUPPORT));
            lacks_protocol || error.kind() == ErrorKind::AddrNotAvailable
        })
    };
    for host in config.optional_bind.iter().filter(|host| is_missing(host)) {
        tracing::info!(%host, "skipping an optional bind address that this machine does not have");
        config.bind.retain(|other| other != host);
    }
    if config.bind.is_empty() {
        return Err("bind: this machine has none of the addresses".into());
    }
    Ok(())
}
