//! Function libraries, as the meta group stores them. Nothing here runs Lua: the node that receives a library loads it
//! once and proposes its source together with the functions that it registered, so conflicts are decided by name alone.
//!
//! § Libraries exist from feature level 2 on, and are encoded after the cluster-wide parameters (`config.rs`). Every
//! change also raises the parameters' version, which nodes use to tell each other which changes they must have applied.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use kvorum_runtime::collections::CollectTree;
use serde::{Deserialize, Serialize};

use super::{MetaError, MetaOutcome, NodeId, Topology};

/// The limit on the size of all libraries together, as [`StoredLibrary::bytes`] counts it. The libraries are part of
/// the meta group's snapshot, of the answer to a joining node, and of the node file, which is rewritten with most
/// changes of the topology. § All replicas must agree on this limit and on `LIBRARY_COUNT_MAX`.
pub const LIBRARIES_BYTES_MAX: usize = 2 << 20;
pub const LIBRARY_COUNT_MAX: usize = 1024;
/// The overhead counted for each library and function on top of its texts. It exceeds the encoded size of the lengths
/// and flags.
const ITEM_BYTES: usize = 16;
/// How many of the latest changes are remembered with their results.
const RECEIPTS_KEPT: usize = 256;
/// The most characters of a name that a refusal quotes.
const NAME_SHOWN_MAX: usize = 128;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Libraries {
    /// Rises whenever `by_name` changes.
    version: u64,
    by_name: BTreeMap<String, StoredLibrary>,
    /// Oldest first.
    receipts: VecDeque<Receipt>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredLibrary {
    pub name: String,
    pub source: Bytes,
    /// In the order of their registration.
    pub functions: Vec<StoredFunction>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredFunction {
    pub name: String,
    pub description: Option<Bytes>,
    /// From the lowest bit: no-writes, allow-oom, allow-stale, no-cluster, allow-cross-slot-keys.
    pub flags: u8,
}

/// One client's command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LibraryChange {
    /// A random id. § A change that is logged twice counts only the first time, even if it was refused then.
    pub request: u64,
    /// The node that received the command.
    pub node: NodeId,
    pub edit: LibraryEdit,
    pub repeat: Repeat,
}

/// What happens to a change whose effect is in place already.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Repeat {
    /// The change succeeds once through each node, because cluster clients send it to every primary.
    OncePerNode,
    /// The change is refused, as a single Redis server would refuse it.
    Refused,
}

/// Applied as a whole or not at all. New variants go to the end: postcard numbers them in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LibraryEdit {
    /// Refused if one of the libraries exists.
    Add(Vec<StoredLibrary>),
    /// Adds the libraries in place of those with the same names.
    Replace(Vec<StoredLibrary>),
    /// Leaves only these libraries.
    Reset(Vec<StoredLibrary>),
    Delete(String),
}

/// Why a change was not made. New variants go to the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LibraryRefusal {
    LibraryExists(String),
    FunctionExists(String),
    NotFound,
    TooLarge,
    TooMany,
}

/// The recorded result of a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Receipt {
    request: u64,
    node: NodeId,
    /// CRC-32 of the encoded edit.
    checksum: u32,
    result: Result<Accepted, LibraryRefusal>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Accepted {
    Applied,
    /// See [`Libraries::is_echo`].
    Echo,
}

impl StoredLibrary {
    /// The library's size as counted against [`LIBRARIES_BYTES_MAX`].
    pub fn bytes(&self) -> usize {
        let function_bytes = |function: &StoredFunction| {
            ITEM_BYTES + function.name.len() + function.description.as_ref().map_or(0, Bytes::len)
        };
        ITEM_BYTES + self.name.len() + self.source.len() + self.functions.iter().map(function_bytes).sum::<usize>()
    }
}

impl LibraryEdit {
    pub fn added(&self) -> &[StoredLibrary] {
        match self {
            Self::Add(added) | Self::Replace(added) | Self::Reset(added) => added,
            Self::Delete(_) => &[],
        }
    }
}

impl Libraries {
    pub fn version(&self) -> u64 {
        self.version
    }

    /// In the order of their names.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &StoredLibrary> {
        self.by_name.values()
    }

    pub fn function_count(&self) -> usize {
        self.iter().map(|library| library.functions.len()).sum()
    }

    pub fn bytes(&self) -> usize {
        self.iter().map(StoredLibrary::bytes).sum()
    }

    /// The result of the change with this id. `None` until it has been applied, and again once it is forgotten.
    pub fn result_of(&self, request: u64) -> Option<Result<(), LibraryRefusal>> {
        let receipt = self.receipts.iter().rfind(|receipt| receipt.request == request)?;
        Some(receipt.result.clone().map(drop))
    }

    pub(super) fn copy(&mut self, source: &Self) {
        self.version += u64::from(source.by_name != self.by_name);
        self.by_name.clone_from(&source.by_name);
    }

    fn apply(&mut self, change: &LibraryChange) {
        let checksum = crc32fast::hash(&postcard::to_vec(&change.edit).expect("numbers and texts encode"));
        let result = match self.edited(&change.edit) {
            Ok(by_name) => {
                self.version += u64::from(by_name != self.by_name);
                self.by_name = by_name;
                Ok(Accepted::Applied)
            }
            Err(_) if change.repeat == Repeat::OncePerNode && self.is_echo(change, checksum) => Ok(Accepted::Echo),
            Err(refusal) => Err(refusal),
        };
        self.receipts.push_back(Receipt { request: change.request, node: change.node, checksum, result });
        if self.receipts.len() > RECEIPTS_KEPT {
            self.receipts.pop_front();
        }
    }

    fn edited(&self, edit: &LibraryEdit) -> Result<BTreeMap<String, StoredLibrary>, LibraryRefusal> {
        let shown = |name: &str| name.chars().take(NAME_SHOWN_MAX).collect();
        let mut next = self.by_name.clone();
        match edit {
            LibraryEdit::Add(_) => (),
            LibraryEdit::Replace(added) => added.iter().for_each(|library| drop(next.remove(&library.name))),
            LibraryEdit::Reset(_) => next.clear(),
            LibraryEdit::Delete(name) => drop(next.remove(name).ok_or(LibraryRefusal::NotFound)?),
        }
        // As in Redis, library names are case-sensitive and function names are not.
        let folded = |function: &StoredFunction| function.name.to_ascii_lowercase();
        let mut taken: BTreeSet<String> =
            next.values().flat_map(|library| &library.functions).map(folded).collect_tree();
        for library in edit.added() {
            if next.insert(library.name.clone(), library.clone()).is_some() {
                return Err(LibraryRefusal::LibraryExists(shown(&library.name)));
            }
        }
        for library in edit.added() {
            if let Some(function) = library.functions.iter().find(|function| taken.contains(&folded(function))) {
                return Err(LibraryRefusal::FunctionExists(shown(&function.name)));
            }
            taken.extend(library.functions.iter().map(folded));
        }
        if next.len() > LIBRARY_COUNT_MAX {
            return Err(LibraryRefusal::TooMany);
        }
        if next.values().map(StoredLibrary::bytes).sum::<usize>() > LIBRARIES_BYTES_MAX {
            return Err(LibraryRefusal::TooLarge);
        }
        Ok(next)
    }

    /// Whether the change repeats an applied change through another node.
    ///
    /// § Cluster clients send a change to every primary, because each primary of a Redis cluster has its own libraries.
    /// So a change whose effect is in place succeeds once more through each node that has not received it since it was
    /// applied. A second attempt through the same node is refused, as in Redis.
    fn is_echo(&self, change: &LibraryChange, checksum: u32) -> bool {
        let is_in_place = |library: &StoredLibrary| self.by_name.get(&library.name) == Some(library);
        let mut same = self.receipts.iter().rev().filter(|receipt| receipt.checksum == checksum);
        let is_own = |receipt: &Receipt| receipt.node == change.node;
        let latest = same.find(|receipt| receipt.result == Ok(Accepted::Applied) || is_own(receipt));
        latest.is_some_and(|receipt| !is_own(receipt)) && change.edit.added().iter().all(is_in_place)
    }
}

impl Topology {
    pub fn libraries(&self) -> &Arc<Libraries> {
        &self.libraries
    }

    /// A refused change is recorded too, so that its node finds the result in [`Libraries::result_of`].
    pub(super) fn change_libraries(&mut self, change: &LibraryChange) -> Result<MetaOutcome, MetaError> {
        if self.libraries.result_of(change.request).is_some() {
            return Ok(MetaOutcome::Unchanged);
        }
        Arc::make_mut(&mut self.libraries).apply(change);
        self.config.raise_version();
        Ok(MetaOutcome::Changed)
    }

    /// What a change did, for its event. `None` if every library stayed as it was.
    pub(super) fn libraries_changed(&self, before: &Self) -> Option<String> {
        let now = &self.libraries.by_name;
        let before = &before.libraries.by_name;
        let loaded = now.iter().filter(|(name, library)| before.get(*name) != Some(library));
        let loaded = loaded.map(|(name, _)| format!("library {name} is loaded"));
        let deleted = before.keys().filter(|name| !now.contains_key(*name));
        let changes: Vec<String> = loaded.chain(deleted.map(|name| format!("library {name} is deleted"))).collect();
        (!changes.is_empty()).then(|| changes.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::LibraryEdit::{Add, Delete, Replace, Reset};
    use super::LibraryRefusal::{FunctionExists, LibraryExists, NotFound, TooLarge, TooMany};
    use super::*;
    use crate::{LATEST_LEVEL, MetaOp, fixture_node, fixture_topology};

    fn at_level(level: u16) -> Topology {
        Topology { level, ..fixture_topology(3, 3, 3) }
    }

    fn library(name: &str, function: &str) -> StoredLibrary {
        let functions = vec![StoredFunction { name: function.to_owned(), description: None, flags: 0 }];
        StoredLibrary { name: name.to_owned(), source: Bytes::new(), functions }
    }

    fn op(request: u64, edit: LibraryEdit) -> MetaOp {
        MetaOp::ChangeLibraries(LibraryChange { request, node: fixture_node(1), edit, repeat: Repeat::OncePerNode })
    }

    fn send(topology: &mut Topology, node: NodeId, edit: LibraryEdit) -> Result<(), LibraryRefusal> {
        let request = topology.epoch().0;
        let repeat = Repeat::OncePerNode;
        topology.apply(&MetaOp::ChangeLibraries(LibraryChange { request, node, edit, repeat })).unwrap();
        topology.libraries().result_of(request).unwrap()
    }

    fn names(topology: &Topology) -> Vec<&str> {
        topology.libraries().iter().map(|library| library.name.as_str()).collect()
    }

    #[test]
    fn a_conflict_or_a_limit_refuses_the_whole_change() {
        let mut topology = at_level(LATEST_LEVEL);
        let large = StoredLibrary { source: vec![0; LIBRARIES_BYTES_MAX - 50].into(), ..library("b", "g") };
        let many = (0..LIBRARY_COUNT_MAX).map(|number| library(&format!("l{number}"), &format!("f{number}"))).collect();
        for (edit, expected, left) in [
            (Add(vec![library("a", "f")]), Ok(()), &["a"][..]),
            (Add(vec![library("b", "g"), library("a", "h")]), Err(LibraryExists("a".into())), &["a"]),
            (Replace(vec![library("A", "F")]), Err(FunctionExists("F".into())), &["a"]),
            (Reset(vec![library("b", "g"), library("c", "g")]), Err(FunctionExists("g".into())), &["a"]),
            (Add(vec![large.clone()]), Err(TooLarge), &["a"]),
            (Add(many), Err(TooMany), &["a"]),
            (Replace(vec![library("A", "f"), library("a", "h")]), Ok(()), &["A", "a"]),
            (Reset(vec![large]), Ok(()), &["b"]),
            (Delete("a".into()), Err(NotFound), &["b"]),
            (Delete("b".into()), Ok(()), &[]),
        ] {
            assert_eq!(send(&mut topology, fixture_node(1), edit), expected);
            assert_eq!(names(&topology), left);
            assert_eq!(Topology::decode(&topology.encode()).unwrap(), topology);
        }
    }

    #[test]
    fn a_change_succeeds_once_through_each_node_while_its_effect_is_in_place() {
        let mut topology = at_level(LATEST_LEVEL);
        let add = Add(vec![library("a", "f")]);
        let delete = Delete("a".into());
        let mut results = |edit: &LibraryEdit, nodes: &[_]| -> Vec<bool> {
            nodes.iter().map(|node| send(&mut topology, fixture_node(*node), edit.clone()).is_ok()).collect()
        };
        assert_eq!(results(&delete, &[1, 2]), [false, false]);
        for edit in [&add, &delete, &add, &delete] {
            assert_eq!(results(edit, &[2, 2, 1, 3, 1, 3]), [true, false, true, true, false, false]);
        }
        assert_eq!(results(&add, &[1]), [true]);
        assert_eq!(results(&Replace(vec![library("a", "g")]), &[1]), [true]);
        assert_eq!(results(&add, &[2]), [false]);
    }

    #[test]
    fn a_late_duplicate_does_nothing_even_if_the_original_was_refused() {
        let mut topology = at_level(LATEST_LEVEL);
        let early = [op(1, Reset(Vec::new())), op(2, Delete("a".into()))];
        for op in early.iter().chain([&op(3, Add(vec![library("a", "f")]))]) {
            assert_eq!(topology.apply(op), Ok(MetaOutcome::Changed));
        }
        for op in &early {
            assert_eq!(topology.apply(op), Ok(MetaOutcome::Unchanged));
        }
        assert_eq!((names(&topology), topology.libraries().result_of(2)), (vec!["a"], Some(Err(NotFound))));
        for request in 4..2 * RECEIPTS_KEPT as u64 {
            topology.apply(&op(request, Add(Vec::new()))).unwrap();
        }
        assert_eq!(topology.libraries().receipts.len(), RECEIPTS_KEPT);
    }
}
