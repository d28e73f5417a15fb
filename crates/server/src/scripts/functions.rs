//! The stored libraries (`topology/libraries.rs`) in the form that the Lua engine runs, by function name. Nothing here
//! runs Lua: each interpreter compiles a library when it first calls one of its functions.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_script::{Flags, FunctionInfo, Library, Program};
use kvorum_topology::{LIBRARIES_BYTES_MAX, Libraries, StoredFunction, StoredLibrary};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// Changes of the libraries that a node works on at a time. Each may hold megabytes, also at the meta leader.
const CHANGES_MAX: usize = 8;

#[derive(Debug)]
pub struct Functions {
    index: Mutex<Index>,
    /// Permits for changes of the libraries.
    pub changing: Semaphore,
}

#[derive(Debug, Default)]
struct Index {
    /// The [`Libraries::version`] that the maps were built from.
    version: u64,
    libraries: HashMap<String, Arc<Library>>,
    /// By name in lower case.
    functions: HashMap<Vec<u8>, Program>,
}

impl Default for Functions {
    fn default() -> Self {
        Self { index: Mutex::default(), changing: Semaphore::new(CHANGES_MAX) }
    }
}

impl Functions {
    /// The function with this name in any letter case, from `stored` or from newer libraries.
    pub fn find(&self, stored: &Libraries, name: &[u8]) -> Option<Program> {
        let name = (name.len() <= LIBRARIES_BYTES_MAX).then(|| name.to_ascii_lowercase())?;
        let mut index = self.index.lock();
        if index.version < stored.version() {
            *index = index.updated(stored);
        }
        index.functions.get(&name).cloned()
    }
}

impl Index {
    fn updated(&self, stored: &Libraries) -> Self {
        let mut next = Self { version: stored.version(), ..Self::default() };
        for stored in stored.iter() {
            // The interpreters keep their compiled copies, and the library's local variables, while this `Arc` lives.
            let unchanged = self.libraries.get(&stored.name).filter(|known| to_stored(known) == *stored);
            let library = unchanged.cloned().unwrap_or_else(|| Arc::new(from_stored(stored)));
            for (at, function) in library.functions().iter().enumerate() {
                let name = function.name.to_ascii_lowercase().into_bytes();
                next.functions.insert(name, Program::Function(library.clone(), at));
            }
            next.libraries.insert(stored.name.clone(), library);
        }
        next
    }
}

pub fn to_stored(library: &Library) -> StoredLibrary {
    let functions = library.functions().iter().map(|function| {
        let Flags { is_declared: _, no_writes, allow_oom, allow_stale, no_cluster, allow_cross_slot_keys } =
            function.flags;
        let bits = [no_writes, allow_oom, allow_stale, no_cluster, allow_cross_slot_keys];
        StoredFunction {
            name: function.name.clone(),
            description: function.description.clone().map(Bytes::from),
            flags: bits.into_iter().rfold(0, |higher, is_set| higher << 1 | u8::from(is_set)),
        }
    });
    let source = Bytes::copy_from_slice(library.source());
    StoredLibrary { name: library.name().to_owned(), source, functions: functions.collect() }
}

pub fn flags_of(function: &StoredFunction) -> Flags {
    let [no_writes, allow_oom, allow_stale, no_cluster, allow_cross_slot_keys] =
        std::array::from_fn(|bit| function.flags >> bit & 1 == 1);
    Flags { is_declared: true, no_writes, allow_oom, allow_stale, no_cluster, allow_cross_slot_keys }
}

fn from_stored(stored: &StoredLibrary) -> Library {
    let functions = stored.functions.iter().map(|function| FunctionInfo {
        name: function.name.clone(),
        description: function.description.as_deref().map(<[u8]>::to_vec),
        flags: flags_of(function),
    });
    Library::from_parts(&stored.source, stored.name.clone(), functions.collect())
}
