//! The two passes of an import, run by a node for itself. `node/first_load.rs` decides when, and makes it atomic.

use std::io;
use std::os::unix::net::UnixStream;
use std::path::Path;

use kvorum_config::{Config, HostPort};
use kvorum_topology::Topology;

use super::check::{Existing, check};
use super::dump::Dump;
use super::error::TransferError;
use super::import::report;
use super::indexes::FoundIndexes;
use super::load::{Tally, load_keys, load_libraries};
use super::target::Target;
use super::time_series::RuleReach;
use crate::client::{ClientError, Connection};

/// Loads the file into the empty node that `connect` opens blocking sockets to. Blocks, and returns a line for the log.
pub fn import_in_process(
    path: &Path,
    config: &Config,
    topology: &Topology,
    mut connect: impl FnMut() -> io::Result<UnixStream> + 'static,
) -> Result<String, TransferError> {
    let dial = move |address: &HostPort| match connect() {
        Ok(socket) => Ok(Connection::over(Box::new(socket), address)),
        Err(source) => Err(ClientError::Io { address: address.clone(), source }),
    };
    let dump = Dump::open(path, &config.data_dir)?;
    let mut target = Target::new(&config.announce(), Box::new(dial));
    target.spread = topology.spread().clone();
    target.rule_reach = RuleReach::of_cluster(topology.groups().len());
    if dump.is_cut_off && config.parameter("aof-load-truncated").is_some_and(|value| value.eq_ignore_ascii_case("no")) {
        return Err(TransferError::CutOff(dump.name));
    }
    let findings = check(std::slice::from_ref(&dump), FoundIndexes::default(), Existing::Replace, &mut target)?;
    if let Some(kinds) = findings.unsupported() {
        return Err(TransferError::UnsupportedAtStart { name: dump.name, kinds });
    }
    let library_count = load_libraries(&findings, Existing::Replace, &mut target)?;
    let mut tally = Tally::default();
    load_keys(&dump, &findings, Existing::Replace, &mut target, &mut tally)?;
    let indexes = findings.indexes.create(Existing::Replace, &mut target)?;
    Ok((report("loaded", &tally, library_count, &findings) + &indexes).trim_end().replace('\n', " "))
}
