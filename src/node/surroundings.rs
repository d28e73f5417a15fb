//! Fits the settings to this machine at start: the addresses to listen on, `dir`, and data that Redis has left there.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use rustix::io::Errno;

use super::bind_file;
use crate::admin::{NodeError, is_backup};
use crate::config::{Config, LoadedConfig};
use crate::platform;
use crate::raft::NodeFile;

/// Parameters that name Redis's data, and their defaults.
const REDIS_DATA: [(&str, &str); 3] =
    [("dbfilename", "dump.rdb"), ("appenddirname", "appendonlydir"), ("appendfilename", "appendonly.aof")];

pub fn settle(loaded: &mut LoadedConfig) -> Result<(), NodeError> {
    let config = &mut loaded.config;
    check_dir(config)?;
    warn_of_redis_data(config);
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

fn warn_of_redis_data(config: &Config) {
    let names = REDIS_DATA.map(|(parameter, default)| {
        config.parameters.iter().rfind(|(name, _)| name == parameter).map_or(default, |(_, value)| &value.0)
    });
    let places = [config.dir.as_deref().unwrap_or(Path::new(".")), &config.data_dir];
    let paths = places.iter().flat_map(|place| names.map(|name| place.join(name)));
    // A node that has run before has probably saved the backup itself.
    let is_own = |path: &Path| NodeFile::path(&config.data_dir).exists() && is_backup(path);
    let found: Vec<String> =
        paths.filter(|path| path.exists() && !is_own(path)).map(|path| path.display().to_string()).collect();
    if !found.is_empty() {
        tracing::warn!(
            files = found.join(" "),
            "Redis's data files are not loaded and not changed; load an RDB file with `kvorum import`"
        );
    }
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
