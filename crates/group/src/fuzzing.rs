//! The fuzz target for a data group's snapshots.

use std::path::Path;

use bytes::{Bytes, BytesMut};
use kvorum_keyspace::{HashSecret, Keyspace};
use kvorum_protocol::slot::KeySlot;
use kvorum_raft::log::RealDisk;
use kvorum_raft::log::fuzzing::blocks;
use kvorum_raft::snapshot::{SnapshotWriter, put_block, put_end, verify};
use kvorum_runtime::clock::Timestamp;

use crate::state_machine::{empty_head, load as load_snapshot};

thread_local! {
    // Reused, because creating a keyspace takes longer than running an input.
    static LOADED: [Keyspace; 2] = [Keyspace::new(HashSecret([1; 4])), Keyspace::new(HashSecret([1; 4]))];
}

/// Checks that a snapshot is loaded or refused without a panic, and that loaded data survives another snapshot. The
/// input is tried as a raw file, and as blocks with valid checksums. Input left over after the blocks stands for the
/// log entries that are sent with a snapshot.
pub fn snapshot(input: &[u8], directory: &Path) {
    let path = directory.join("snapshot");
    std::fs::write(&path, input).expect("writes");
    LOADED.with(|[loaded, _]| load(&path, loaded));
    let mut header = empty_head();
    let (mut pieces, entries) = blocks(input);
    // The header must not be empty: an empty block is skipped, and the next block would be read as the header.
    if let Some([0xff, first @ ..]) = pieces.first().copied().filter(|first| first.len() > 1) {
        header = first.to_vec();
        pieces.remove(0);
    }
    write(&path, std::iter::once(&header[..]).chain(pieces));
    if !entries.is_empty() {
        let mut file = BytesMut::from(&std::fs::read(&path).expect("reads")[..]);
        put_block(&mut file, |block| block.extend_from_slice(entries));
        put_end(&mut file, 1);
        std::fs::write(&path, file).expect("writes");
    }
    verify(&RealDisk, &path).expect("its checksums hold");
    LOADED.with(|[loaded, again]| {
        if load(&path, loaded) {
            copy(&path, loaded, again, header)
        }
    });
}

fn copy(path: &Path, loaded: &Keyspace, again: &Keyspace, header: Vec<u8>) {
    let mut copied = vec![header];
    for key_slot in KeySlot::all() {
        let mut export = loaded.export(key_slot);
        let mut piece = Vec::new();
        while export.encode_into(&mut piece) {
            copied.push(std::mem::take(&mut piece));
        }
    }
    write(path, copied.iter().map(|block| &block[..]));
    assert!(load(path, again), "what was exported is imported");
    for key_slot in KeySlot::all().filter(|key_slot| loaded.read(*key_slot, |bucket| !bucket.is_empty())) {
        assert_eq!(contents(loaded, key_slot), contents(again, key_slot));
    }
}

fn write<'a>(path: &Path, blocks: impl Iterator<Item = &'a [u8]>) {
    let _ = std::fs::remove_file(path);
    let mut writer = SnapshotWriter::create(&RealDisk, path).expect("creates");
    blocks.for_each(|block| writer.block(block).expect("writes"));
    writer.finish(kvorum_raft::known_level()).expect("finishes");
}

fn load(path: &Path, keyspace: &Keyspace) -> bool {
    keyspace.clear_for_import();
    load_snapshot(&RealDisk, path, keyspace).is_ok()
}

/// A bucket's keys, values and expiries. Access marks are left out, because they are local to each replica.
pub fn contents(keyspace: &Keyspace, key_slot: KeySlot) -> Vec<(Vec<u8>, Bytes, Option<Timestamp>)> {
    let export = keyspace.export(key_slot);
    let records = export.tables().iter().flat_map(|table| table.records());
    records.map(|record| (record.key().to_vec(), record.value().into_shared().to_bytes(), record.expire_at())).collect()
}
