//! The files in a node's directory, and its snapshots among them.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use super::{LONG_WAIT, Node, eventually};

/// The node's largest snapshot file, whose name has its index.
pub fn largest_snapshot(node: &Node) -> PathBuf {
    let replicas = fs::read_dir(node.directory.join("groups")).expect("reads").flatten();
    let files = replicas.flat_map(|replica| fs::read_dir(replica.path()).expect("reads").flatten());
    let snapshots = files.map(|file| file.path()).filter(|path| path.extension().is_some_and(|end| end == "kvs"));
    snapshots.max_by_key(|path| fs::metadata(path).map_or(0, |about| about.len())).expect("there is a snapshot")
}

/// Returns the largest snapshot file, once the snapshots cover all writes.
pub fn take_snapshot(node: &Node) -> PathBuf {
    node.ask(&["BGREWRITEAOF"]);
    let are_written = || node.ask(&["INFO", "persistence"]).text().contains("aof_rewrite_in_progress:0");
    eventually(LONG_WAIT, || format!("the snapshots are written\n{}", node.log()), are_written);
    largest_snapshot(node)
}

/// Every file below `directory`, with its contents. A file that a running node has just removed is empty.
pub fn files_in(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("an entry").path());
    let below = |path: PathBuf| match path.is_dir() {
        true => files_in(&path),
        false => [(path.clone(), fs::read(path).unwrap_or_default())].into(),
    };
    paths.flat_map(below).collect()
}
