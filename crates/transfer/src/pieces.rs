//! Cuts a large JSON document or filter into commands that rebuild it. `rebuild.rs` has the other types.
//!
//! § Only the first command can create the key. If the key is evicted on the way, the next command fails.

use std::ops::Range;

use kvorum_command::JSON_PATH_BYTES_MAX;
use kvorum_keyspace::types::bloom::BloomFilter;
use kvorum_keyspace::types::cuckoo::CuckooFilter;
use kvorum_keyspace::types::json::{Kind, Node};

pub const PIECE_BYTES_MAX: usize = 512 << 10;
const PIECE_WORDS_MAX: usize = 4096;
/// What a step adds to a path beside its name.
const STEP_BYTES_MAX: usize = 16;

/// Runs a command on the key that is being built, with these arguments behind the key.
pub type Run<'a, E> = dyn FnMut(&[u8], &[Vec<u8>]) -> Result<(), E> + 'a;

pub fn send_filter<E>(filter: &BloomFilter, run: &mut Run<'_, E>) -> Result<(), E> {
    let sizes = filter.layers().map(|(_, layer)| layer.bitmap_bytes());
    let read = |index, range| filter.read_bitmap(index, range).collect::<Vec<_>>().concat();
    send_chunks(b"BF.LOADCHUNK", filter.header(), sizes, read, run)
}

pub(super) fn send_cuckoo<E>(filter: &CuckooFilter, run: &mut Run<'_, E>) -> Result<(), E> {
    let header = filter.header();
    let sizes = (0..header.layer_count).map(|index| header.layer_bytes(index));
    let read = |index, range| filter.read_layer(index, range).collect::<Vec<_>>().concat();
    send_chunks(b"CF.LOADCHUNK", header.encode().into(), sizes, read, run)
}

/// Sends a filter's header, and then its layers, which have these sizes. `read` returns a range of one layer.
fn send_chunks<E>(
    command: &[u8],
    header: Vec<u8>,
    sizes: impl Iterator<Item = usize>,
    read: impl Fn(usize, Range<usize>) -> Vec<u8>,
    run: &mut Run<'_, E>,
) -> Result<(), E> {
    let mut cursor = 1;
    run(command, &[cursor.to_string().into(), header])?;
    for (index, bytes) in sizes.enumerate() {
        for start in (0..bytes).step_by(PIECE_BYTES_MAX) {
            let range = start..bytes.min(start + PIECE_BYTES_MAX);
            cursor += range.len();
            run(command, &[cursor.to_string().into(), read(index, range)])?;
        }
    }
    Ok(())
}

pub fn send_document<E>(key: &[u8], root: Node<'_>, run: &mut Run<'_, E>) -> Result<(), E> {
    match shell("$", root) {
        Some(shell) => run(b"JSON.SET", &[b"$".into(), shell]).and_then(|()| fill(key, "$", root, run)),
        None => run(b"JSON.SET", &[b"$".into(), root.to_text()]),
    }
}

/// Adds a container's children to the empty container at `path`.
fn fill<E>(key: &[u8], path: &str, container: Node<'_>, run: &mut Run<'_, E>) -> Result<(), E> {
    let is_array = container.kind() == Kind::Array;
    let count = container.child_count();
    let mut words = Vec::new();
    let mut bytes = 0;
    for (index, child) in container.children().enumerate() {
        let child_path = if is_array {
            words.extend(words.is_empty().then(|| path.into()));
            format!("{path}[{index}]")
        } else {
            let child_path = format!("{path}[\"{}\"]", child.name().replace('\\', r"\\").replace('"', "\\\""));
            words.extend((!words.is_empty()).then(|| key.to_vec()));
            words.push(child_path.clone().into_bytes());
            child_path
        };
        let shell = shell(&child_path, child.node);
        let is_cut = shell.is_some();
        let text = shell.unwrap_or_else(|| child.node.to_text());
        bytes += child_path.len() + text.len();
        words.push(text);
        if is_cut || index + 1 == count || bytes >= PIECE_BYTES_MAX || words.len() >= PIECE_WORDS_MAX {
            run(if is_array { b"JSON.ARRAPPEND" } else { b"JSON.MSET" }, &std::mem::take(&mut words))?;
            bytes = 0;
        }
        if is_cut {
            fill(key, &child_path, child.node, run)?;
        }
    }
    Ok(())
}

/// An empty container to stand in for a value that is too large for one piece. `None` if the value is sent whole, as
/// it also is if the path to one of its children would be too long.
fn shell(path: &str, node: Node<'_>) -> Option<Vec<u8>> {
    let is_cut = node.is_container()
        && node.text_len(PIECE_BYTES_MAX).is_none()
        && node.children().all(|child| path.len() + child.label.len() + STEP_BYTES_MAX <= JSON_PATH_BYTES_MAX);
    is_cut.then(|| if node.kind() == Kind::Array { b"[]".into() } else { b"{}".into() })
}
