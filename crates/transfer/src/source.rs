//! Copies a running Redis, or every primary of a Redis Cluster, into temporary RDB files. It never writes to the
//! source.
//!
//! The files let an import check everything before its first write, and keep a slow target from holding up the source.

use std::path::{Path, PathBuf};

use clap::Args;
use kvorum_config::tls::{Connector, IdentityFiles};
use kvorum_config::{HostPort, Secret, SourceUrl};
use kvorum_keyspace::rdb::file::IndexNames;
use kvorum_protocol::slot::KEY_SLOT_COUNT;

use super::download::{SILENCE_MAX, receive_file, request_file};
use super::dump::Dump;
use super::error::TransferError;
use super::indexes::FoundIndexes;
use super::scan::scan_to_file;
use super::survey::{SourceKind, is_moving_slots, source_kind};
use crate::client::{Access, ClientError, Connection, progress};
use crate::layout::Layout;

const HEADING: &str = "Running source";
/// Enough for a primary and a replica for each key slot. An import takes clusters that are too large to be followed.
const REDIS_NODE_COUNT_MAX: usize = 2 * KEY_SLOT_COUNT;

#[derive(Debug, Clone, Args)]
pub struct SourceLogin {
    /// The source's password, unless its address has one.
    #[arg(long, value_name = "PASSWORD", env = "REDISCLI_AUTH", hide_env_values = true, help_heading = HEADING)]
    source_password: Option<Secret>,
    /// Authorities that sign the source's certificates [default: the system's].
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    source_cacert: Option<PathBuf>,
    /// Client certificate to present to the source.
    #[arg(long, value_name = "FILE", requires = "source_key", help_heading = HEADING)]
    source_cert: Option<PathBuf>,
    /// Private key of that certificate.
    #[arg(long, value_name = "FILE", requires = "source_cert", help_heading = HEADING)]
    source_key: Option<PathBuf>,
    /// Accept any certificate that --source-cacert has signed, whichever host it names.
    #[arg(long, requires = "source_cacert", help_heading = HEADING)]
    source_no_verify_host: bool,
}

#[derive(Debug, Args)]
pub struct SourceFlags {
    #[command(flatten)]
    login: SourceLogin,
    /// Copy key by key with SCAN and DUMP, so that the source need not fork [default: only if it refuses SYNC].
    #[arg(long, help_heading = HEADING)]
    scan: bool,
}

struct Source<'a> {
    url: &'a SourceUrl,
    access: Access,
    prefers_scan: bool,
    temp_dir: &'a Path,
}

/// Also adds the source's search indexes to `indexes`, unless they are in its dumps.
pub fn fetch_dumps(
    url: &SourceUrl,
    flags: &SourceFlags,
    temp_dir: &Path,
    indexes: &mut FoundIndexes,
) -> Result<Vec<Dump>, TransferError> {
    let source = Source { url, access: flags.login.access(url)?, prefers_scan: flags.scan, temp_dir };
    let kind = source_kind(&mut source.connect(&url.address)?)?;
    let dumps = match kind {
        SourceKind::Kvorum => {
            // Any node of a Kvorum cluster sends the keys of all nodes.
            let mut connection = source.connect(&url.address)?;
            request_file(&mut connection)?;
            let dump = source.empty_dump(&url.address)?;
            receive_file(connection, &dump.file, temp_dir).map(|_| vec![dump])
        }
        SourceKind::Cluster => source.copy_cluster(),
        SourceKind::Standalone => Ok(vec![source.copy(&url.address)?]),
        SourceKind::Detached => Err(TransferError::DetachedReplica(url.address.clone())),
        SourceKind::Sentinel(sentinel) => Err(sentinel.into()),
    }?;
    if !dumps.iter().any(Dump::is_backup) && url.named_database.unwrap_or(0) == 0 {
        indexes.read_from(&mut source.connect(&url.address)?)?;
    }
    Ok(dumps)
}

impl From<SourceLogin> for SourceFlags {
    fn from(login: SourceLogin) -> Self {
        Self { login, scan: false }
    }
}

impl SourceLogin {
    /// § Nothing here comes from the target's settings, whose password must not reach the source.
    pub fn access(&self, url: &SourceUrl) -> Result<Access, TransferError> {
        let identity = self.source_cert.clone().zip(self.source_key.clone());
        let identity = identity.map(|(certificate, key)| IdentityFiles { certificate, key });
        let tls = if url.has_tls || self.source_cacert.is_some() || identity.is_some() {
            Connector::new(self.source_cacert.as_deref(), identity.as_ref(), !self.source_no_verify_host)?
        } else {
            Connector::default()
        };
        let password = url.password.as_ref().or(self.source_password.as_ref()).filter(|secret| !secret.0.is_empty());
        Ok(Access { user: url.user.clone(), password: password.cloned(), tls, ..Access::default() })
    }
}

impl Source<'_> {
    fn connect(&self, address: &HostPort) -> Result<Connection, ClientError> {
        Connection::open(address, &self.access, SILENCE_MAX)
    }

    fn empty_dump(&self, address: &HostPort) -> Result<Dump, TransferError> {
        let file = tempfile::tempfile_in(self.temp_dir).map_err(TransferError::of_file(self.temp_dir))?;
        Ok(Dump {
            name: address.to_string(),
            file,
            only_database: self.url.named_database,
            is_cut_off: false,
            unread_indexes: IndexNames::default(),
        })
    }

    fn copy(&self, address: &HostPort) -> Result<Dump, TransferError> {
        let dump = self.empty_dump(address)?;
        if !self.prefers_scan {
            let mut connection = self.connect(address)?;
            let waiting = progress::bar(None).with_message(format!("waiting for a snapshot from {address}"));
            let requested = request_file(&mut connection);
            drop(waiting);
            match requested {
                Ok(()) => return receive_file(connection, &dump.file, self.temp_dir).map(|_| dump),
                // Other codes, such as LOADING or NOMASTERLINK, mean that the server's keys are not fit to be copied.
                Err(ClientError::Refused { message, .. })
                    if matches!(message.split(' ').next(), Some("ERR" | "NOPERM")) =>
                {
                    progress::say(&format!("{address} refuses SYNC, so it is copied key by key."));
                }
                Err(error) => return Err(error.into()),
            }
        }
        scan_to_file(self.connect(address)?, &dump, self.temp_dir).map(|()| dump)
    }

    /// § The primaries are copied one after the other, so a key that moved between them could be missed.
    fn copy_cluster(&self) -> Result<Vec<Dump>, TransferError> {
        let layout = self.stable_layout()?;
        let mut dumps = Vec::new();
        for primary in layout.primaries() {
            match self.copy(&primary.address)? {
                // The source is a Kvorum cluster that forbids INFO.
                whole if whole.is_backup() => return Ok(vec![whole]),
                part => dumps.push(part),
            }
        }
        if self.stable_layout()?.has_shards_of(&layout) { Ok(dumps) } else { Err(TransferError::UnstableSource) }
    }

    /// Fails unless every key slot has a primary and none is being moved.
    fn stable_layout(&self) -> Result<Layout, TransferError> {
        let layout = Layout::read_up_to(&mut self.connect(&self.url.address)?, REDIS_NODE_COUNT_MAX)?;
        let mut is_stable = layout.serves_each_key_slot_once();
        for primary in layout.primaries() {
            is_stable &= !is_moving_slots(&mut self.connect(&primary.address)?)?;
        }
        if is_stable { Ok(layout) } else { Err(TransferError::UnstableSource) }
    }
}
