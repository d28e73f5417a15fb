//! Replays the meta group. Its topology has the owners of the slots, the function libraries, the users and the
//! settings.

use std::cmp::Reverse;

use kvorum_runtime::clock::Timestamp;
use kvorum_topology::{GroupId, Topology};

use crate::meta::MetaContent;
use crate::offline::chains::Chain;
use crate::offline::directory::{Directory, Source};

/// The topology of the latest copy that can be replayed to `until`, or else to its end.
pub fn replay_topology(directories: &[Directory], until: Option<Timestamp>) -> Option<Topology> {
    let mut sources: Vec<_> = directories.iter().flat_map(|directory| directory.sources_of(GroupId::META)).collect();
    sources.sort_by_key(|source| Reverse((source.chain.map(Chain::last), source.first_index())));
    // A snapshot of the meta group has no stamp, but its events have times.
    let is_early = |topology: &Topology| until.is_none() || topology.events().back().map(|event| event.at) <= until;
    sources.into_iter().filter_map(replay).find(is_early)
}

fn replay(source: Source<'_>) -> Option<Topology> {
    let loaded = source.snapshot.map(|snapshot| MetaContent::read(snapshot.reader()?));
    let mut content = loaded.transpose().ok()?.unwrap_or_default();
    source.fits(content.log_id).then_some(())?;
    for index in source.first_index()..source.end() {
        content.apply(source.directory.meta_entries.get(&source.chain?.id_at(index)?)?).ok()?;
    }
    content.topology
}
